//! The graph of tasks that wait for each other. `deadlock.rs` builds one for each deadlock search.
//!
//! `Graph::cycle_through` searches in three steps:
//!
//! - It starts with one task (the *first task*, number 0), and collects all tasks that this task waits for, directly or
//!   indirectly.
//! - `find_stuck` determines which of them can never continue. A cycle alone doesn't prove a deadlock: a waiter for a
//!   semaphore can continue if any one of the slots becomes free.
//! - `shortest_cycle` finds the cycle of stuck tasks that is reported to the client.
//!
//! The search runs while a log entry is applied, so it has a budget: it gives up after visiting a certain number of
//! acquisitions.

use std::collections::{BTreeMap, VecDeque};

use super::LockTable;
use super::deadlock::SearchLimitReached;
use crate::command::AcquirePart;
use crate::ids::{AcquisitionId, LockName, LogIndex, SessionId, Slot, TaskName};
use crate::limits::DEADLOCK_STEPS_MAX;
use crate::lock::{Lock, SlotState};
use crate::mode::Mode;
use crate::reply::{Deadlock, DeadlockStep};
use crate::session::AcquisitionState;

/// A node of the graph: a task, identified by its session and its name.
pub(super) type Node<'a> = (SessionId, &'a TaskName);

/// An acquisition that waits.
#[derive(Clone, Copy)]
pub(super) struct Wait<'a> {
    pub(super) id: AcquisitionId,
    pub(super) arrived: LogIndex,
    pub(super) parts: &'a [AcquirePart],
}

/// The tasks that can be reached from the first task by following waits.
pub(super) struct Graph<'a> {
    table: &'a LockTable,
    /// The task that makes the current request, and the wait that the table doesn't contain yet. `None` if no
    /// request is being checked.
    new_wait: Option<(Node<'a>, Wait<'a>)>,
    /// The number of acquisitions that the search can still visit.
    search_budget: u32,
    /// In the order in which they were found. The position of a task is its number.
    tasks: Vec<Node<'a>>,
    numbers: BTreeMap<Node<'a>, usize>,
    /// The locks that each task waits for, by task number. While the graph is being built, this is shorter than
    /// `tasks`, because the tasks that were found last haven't been examined yet.
    blocked: Vec<Vec<Blocked<'a>>>,
}

/// A lock that a task waits for.
struct Blocked<'a> {
    wait: AcquisitionId,
    lock: &'a LockName,
    /// The numbers of tasks that wait further ahead in the queue, in an incompatible mode. One stuck task among them is
    /// enough to block the waiter.
    ahead: Vec<usize>,
    /// For each slot, the numbers of the tasks that hold it. They block the waiter only if every slot has a stuck
    /// holder. Empty if the waiter can get a slot without help from any task (see `Graph::slot_holders`).
    slots: Vec<Vec<usize>>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(
        table: &'a LockTable,
        search_budget: u32,
        new_wait: Option<(Node<'a>, Wait<'a>)>,
    ) -> Self {
        let (tasks, numbers, blocked) = (Vec::new(), BTreeMap::new(), Vec::new());
        Self { table, new_wait, search_budget, tasks, numbers, blocked }
    }

    pub(super) fn search_budget(&self) -> u32 {
        self.search_budget
    }

    /// Counts a visited acquisition against the budget. Fails if the budget is used up.
    pub(super) fn visit(&mut self) -> Result<(), SearchLimitReached> {
        self.search_budget = self.search_budget.checked_sub(1).ok_or(SearchLimitReached)?;
        Ok(())
    }

    /// Returns a shortest deadlock cycle through this task, or `None` if the task isn't part of a deadlock.
    pub(super) fn cycle_through(&mut self, task: Node<'a>) -> Result<Option<Deadlock>, SearchLimitReached> {
        self.task_number(task);
        // Look at each task once. `blocked_on` adds the tasks that block it to the end of `tasks`.
        while let Some(next) = self.tasks.get(self.blocked.len()).copied() {
            let waits = self.waits_of(next)?;
            let mut blocked = Vec::new();
            for (wait, part) in waits.iter().flat_map(|wait| wait.parts.iter().map(move |part| (wait, part)))
            {
                blocked.extend(self.blocked_on(wait, part)?);
            }
            self.blocked.push(blocked);
            // If nothing blocks the first task, it can't be part of a cycle.
            if self.tasks.len() == 1 && self.blocked[0].is_empty() {
                return Ok(None);
            }
        }
        let stuck = self.find_stuck();
        if !stuck[0] {
            return Ok(None);
        }
        self.shortest_cycle(&stuck)
    }

    /// Returns the number of a task, and adds the task if it is new.
    fn task_number(&mut self, task: Node<'a>) -> usize {
        let next = self.tasks.len();
        let number = *self.numbers.entry(task).or_insert(next);
        if number == next {
            self.tasks.push(task);
        }
        number
    }

    fn waits_of(&mut self, task: Node<'a>) -> Result<Vec<Wait<'a>>, SearchLimitReached> {
        let mut waits: Vec<_> =
            self.new_wait.iter().filter(|(of, _)| *of == task).map(|(_, wait)| *wait).collect();
        let table = self.table;
        let Some(session) = table.sessions.get(&task.0) else { return Ok(waits) };
        for (number, full) in session.acquisitions.iter_full() {
            self.visit()?;
            let Some(acquisition) = full else { continue };
            let id = AcquisitionId { session: task.0, number };
            if acquisition.state == AcquisitionState::Waiting && acquisition.task.as_ref() == Some(task.1) {
                waits.push(Wait { id, arrived: acquisition.arrived, parts: &acquisition.parts });
            }
        }
        Ok(waits)
    }

    /// Returns what blocks a waiter from getting a lock, or `None` if no task does.
    fn blocked_on(
        &mut self,
        wait: &Wait<'a>,
        part: &'a AcquirePart,
    ) -> Result<Option<Blocked<'a>>, SearchLimitReached> {
        let table = self.table;
        let Some(lock) = table.locks.get(&part.lock) else { return Ok(None) };
        let ahead = self.tasks_ahead(lock, wait, part)?;
        let slots = self.slot_holders(lock, part)?;
        let blocks = !(ahead.is_empty() && slots.is_empty());
        Ok(blocks.then_some(Blocked { wait: wait.id, lock: &part.lock, ahead, slots }))
    }

    /// Returns the tasks that wait ahead in the queue, in an incompatible mode.
    ///
    /// The search stops at the nearest exclusive waiter with a task name. The waiters further ahead also block that
    /// waiter, so they are found when its task is examined.
    fn tasks_ahead(
        &mut self,
        lock: &'a Lock,
        wait: &Wait<'a>,
        part: &'a AcquirePart,
    ) -> Result<Vec<usize>, SearchLimitReached> {
        let mut ahead = Vec::new();
        for (_, id) in lock.queue.ahead_of(wait.arrived) {
            self.visit()?;
            let Some(other) = self.table.full_acquisition(id) else { continue };
            let mode = other.parts.iter().find(|other| other.lock == part.lock).map(|other| other.mode);
            let (Some(mode), Some(name)) = (mode, &other.task) else { continue };
            if !part.mode.shares_with(mode) {
                ahead.push(self.task_number((id.session, name)));
            }
            if mode == Mode::Exclusive {
                break;
            }
        }
        Ok(ahead)
    }

    /// Returns the tasks that hold each slot.
    ///
    /// The result is empty if the waiter can get a slot although no task releases it. Such a slot is free, in
    /// lock-delay, held in a compatible mode, or held without a task name.
    fn slot_holders(
        &mut self,
        lock: &'a Lock,
        part: &'a AcquirePart,
    ) -> Result<Vec<Vec<usize>>, SearchLimitReached> {
        let mut slots = Vec::new();
        for slot in (0..lock.capacity).map(Slot) {
            let tasks = match lock.slots.get(&slot) {
                Some(SlotState::Held(tenure)) if !part.mode.shares_with(tenure.mode) => {
                    self.tasks_of(tenure.holders.keys().copied())?
                }
                Some(SlotState::Held(_) | SlotState::Delayed(_)) | None => Vec::new(),
            };
            if tasks.is_empty() {
                return Ok(Vec::new());
            }
            slots.push(tasks);
        }
        Ok(slots)
    }

    fn tasks_of(
        &mut self,
        holders: impl Iterator<Item = AcquisitionId>,
    ) -> Result<Vec<usize>, SearchLimitReached> {
        let mut tasks = Vec::new();
        for id in holders {
            self.visit()?;
            if let Some(name) = self.table.full_acquisition(id).and_then(|holder| holder.task.as_ref()) {
                tasks.push(self.task_number((id.session, name)));
            }
        }
        Ok(tasks)
    }

    /// Returns for each task whether it is *stuck*: it waits for a lock that it can't get unless another stuck task, or
    /// the task itself, continues.
    ///
    /// At first, all tasks are assumed to be stuck. Tasks that no stuck task blocks are then removed, until nothing
    /// changes. A task that waits for a member of a deadlock is stuck as well, although it isn't part of the cycle. So
    /// `shortest_cycle` must still look for a cycle through the first task.
    fn find_stuck(&self) -> Vec<bool> {
        let mut stuck = vec![true; self.tasks.len()];
        let mut waiters_of = vec![Vec::new(); self.tasks.len()];
        for (task, blocked) in self.blocked.iter().enumerate() {
            for target in blocked.iter().flat_map(Blocked::tasks) {
                waiters_of[target].push(task);
            }
        }
        // Start with the tasks that were found last. Most of them aren't blocked.
        let mut to_check: Vec<usize> = (0..self.tasks.len()).collect();
        while let Some(task) = to_check.pop() {
            if stuck[task] && !self.blocked[task].iter().any(|blocked| blocked.is_blocked_by(&stuck)) {
                stuck[task] = false;
                to_check.append(&mut waiters_of[task]);
            }
        }
        stuck
    }

    /// Finds the shortest cycle through the first task by a breadth-first search over stuck tasks.
    fn shortest_cycle(&self, stuck: &[bool]) -> Result<Option<Deadlock>, SearchLimitReached> {
        let mut reached_from: Vec<Option<(usize, &Blocked<'a>)>> = vec![None; self.tasks.len()];
        let mut next = VecDeque::from([0]);
        while let Some(task) = next.pop_front() {
            for blocked in self.blocked[task].iter().filter(|blocked| blocked.is_blocked_by(stuck)) {
                for target in blocked.stuck_tasks(stuck) {
                    if reached_from[target].is_none() {
                        reached_from[target] = Some((task, blocked));
                        next.push_back(target);
                    }
                }
            }
            if reached_from[0].is_some() {
                break;
            }
        }
        // Follow the cycle backward, from the first task to the first task.
        let mut steps = Vec::new();
        let mut at = 0;
        while let Some((task, blocked)) = reached_from[at] {
            if steps.len() == DEADLOCK_STEPS_MAX {
                return Err(SearchLimitReached);
            }
            steps.push(self.step(task, blocked));
            at = task;
            if at == 0 {
                steps.reverse();
                return Ok(Some(Deadlock { steps }));
            }
        }
        Ok(None)
    }

    fn step(&self, task: usize, blocked: &Blocked<'a>) -> DeadlockStep {
        let (session, name) = self.tasks[task];
        DeadlockStep {
            task: name.clone(),
            client: self.table.client_of(session),
            acquisition: blocked.wait,
            lock: blocked.lock.clone(),
        }
    }
}

impl Blocked<'_> {
    fn tasks(&self) -> impl Iterator<Item = usize> {
        self.ahead.iter().chain(self.slots.iter().flatten()).copied()
    }

    /// Returns whether the waiter can't get the lock as long as these tasks are stuck.
    fn is_blocked_by(&self, stuck: &[bool]) -> bool {
        self.ahead.iter().any(|task| stuck[*task]) || self.all_slots(stuck)
    }

    /// Returns whether each slot is held by a stuck task.
    fn all_slots(&self, stuck: &[bool]) -> bool {
        let held_back = |tasks: &Vec<usize>| tasks.iter().any(|task| stuck[*task]);
        !self.slots.is_empty() && self.slots.iter().all(held_back)
    }

    /// Returns the stuck tasks that the waiter waits for.
    fn stuck_tasks<'s>(&'s self, stuck: &'s [bool]) -> impl Iterator<Item = usize> + 's {
        let slots = if self.all_slots(stuck) { self.slots.as_slice() } else { &[] };
        self.ahead.iter().chain(slots.iter().flatten()).copied().filter(|task| stuck[*task])
    }
}
