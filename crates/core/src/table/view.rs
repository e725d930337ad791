//! Builds the views of locks that the API and the CLI show.

use super::LockTable;
use crate::command::HoldOptions;
use crate::ids::{
    AcquisitionId, ClientName, LockName, LockPrefix, LogIndex, SessionId, Slot, TaskName, WallTime,
};
use crate::lock::{ActiveDelay, DelayRule, Holder, Predecessor, SlotState, Tenure};
use crate::mode::Mode;
use crate::payload::Checkpoint;
use crate::reply::HolderView;
use crate::session::{AcquisitionState, ProgressReports};
use crate::token::Token;

/// A lock with its holders, its queue and its previous holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockView {
    pub lock: LockName,
    /// The number of slots.
    pub capacity: u32,
    /// True if an admin has set the capacity.
    pub capacity_set: bool,
    /// The allowed range of lock-delays, and the prefix that it belongs to.
    pub delay_rule: Option<(LockPrefix, DelayRule)>,
    /// All slots that aren't free.
    pub slots: Vec<SlotView>,
    /// The first 1,000 waiters, in order of arrival.
    pub queue: Vec<WaiterView>,
    /// The number of all waiters, including those that `queue` leaves out.
    pub waiting: u32,
    /// The holder whose hold ended last, in any slot. `None` if there was none, or if it is forgotten.
    pub predecessor: Option<Predecessor>,
    /// The checkpoints by slot, including those of free slots.
    pub checkpoints: Vec<(Slot, Checkpoint)>,
}

/// A slot that isn't free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotView {
    Held {
        slot: Slot,
        token: Token,
        mode: Mode,
        /// The index of the entry that started the tenure, without the token base.
        begun: LogIndex,
        /// The wall clock time of that entry.
        begun_at: WallTime,
        holders: Vec<HoldView>,
    },
    Delayed {
        slot: Slot,
        delay: ActiveDelay,
    },
}

/// A holder with its deadlines, metadata and progress reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldView {
    pub holder: HolderView,
    pub options: HoldOptions,
    /// The holder's progress reports. Their log indexes don't include the token base.
    pub reports: ProgressReports,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaiterView {
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    /// The index of the entry with the acquire request, without the token base.
    pub arrived: LogIndex,
    /// The wall clock time of that entry.
    pub arrived_at: WallTime,
    pub task: Option<TaskName>,
    pub mode: Mode,
    /// The number of requested slots.
    pub slots: u32,
    /// All locks of the acquire request.
    pub locks: Vec<LockName>,
}

/// The maximum number of waiters in a view.
const WAITERS_SHOWN_MAX: usize = 1_000;

impl LockTable {
    /// Returns the view of a lock. A lock that was never used is shown as free.
    pub fn view(&self, name: &LockName) -> LockView {
        let lock = self.locks.get(name);
        let mut view = LockView {
            lock: name.clone(),
            capacity: lock.map_or(1, |lock| lock.capacity),
            capacity_set: lock.is_some_and(|lock| lock.capacity_set),
            delay_rule: self.delay_rule_of(name).map(|(prefix, rule)| (prefix.clone(), rule.clone())),
            slots: Vec::new(),
            queue: Vec::new(),
            waiting: lock.map_or(0, |lock| lock.queue.len()),
            predecessor: self
                .slot_memories
                .of_lock(name)
                .filter_map(|(_, memory)| memory.last.as_ref())
                .max_by_key(|last| last.end)
                .cloned(),
            checkpoints: self
                .slot_memories
                .of_lock(name)
                .filter_map(|(slot, memory)| Some((slot, memory.checkpoint.clone()?)))
                .collect(),
        };
        let Some(lock) = lock else { return view };
        view.slots = lock.slots.iter().map(|(slot, state)| self.slot_view(*slot, state)).collect();
        let waiters = lock.queue.iter().take(WAITERS_SHOWN_MAX);
        view.queue = waiters.filter_map(|(_, id)| self.waiter_view(name, id)).collect();
        view
    }

    fn slot_view(&self, slot: Slot, state: &SlotState) -> SlotView {
        match state {
            SlotState::Delayed(delay) => SlotView::Delayed { slot, delay: (**delay).clone() },
            SlotState::Held(tenure) => SlotView::Held {
                slot,
                token: tenure.token,
                mode: tenure.mode,
                begun: tenure.begun,
                begun_at: tenure.begun_at,
                holders: self.hold_views(tenure),
            },
        }
    }

    fn hold_views(&self, tenure: &Tenure) -> Vec<HoldView> {
        let views = self.holder_views(tenure).into_iter().map(|holder| {
            let id = holder.acquisition;
            // `get_full` skips holds in the compact form (`acquisitions.rs`). These have no options and no reports.
            let acquisition = self.sessions.get(&id.session).and_then(|s| s.acquisitions.get_full(id.number));
            let reports = match acquisition.map(|acquisition| &acquisition.state) {
                Some(AcquisitionState::Holding { reports, .. }) => *reports,
                Some(AcquisitionState::Waiting) | None => ProgressReports::default(),
            };
            let options = acquisition.map(|acquisition| acquisition.options.clone()).unwrap_or_default();
            HoldView { holder, options, reports }
        });
        views.collect()
    }

    fn waiter_view(&self, name: &LockName, id: AcquisitionId) -> Option<WaiterView> {
        let session = self.sessions.get(&id.session)?;
        let acquisition = session.acquisitions.get_full(id.number)?;
        let part = acquisition.parts.iter().find(|part| part.lock == *name)?;
        Some(WaiterView {
            acquisition: id,
            client: session.client.clone(),
            arrived: acquisition.arrived,
            arrived_at: acquisition.arrived_at,
            task: acquisition.task.clone(),
            mode: part.mode,
            slots: part.slots,
            locks: acquisition.parts.iter().map(|part| part.lock.clone()).collect(),
        })
    }

    /// Returns what an acquisition holds, or `None` if it holds nothing.
    pub fn grant(&self, id: AcquisitionId) -> Option<crate::reply::Grant> {
        let acquisition = self.acquisition(id)?;
        matches!(acquisition.state, AcquisitionState::Holding { .. })
            .then(|| self.build_grant(id, &acquisition))
    }
}

impl LockTable {
    /// Returns the holder of a slot, to be included in a refusal.
    pub(super) fn holder_of(&self, lock: &LockName, slot: Slot) -> Option<Box<HolderView>> {
        let tenure = self.locks.get(lock)?.slots.get(&slot)?.tenure()?;
        self.tenure_holder(tenure).map(Box::new)
    }

    /// Returns a holder of a tenure. Of several shared holders, it is the one with the lowest acquisition ID.
    pub(super) fn tenure_holder(&self, tenure: &Tenure) -> Option<HolderView> {
        let (id, holder) = tenure.holders.first_key_value()?;
        Some(self.holder_view(tenure, *id, holder))
    }

    /// Returns all holders of a tenure.
    pub(super) fn holder_views(&self, tenure: &Tenure) -> Vec<HolderView> {
        tenure.holders.iter().map(|(id, holder)| self.holder_view(tenure, *id, holder)).collect()
    }

    fn holder_view(&self, tenure: &Tenure, id: AcquisitionId, holder: &Holder) -> HolderView {
        HolderView {
            acquisition: id,
            client: self.client_of(id.session),
            mode: tenure.mode,
            token: tenure.token,
            grant_index: self.header.token_base.at(holder.grant),
            granted_at: holder.granted_at,
        }
    }

    /// Returns the client name of a session, or an empty name if the session isn't live.
    pub(super) fn client_of(&self, session: SessionId) -> ClientName {
        let live = self.sessions.get(&session).map(|session| session.client.clone());
        live.unwrap_or_else(ClientName::unnamed)
    }
}
