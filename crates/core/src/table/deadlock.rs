//! Finds deadlocks: tasks that wait for each other's locks (docs/internals/spec.md, section 4).
//!
//! A task is identified by its session and its name. So if two processes both have a task `main`, these are
//! different tasks. Deadlocks that involve other systems, or one task with two sessions, aren't found.
//!
//! A set of tasks *blocks* a waiting task in two cases:
//!
//! - One task of the set is further ahead in the queue of the same lock.
//! - The tasks of the set hold all slots of that lock. This case doesn't apply if any slot is free, in lock-delay, or
//!   held by a request that named no task.
//!
//! Shared holders and shared waiters don't block a shared request.
//!
//! The search (`wait_graph.rs`) finds the largest set in which every task is blocked by the set (Holt 1972, for
//! resources with several units). None of these tasks can ever continue. Among them, it finds the shortest cycle through
//! the task that has just requested or got a lock.
//!
//! All searches of one log entry together visit at most `Limits::deadlock_search_max` acquisitions. This is their
//! *budget*. A search starts only if another task can be waiting for the requesting one. So a task that holds nothing
//! can join a long queue without a search.

use super::wait_graph::{Graph, Node, Wait};
use super::{ApplyContext, LockTable};
use crate::command::Acquire;
use crate::event::{Event, SessionEvent};
use crate::ids::{AcquisitionId, LockName};
use crate::reply::{Deadlock, EndReason};
use crate::session::{AcquisitionState, OutcomeKind};

/// The search has used up its budget.
#[derive(Debug)]
pub(super) struct SearchLimitReached;

impl LockTable {
    /// Returns the deadlock that a request would complete if it waited.
    pub(super) fn find_deadlock(
        &self,
        ctx: &mut ApplyContext,
        request: &Acquire,
        id: AcquisitionId,
    ) -> Option<Deadlock> {
        let task = (id.session, request.task.as_ref()?);
        let new_wait = Wait { id, arrived: ctx.at.index, parts: &request.parts };
        let mut graph = Graph::new(self, ctx.search_budget, Some((task, new_wait)));
        let found = self
            .is_waited_for(&mut graph, request, task)
            .and_then(|waited_for| if waited_for { graph.cycle_through(task) } else { Ok(None) });
        finish_search(ctx, id, &graph, found)
    }

    /// Breaks each deadlock that involves the task of this acquisition, by ending the wait in the cycle that arrived
    /// last.
    ///
    /// Runs after a grant from the queue, and after the capacity of a lock was reduced. A smaller capacity can cause a
    /// deadlock. A grant adds no new waits, so a search after it finds only deadlocks that an earlier search missed
    /// because of its budget.
    pub(super) fn break_deadlocks(&mut self, ctx: &mut ApplyContext, id: AcquisitionId) {
        while ctx.search_budget > 0
            && let Some(acquisition) = self.full_acquisition(id)
            && let Some(task) = &acquisition.task
        {
            let mut graph = Graph::new(self, ctx.search_budget, None);
            let found = graph.cycle_through((id.session, task));
            let Some(cycle) = finish_search(ctx, id, &graph, found) else { return };
            let arrived =
                |id: &AcquisitionId| self.full_acquisition(*id).map(|acquisition| acquisition.arrived);
            let waiters = cycle.steps.iter().map(|step| step.acquisition);
            let Some(youngest) = waiters.max_by_key(arrived) else { return };
            let how = OutcomeKind::Ended { ended: EndReason::Deadlocked, held: Vec::new() };
            self.end_waiting(ctx, youngest, EndReason::Deadlocked, how, Some(cycle));
        }
    }

    /// Returns an error if there is a deadlock. Tests use this.
    ///
    /// There can be one only if a search was aborted. The check runs one search for each waiter with a task
    /// name.
    pub fn check_no_deadlocks(&self) -> Result<(), String> {
        for (session_id, session) in self.sessions() {
            for task in session.acquisitions.iter_full().filter_map(|(_, full)| full?.task.as_ref()) {
                let found = Graph::new(self, u32::MAX, None).cycle_through((session_id, task));
                if let Ok(Some(cycle)) = found {
                    return Err(format!("there is a deadlock: {cycle:?}"));
                }
            }
        }
        Ok(())
    }

    /// Returns whether other tasks can be waiting for this one.
    ///
    /// That is the case if the task is already in a queue, where others can be behind it, or if a lock that it holds
    /// has waiters. The new request counts as a waiter, too, because a task can wait for its own lock.
    fn is_waited_for(
        &self,
        graph: &mut Graph<'_>,
        request: &Acquire,
        task: Node<'_>,
    ) -> Result<bool, SearchLimitReached> {
        let Some(session) = self.sessions.get(&task.0) else { return Ok(false) };
        let has_waiters = |name: &LockName| {
            request.parts.iter().any(|part| part.lock == *name)
                || self.locks.get(name).is_some_and(|lock| !lock.queue.is_empty())
        };
        for (_, full) in session.acquisitions.iter_full() {
            graph.visit()?;
            let Some(acquisition) = full.filter(|full| full.task.as_ref() == Some(task.1)) else {
                continue;
            };
            let waited_for = match &acquisition.state {
                AcquisitionState::Waiting => true,
                AcquisitionState::Holding { held, .. } => held.iter().any(|part| has_waiters(&part.lock)),
            };
            if waited_for {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Saves the remaining budget, and reports a search that reached its limit.
fn finish_search(
    ctx: &mut ApplyContext,
    id: AcquisitionId,
    graph: &Graph<'_>,
    found: Result<Option<Deadlock>, SearchLimitReached>,
) -> Option<Deadlock> {
    ctx.search_budget = graph.search_budget();
    found.unwrap_or_else(|SearchLimitReached| {
        ctx.events.push(Event::Session(SessionEvent::DeadlockSearchAborted { acquisition: id }));
        None
    })
}
