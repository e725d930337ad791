//! Deadlocks in the reference implementation (`docs/internals/spec.md`, section 4). A set of tasks is *stuck* if each of them is blocked by
//! a task of the set. A stuck task is in a deadlock if it also waits for itself, directly or through other tasks.

use palisade_core::command::AcquirePart;
use palisade_core::ids::{LockName, SessionId, Slot, TaskName};
use palisade_core::mode::Mode;

use super::reference::{Reference, Request, State};

/// A task of a session.
pub(super) type Task = (SessionId, TaskName);

impl Request {
    pub(super) fn task(&self) -> Option<Task> {
        let asked = self.asked.as_ref()?;
        Some((self.id.session, asked.task.clone()?))
    }
}

impl Reference {
    /// Returns whether a task waits for itself, directly or through others. A task can also be stuck behind a
    /// deadlock without being a part of it.
    pub(super) fn is_in_cycle(&self, task: &Task) -> bool {
        let stuck = self.stuck();
        let mut reached: Vec<Task> = Vec::new();
        let mut next = vec![task.clone()];
        while let Some(at) = next.pop() {
            for onto in self.blockers(&at, &stuck) {
                if !reached.contains(&onto) {
                    reached.push(onto.clone());
                    next.push(onto);
                }
            }
        }
        stuck.contains(task) && reached.contains(task)
    }

    /// Returns the stuck tasks. Starts with the list of all waiting tasks, and repeatedly removes a task that isn't blocked
    /// by any task in the list.
    fn stuck(&self) -> Vec<Task> {
        let waiting = self.requests.iter().filter(|request| request.state == State::Waits);
        let mut stuck: Vec<Task> = waiting.filter_map(Request::task).collect();
        loop {
            let free = stuck.iter().position(|task| self.blockers(task, &stuck).is_empty());
            match free {
                Some(free) => drop(stuck.remove(free)),
                None => return stuck,
            }
        }
    }

    /// Returns the tasks in `stuck` that block `task`.
    fn blockers(&self, task: &Task, stuck: &[Task]) -> Vec<Task> {
        let waits =
            self.requests.iter().filter(|r| r.state == State::Waits && r.task().as_ref() == Some(task));
        let parts = waits.flat_map(|wait| wait.parts.iter().map(move |part| (wait, part)));
        let by = parts.flat_map(|(wait, part)| {
            let mut by = self.blocking_waiters(wait, part);
            by.extend(self.blocking_holders(part, stuck));
            by
        });
        by.filter(|task| stuck.contains(task)).collect()
    }

    /// Returns the tasks of earlier waiters with an incompatible mode. They get the lock first.
    fn blocking_waiters(&self, wait: &Request, part: &AcquirePart) -> Vec<Task> {
        let ahead = self.requests.iter().filter(|other| {
            let excludes =
                |theirs: &AcquirePart| theirs.lock == part.lock && !theirs.mode.shares_with(part.mode);
            other.state == State::Waits && other.arrived < wait.arrived && other.parts.iter().any(excludes)
        });
        ahead.filter_map(Request::task).collect()
    }

    /// Returns the tasks in `stuck` that hold slots of the part's lock in an incompatible mode. Returns an empty list if any slot
    /// has no such holder, because this slot is available or can still become so.
    fn blocking_holders(&self, part: &AcquirePart, stuck: &[Task]) -> Vec<Task> {
        let slots = self.capacity(&part.lock).map_or(part.capacity, |capacity| capacity.slots);
        let mut all = Vec::new();
        for slot in (0..slots).map(Slot) {
            let have = self.holder_tasks(&part.lock, slot);
            let by = have.into_iter().filter(|(mode, _)| !mode.shares_with(part.mode));
            let by: Vec<_> = by.filter_map(|(_, task)| task).filter(|o| stuck.contains(o)).collect();
            if by.is_empty() {
                return Vec::new();
            }
            all.extend(by);
        }
        all
    }

    /// Returns the holders of a slot, with their modes.
    fn holder_tasks(&self, lock: &LockName, slot: Slot) -> Vec<(Mode, Option<Task>)> {
        let held =
            self.requests.iter().filter_map(|request| Some((request.holds_slot(lock, slot)?, request)));
        held.map(|(hold, request)| (hold.mode, request.task())).collect()
    }
}
