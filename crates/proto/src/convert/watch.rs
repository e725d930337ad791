//! Converts watch requests and events, the history of holds, and incidents.
//!
//! `Filter` and `From` say which locks a watch includes and where it starts. `LockEvent` is what it delivers.
//! `HistoryQuery` and `IncidentQuery` are requests for one page of ended holds.

use palisade_core::history::{EndedHold, History};
use palisade_core::ids::{
    AcquisitionId, ClientName, Incarnation, LockName, LogIndex, Millis, Principal, ResourceName, Slot,
    WallTime,
};
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::reply::EndReason;
use palisade_core::token::{Token, TokenBase};

use super::{BadArgument, common};
use crate::v1;

/// The maximum number of holds or incidents in a response.
pub const PAGE_MAX: u32 = 1_000;
/// The number of holds or incidents if the request has no limit.
const PAGE_DEFAULT: u32 = 100;

/// The locks that a watch includes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    Lock(LockName),
    /// All locks whose names have this prefix.
    Prefix(String),
}

impl Filter {
    /// Returns whether this lock is watched.
    pub fn concerns(&self, lock: &str) -> bool {
        match self {
            Self::Lock(name) => name.as_str() == lock,
            Self::Prefix(prefix) => lock.starts_with(prefix.as_str()),
        }
    }
}

/// A log position: the client has seen everything up to this log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// `None` means the current incarnation.
    pub incarnation: Option<Incarnation>,
    /// The log index plus the token base.
    pub index: u64,
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// With the next event.
    Now,
    /// With the first event after this position, to continue an earlier watch.
    After(Position),
    /// With the oldest event that the node remembers.
    Oldest,
    /// With the current state.
    Snapshot,
}

/// An event of one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockEvent {
    pub lock: LockName,
    pub what: LockEventKind,
}

/// An acquisition and the name of its client.
pub type Who = (AcquisitionId, ClientName);

/// The kinds of events that a lock has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEventKind {
    /// A client began to wait for the lock.
    Queued(Who),
    /// A client got the lock.
    Granted { who: Who, slot: Slot, token: Token, mode: Mode, capacity: u32, metadata: Payload },
    /// A holder changed its metadata.
    Metadata { who: Who, metadata: Payload },
    /// An admin took the slot from its holders.
    Broken { slot: Slot, token: Token, by: Principal },
    /// An admin set the capacity.
    Capacity(u32),
    /// A resource confirmed the token floor of a slot.
    Confirmed { slot: Slot, resource: ResourceName },
    /// A hold ended.
    HoldEnded { who: Who, slot: Slot, token: Token, ended: EndReason },
    /// A wait ended without a grant.
    WaitEnded { who: Who, ended: EndReason },
    /// The lock-delay of a slot started.
    DelayStarted { slot: Slot, delay: Millis },
    /// The lock-delay of a slot ended.
    DelayEnded {
        slot: Slot,
        /// The index of the log entry that started the delay, plus the token base.
        began: u64,
    },
}

/// Returns which locks to watch, and where to start.
pub fn watch(request: &v1::WatchRequest) -> Result<(Filter, From), BadArgument> {
    let from = match (&request.after, request.snapshot, request.oldest) {
        (Some(position), false, false) => From::After(position_from(position)?),
        (None, true, false) => From::Snapshot,
        (None, false, true) => From::Oldest,
        (None, false, false) => From::Now,
        _ => return Err(BadArgument::new("set only one of `after`, `snapshot` and `oldest`")),
    };
    Ok((filter(&request.lock, &request.prefix)?, from))
}

/// Returns the watched lock or prefix. An empty prefix means all locks.
pub(super) fn filter(lock: &str, prefix: &str) -> Result<Filter, BadArgument> {
    match (lock, prefix) {
        ("", prefix) => Ok(Filter::Prefix(checked_prefix(prefix)?)),
        (lock, "") => Ok(Filter::Lock(LockName::new(lock)?)),
        _ => Err(BadArgument::new("set either `lock` or `prefix`, not both")),
    }
}

pub fn position_from(position: &v1::LogPosition) -> Result<Position, BadArgument> {
    let incarnation = match position.incarnation.as_str() {
        "" => None,
        text => {
            Some(text.parse().map_err(|why| BadArgument::new(format!("the incarnation is invalid: {why}")))?)
        }
    };
    Ok(Position { incarnation, index: position.index })
}

pub fn position(incarnation: Option<Incarnation>, index: u64) -> v1::LogPosition {
    v1::LogPosition { incarnation: incarnation.map(|id| id.to_string()).unwrap_or_default(), index }
}

fn checked_prefix(prefix: &str) -> Result<String, BadArgument> {
    if !prefix.is_empty() {
        LockName::new(prefix)?;
    }
    Ok(prefix.to_owned())
}

pub fn event(event: &LockEvent) -> v1::LockEvent {
    use v1::lock_event::Kind;
    let mut wire = v1::LockEvent { lock: event.lock.as_str().to_owned(), ..v1::LockEvent::default() };
    let mut who = None;
    let kind = match &event.what {
        LockEventKind::Queued(waiter) => {
            who = Some(waiter);
            Kind::Queued
        }
        LockEventKind::Granted { who: holder, slot, token, mode, capacity, metadata } => {
            wire.capacity = *capacity;
            who = Some(holder);
            wire.metadata = common::metadata(metadata);
            (wire.slot, wire.token, wire.mode) = (slot.0, token.get(), common::mode(*mode).into());
            Kind::Granted
        }
        LockEventKind::HoldEnded { who: holder, slot, token, ended } => {
            who = Some(holder);
            (wire.slot, wire.token, wire.ended) = (slot.0, token.get(), common::ended(*ended).into());
            Kind::HoldEnded
        }
        LockEventKind::Metadata { who: holder, metadata } => {
            who = Some(holder);
            wire.metadata = common::metadata(metadata);
            Kind::MetadataSet
        }
        LockEventKind::Broken { slot, token, by } => {
            (wire.slot, wire.token, wire.by) = (slot.0, token.get(), by.as_str().to_owned());
            Kind::Broken
        }
        LockEventKind::Capacity(capacity) => {
            wire.capacity = *capacity;
            Kind::CapacitySet
        }
        LockEventKind::Confirmed { slot, resource } => {
            (wire.slot, wire.by) = (slot.0, resource.as_str().to_owned());
            Kind::FloorConfirmed
        }
        LockEventKind::WaitEnded { who: waiter, ended } => {
            who = Some(waiter);
            wire.ended = common::ended(*ended).into();
            Kind::WaitEnded
        }
        LockEventKind::DelayStarted { slot, delay } => {
            (wire.slot, wire.delay_ms) = (slot.0, delay.0);
            Kind::DelayStarted
        }
        LockEventKind::DelayEnded { slot, began } => {
            (wire.slot, wire.begin_index) = (slot.0, *began);
            Kind::DelayEnded
        }
    };
    if let Some((acquisition, client)) = who {
        (wire.session, wire.number) = (acquisition.session.0, acquisition.number.0);
        wire.client = client.as_str().to_owned();
    }
    wire.kind = kind.into();
    wire
}

/// A request for the history of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    pub lock: LockName,
    pub limit: usize,
    /// The list contains only ended holds whose `EndedHold::number` is lower. `None` starts with the latest one.
    pub before: Option<u64>,
}

/// Converts a request for a page of a lock's history. A limit of 0 means 100.
pub fn get_history(message: &v1::GetHistoryRequest) -> Result<HistoryQuery, BadArgument> {
    let (limit, before) = page(message.limit, message.before);
    Ok(HistoryQuery { lock: LockName::new(&message.lock)?, limit, before })
}

/// A request for incidents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentQuery {
    pub prefix: String,
    /// The list contains only incidents at or after this time.
    pub since: WallTime,
    pub limit: usize,
    /// The list contains only ended holds whose `EndedHold::number` is lower. `None` starts with the latest one.
    pub before: Option<u64>,
}

pub fn list_incidents(message: &v1::ListIncidentsRequest) -> Result<IncidentQuery, BadArgument> {
    let (limit, before) = page(message.limit, message.before);
    let (prefix, since) = (checked_prefix(&message.prefix)?, WallTime(message.since_us));
    Ok(IncidentQuery { prefix, since, limit, before })
}

/// Converts `limit` and `before` of a request. Returns the maximum length of the page, and the number that its holds
/// must be below.
///
/// The history numbers ended holds from 0, but their `id` in messages is this number plus 1. That leaves `before: 0`
/// free to mean that the page starts with the latest hold.
fn page(limit: u32, before: u64) -> (usize, Option<u64>) {
    let limit = if limit == 0 { PAGE_DEFAULT } else { limit.min(PAGE_MAX) };
    (limit as usize, before.checked_sub(1))
}

pub fn ended_hold(hold: &EndedHold, base: TokenBase) -> v1::EndedHold {
    let loss = hold.loss.as_deref();
    let last_heard = |silence: Millis| hold.ended_at.0.saturating_sub(silence.0.saturating_mul(1_000));
    v1::EndedHold {
        id: hold.number + 1,
        lock: hold.lock.as_str().to_owned(),
        slot: hold.slot.0,
        mode: common::mode(hold.mode).into(),
        session: hold.acquisition.session.0,
        number: hold.acquisition.number.0,
        client: hold.client.as_str().to_owned(),
        token: hold.token.get(),
        grant_index: base.at(hold.grant),
        granted_at_us: hold.granted_at.0,
        ended: common::ended(hold.ended).into(),
        end_index: base.at(hold.end),
        ended_at_us: hold.ended_at.0,
        queued_at_us: if hold.requested_at < hold.granted_at { hold.requested_at.0 } else { 0 },
        ttl_ms: loss.map_or(0, |loss| loss.ttl.0),
        lock_delay_ms: loss.map_or(0, |loss| loss.lock_delay.0),
        last_heard_at_us: loss.and_then(|loss| loss.silence).map_or(0, last_heard),
    }
}

/// Returns one page of a lock's history. `applied` is the index of the last log entry that `history` includes.
pub fn history_page(
    history: &History,
    query: &HistoryQuery,
    base: TokenBase,
    applied: LogIndex,
) -> v1::GetHistoryResponse {
    let page = history.of_lock(&query.lock, query.before, query.limit);
    let [lost, others] = history.gaps_of(&query.lock);
    v1::GetHistoryResponse {
        holds: page.holds.iter().map(|hold| ended_hold(hold, base)).collect(),
        more: page.more,
        lost_known_after: known_after(lost.end, base),
        others_known_after: known_after(others.end, base),
        known_after_us: lost.join(others).ended_at.0,
        index: base.at(applied),
    }
}

/// Converts the log index after which the history is complete, by adding the token base. 0 stays 0, which means that
/// nothing was forgotten.
pub fn known_after(index: LogIndex, base: TokenBase) -> u64 {
    if index.0 == 0 { 0 } else { base.at(index) }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{RequestNumber, SessionId};

    use super::*;

    #[test]
    fn watch_has_a_filter_and_a_start() {
        let read = |lock: &str, prefix: &str, after: Option<&str>, snapshot| {
            let after =
                after.map(|incarnation| v1::LogPosition { incarnation: incarnation.to_owned(), index: 7 });
            watch(&v1::WatchRequest {
                lock: lock.to_owned(),
                prefix: prefix.to_owned(),
                after,
                snapshot,
                oldest: false,
            })
        };
        assert_eq!(read("", "", None, false), Ok((Filter::Prefix(String::new()), From::Now)));
        let orders = Filter::Lock(LockName::new("orders").expect("a valid name"));
        assert_eq!(read("orders", "", None, true), Ok((orders.clone(), From::Snapshot)));
        let position = |incarnation| From::After(Position { incarnation, index: 7 });
        assert_eq!(read("orders", "", Some(""), false), Ok((orders.clone(), position(None))));
        let known = Incarnation([0xa5; 16]);
        assert_eq!(read("orders", "", Some(&known.to_string()), false), Ok((orders, position(Some(known)))));
        for bad in
            [read("a", "b", None, false), read("", "a\n", None, false), read("a", "", Some("zz"), false)]
        {
            assert!(bad.is_err());
        }
        assert!(read("a", "", Some(""), true).is_err());
    }

    #[test]
    fn event_has_client_and_token() {
        let acquisition = AcquisitionId { session: SessionId(7), number: RequestNumber(2) };
        let who = (acquisition, ClientName::new("billing-3").expect("a valid name"));
        let token = Token::new(34).expect("a valid token");
        let lock = LockName::new("orders").expect("a valid name");
        let what = LockEventKind::HoldEnded { who, slot: Slot(0), token, ended: EndReason::Expired };
        let wire = event(&LockEvent { lock, what });
        assert_eq!((wire.kind(), wire.ended()), (v1::lock_event::Kind::HoldEnded, v1::EndReason::Expired));
        assert_eq!((wire.token, wire.client.as_str()), (34, "billing-3"));
        assert_eq!((wire.session, wire.number), (7, 2));
    }

    #[test]
    fn history_page_has_at_most_1000_holds() {
        let read = |limit, before| {
            let request = v1::GetHistoryRequest { lock: "orders".to_owned(), limit, before };
            get_history(&request).map(|query| (query.limit, query.before))
        };
        assert_eq!(read(0, 0), Ok((100, None)));
        assert_eq!(read(5_000, 1), Ok((1_000, Some(0))));
        assert!(get_history(&v1::GetHistoryRequest::default()).is_err());
        let bad =
            v1::ListIncidentsRequest { prefix: "a\n".to_owned(), ..v1::ListIncidentsRequest::default() };
        assert!(list_incidents(&bad).is_err());
    }
}
