//! Converts requests to list locks and sessions, and builds the messages `Lock` and `Session` that describe their
//! current state.
//!
//! The messages get only what the replicated lock table knows. The leader then adds what only it knows, such as
//! remaining leases. The table stores plain log indexes, and the messages show them with the token base (`base`) added.

use std::collections::BTreeMap;

use palisade_core::ids::{ClientName, LockName, LogIndex, SessionId, Slot};
use palisade_core::jobs::JobSummary;
use palisade_core::lock::Predecessor;
use palisade_core::session::{Acquisition, AcquisitionState, Session};
use palisade_core::table::{HoldView, LockView, SlotView, WaiterView};
use palisade_core::token::TokenBase;
use prost::Message;

use super::{BadArgument, common};
use crate::v1;

/// The maximum number of locks or sessions in one list.
pub const LIST_MAX: u32 = 1_000;

/// Returns the limit for a list. 0 means the maximum.
fn limit(requested: u32) -> usize {
    let limit = if requested == 0 { LIST_MAX } else { requested.min(LIST_MAX) };
    limit as usize
}

/// A request for a list of locks, sorted by name unless `is_busiest` is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockList {
    pub prefix: String,
    /// The list starts after this name.
    pub after: String,
    pub limit: usize,
    /// If true, the list has only locks with waiters, and the longest queue comes first.
    pub is_busiest: bool,
}

pub fn list_locks(message: &v1::ListLocksRequest) -> Result<LockList, BadArgument> {
    for text in [&message.prefix, &message.after] {
        if !text.is_empty() {
            LockName::new(text)?;
        }
    }
    if message.busiest && !message.after.is_empty() {
        return Err(BadArgument::new("set either `after` or `busiest`, not both"));
    }
    Ok(LockList {
        prefix: message.prefix.clone(),
        after: message.after.clone(),
        limit: limit(message.limit),
        is_busiest: message.busiest,
    })
}

/// A request for a list of jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobList {
    /// In lower case.
    pub search: String,
    /// The list starts after this result of [`JobList::position`].
    pub cursor: String,
    pub limit: usize,
}

impl JobList {
    pub fn new(message: &v1::ListJobsRequest) -> Result<Self, BadArgument> {
        if !matches!(message.cursor.split_once(':'), Some(("failed" | "late" | "other", _)))
            && !message.cursor.is_empty()
        {
            return Err(BadArgument::new("the cursor must be empty, or `next` of the previous page"));
        }
        Ok(Self {
            search: message.search.to_lowercase(),
            cursor: message.cursor.clone(),
            limit: limit(message.limit),
        })
    }

    /// Returns a text by which jobs are sorted.
    pub fn position(job: &JobSummary<'_>) -> String {
        [if job.has_failed() { "failed:" } else { "other:" }, job.lock.as_str()].concat()
    }

    /// Like [`position`](Self::position), for a job that is late.
    pub fn late_position(job: &JobSummary<'_>) -> String {
        [if job.has_failed() { "failed:" } else { "late:" }, job.lock.as_str()].concat()
    }
}

/// A request for a list of sessions, sorted by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionList {
    /// The list contains only sessions of clients whose names have this prefix.
    pub client: String,
    /// The list starts after this session.
    pub after: SessionId,
    pub limit: usize,
}

pub fn list_sessions(message: &v1::ListSessionsRequest) -> Result<SessionList, BadArgument> {
    ClientName::new(&message.client)?;
    Ok(SessionList {
        client: message.client.clone(),
        after: SessionId(message.after),
        limit: limit(message.limit),
    })
}

/// Converts a session. The leader adds the remaining lease and the health of the client's process.
pub fn session(id: SessionId, session: &Session) -> v1::Session {
    let count = |holding: bool| {
        // To save memory, the table stores simple holds without an `Acquisition`, and `iter_full` returns `None` for
        // them. So `None` always means a hold, never a wait.
        let holds = |full: Option<&Acquisition>| {
            full.is_none_or(|full| matches!(full.state, AcquisitionState::Holding { .. }))
        };
        let matching = session.acquisitions.iter_full().filter(|(_, full)| holds(*full) == holding);
        u32::try_from(matching.count()).unwrap_or(u32::MAX)
    };
    v1::Session {
        session: id.0,
        client: session.client.as_str().to_owned(),
        principal: session.principal.as_str().to_owned(),
        ttl_ms: session.ttl.0,
        opened_at_us: session.opened_at.0,
        lease_remaining_ms: 0,
        holding: count(true),
        waiting: count(false),
        health: None,
    }
}

/// Converts a lock in the state at the log index `applied`. The leader adds the remaining leases and delays,
/// the health of the holders' processes, and the rejections.
pub fn lock(view: &LockView, base: TokenBase, applied: LogIndex) -> v1::Lock {
    let mut slots: BTreeMap<Slot, v1::Slot> = BTreeMap::new();
    for state in &view.slots {
        let (SlotView::Held { slot, .. } | SlotView::Delayed { slot, .. }) = state;
        slots.insert(*slot, slot_view(state, base));
    }
    for (slot, checkpoint) in &view.checkpoints {
        let slot = slots.entry(*slot).or_insert_with(|| v1::Slot { slot: slot.0, ..v1::Slot::default() });
        slot.checkpoint = common::text(&checkpoint.data);
        slot.checkpoint_token = checkpoint.token.get();
    }
    // The fields `held` and `token` describe slot 0. An ordinary lock has only this slot.
    let token = slots.get(&Slot(0)).and_then(|slot| slot.held.as_ref()).map(|held| held.token);
    v1::Lock {
        name: view.lock.as_str().to_owned(),
        held: token.is_some(),
        token: token.unwrap_or_default(),
        capacity: view.capacity,
        capacity_set: view.capacity_set,
        slots: slots.into_values().collect(),
        queue: view.queue.iter().map(|waiter| waiter_view(waiter, base)).collect(),
        previous: view.predecessor.as_ref().map(|previous| previous_hold(previous, base)),
        rejections: Vec::new(),
        waiting: view.waiting,
        token_base: base.get(),
        index: base.at(applied),
    }
}

/// Returns the encoded size of a lock in bytes. A watch uses it to split a large snapshot into several messages.
pub fn size(lock: &v1::Lock) -> usize {
    lock.encoded_len()
}

fn slot_view(view: &SlotView, base: TokenBase) -> v1::Slot {
    match view {
        SlotView::Held { slot, token, mode, begun, begun_at, holders } => v1::Slot {
            slot: slot.0,
            held: Some(v1::HeldSlot {
                token: token.get(),
                mode: common::mode(*mode).into(),
                begin_index: base.at(*begun),
                begun_at_us: begun_at.0,
                holders: holders.iter().map(|hold| hold_view(hold, base)).collect(),
                lease_remaining_ms: 0,
            }),
            ..v1::Slot::default()
        },
        SlotView::Delayed { slot, delay } => v1::Slot {
            slot: slot.0,
            lock_delay: Some(v1::ActiveDelay {
                begin_index: base.at(delay.began),
                ended_token: delay.ended.get(),
                delay_ms: delay.delay.0,
                remaining_ms: 0,
                resources: delay.resources.iter().map(|name| name.as_str().to_owned()).collect(),
                confirmed: delay.confirmed.iter().map(|name| name.as_str().to_owned()).collect(),
            }),
            ..v1::Slot::default()
        },
    }
}

fn waiter_view(view: &WaiterView, base: TokenBase) -> v1::Waiter {
    v1::Waiter {
        session: view.acquisition.session.0,
        number: view.acquisition.number.0,
        client: view.client.as_str().to_owned(),
        task: view.task.as_ref().map(|task| task.as_str().to_owned()).unwrap_or_default(),
        mode: common::mode(view.mode).into(),
        slots: view.slots,
        locks: view.locks.iter().map(|lock| lock.as_str().to_owned()).collect(),
        enqueued_at_us: view.arrived_at.0,
        enqueue_index: base.at(view.arrived),
    }
}

fn hold_view(view: &HoldView, base: TokenBase) -> v1::Holder {
    v1::Holder {
        metadata: common::metadata(&view.options.metadata),
        hold_max_ms: common::millis(view.options.hold_max),
        progress_timeout_ms: common::millis(view.options.progress_timeout),
        progress_index: view.reports.last.map_or(0, |last| base.at(last)),
        ..common::holder(&view.holder)
    }
}

fn previous_hold(previous: &Predecessor, base: TokenBase) -> v1::PreviousHold {
    v1::PreviousHold {
        session: previous.acquisition.session.0,
        number: previous.acquisition.number.0,
        client: previous.client.as_str().to_owned(),
        token: previous.token.get(),
        ended: common::ended(previous.ended).into(),
        ended_at_us: previous.ended_at.0,
        end_index: base.at(previous.end),
        ..v1::PreviousHold::default()
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::command::HoldOptions;
    use palisade_core::ids::{AcquisitionId, Millis, Principal, RequestNumber, TaskName, WallTime};
    use palisade_core::lock::ActiveDelay;
    use palisade_core::mode::Mode;
    use palisade_core::payload::Checkpoint;
    use palisade_core::reply::{EndReason, HolderView};
    use palisade_core::session::ProgressReports;
    use palisade_core::token::Token;

    use super::*;

    fn view() -> LockView {
        LockView {
            waiting: 0,
            lock: LockName::new("orders/7").expect("a valid name"),
            capacity: 1,
            capacity_set: false,
            delay_rule: None,
            slots: Vec::new(),
            queue: Vec::new(),
            predecessor: None,
            checkpoints: Vec::new(),
        }
    }

    fn id(number: u64) -> AcquisitionId {
        AcquisitionId { session: SessionId(1_007), number: RequestNumber(number) }
    }

    fn base() -> TokenBase {
        TokenBase::new(1_000).expect("a valid token base")
    }

    #[test]
    fn unused_lock_is_shown_as_free() {
        let shown = lock(&view(), base(), LogIndex(60));
        assert_eq!((shown.capacity, shown.index, shown.token_base), (1, 1_060, 1_000));
        assert!(!shown.held && shown.slots.is_empty());
    }

    #[test]
    fn held_lock_shows_holder_queue_and_previous_hold() {
        let token = Token::new(1_034).expect("a valid token");
        let client = ClientName::new("billing-3").expect("a valid name");
        let holder = HolderView {
            acquisition: id(1),
            client: client.clone(),
            mode: Mode::Exclusive,
            token,
            grant_index: 1_034,
            granted_at: WallTime(5),
        };
        let metadata = common::text_from("10.0.0.7").expect("the value is small enough");
        let options = HoldOptions { hold_max: Some(Millis(60_000)), progress_timeout: None, metadata };
        let held = SlotView::Held {
            slot: Slot(0),
            token,
            mode: Mode::Exclusive,
            begun: LogIndex(34),
            begun_at: WallTime(5),
            holders: vec![HoldView { holder, options, reports: ProgressReports::default() }],
        };
        let waiter = WaiterView {
            acquisition: id(2),
            client: client.clone(),
            arrived: LogIndex(36),
            arrived_at: WallTime(6),
            task: TaskName::new("task").ok(),
            mode: Mode::Shared,
            slots: 1,
            locks: vec![LockName::new("orders/7").expect("a valid name")],
        };
        let predecessor = Predecessor {
            slot: Slot(0),
            acquisition: id(3),
            client,
            token: Token::new(1_020).expect("a valid token"),
            ended: EndReason::Expired,
            end: LogIndex(30),
            ended_at: WallTime(4),
        };
        let data = common::text_from("page 7").expect("the value is small enough");
        let view = LockView {
            slots: vec![held],
            queue: vec![waiter],
            predecessor: Some(predecessor),
            checkpoints: vec![
                (Slot(0), Checkpoint { token, data: data.clone(), owner: Principal::anonymous() }),
                (Slot(2), Checkpoint { token, data, owner: Principal::anonymous() }),
            ],
            ..view()
        };
        let shown = lock(&view, base(), LogIndex(60));
        assert!(shown.held && shown.token == 1_034);
        let held = shown.slots[0].held.as_ref().expect("the slot is held");
        assert_eq!((held.token, held.begin_index), (1_034, 1_034));
        let holder = &held.holders[0];
        assert_eq!(
            (holder.client.as_str(), holder.metadata.as_str(), holder.hold_max_ms),
            ("billing-3", "10.0.0.7", 60_000)
        );
        assert_eq!((shown.slots[0].checkpoint.as_str(), shown.slots[0].checkpoint_token), ("page 7", 1_034));
        assert_eq!((shown.slots[1].slot, shown.slots[1].held.is_none()), (2, true));
        assert_eq!((shown.queue[0].mode(), shown.queue[0].task.as_str()), (v1::Mode::Shared, "task"));
        let previous = shown.previous.expect("a previous hold");
        assert_eq!(
            (previous.token, previous.ended(), previous.end_index),
            (1_020, v1::EndReason::Expired, 1_030)
        );
    }

    #[test]
    fn slot_in_lock_delay_shows_the_delay() {
        let delay = ActiveDelay {
            owner: Principal::anonymous(),
            began: LogIndex(40),
            began_at: WallTime(7),
            ended: Token::new(1_034).expect("a valid token"),
            delay: Millis(15_000),
            resources: Vec::new(),
            confirmed: Default::default(),
        };
        let view = LockView { slots: vec![SlotView::Delayed { slot: Slot(0), delay }], ..view() };
        let shown = lock(&view, base(), LogIndex(60));
        let delay = shown.slots[0].lock_delay.as_ref().expect("a delay");
        assert!(!shown.held);
        assert_eq!((delay.begin_index, delay.ended_token, delay.delay_ms), (1_040, 1_034, 15_000));
    }

    #[test]
    fn lock_list_has_at_most_1000_entries() {
        let list = |prefix: &str, limit| {
            list_locks(&v1::ListLocksRequest { prefix: prefix.to_owned(), limit, ..Default::default() })
        };
        assert_eq!(list("", 0).map(|query| query.limit), Ok(1_000));
        assert_eq!(list("orders/", 5).map(|query| query.limit), Ok(5));
        assert_eq!(list("", 5_000).map(|query| query.limit), Ok(1_000));
        assert!(list("a\nb", 5).is_err());
    }
}
