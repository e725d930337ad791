//! Remembers when each session last had *news*: a grant after a wait, or a wait or hold that ended without a request of its
//! client. Every node does this, so `poll` can wait at any node, and needs to read a session only if something has happened.

use std::collections::{HashMap, VecDeque};

use palisade_core::event::{Event, LockEvent, SessionEvent};
use palisade_core::ids::{AcquisitionId, LogIndex, RequestNumber, SessionId};
use palisade_core::reply::EndReason;
use palisade_core::table::LockTable;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of broken holds that are remembered for a session.
const BROKEN_MAX: usize = 256;

/// Lock order: the lock table, then `inner`.
#[derive(Default)]
pub(crate) struct News {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// This node doesn't know the events up to this entry, because it got them as a snapshot or while it started. `None` stands
    /// for all entries so far.
    unknown_until: Option<LogIndex>,
    /// Has only live sessions. Dropping an item wakes its polls.
    sessions: HashMap<SessionId, SessionNews>,
}

#[derive(Default)]
struct SessionNews {
    latest: watch::Sender<Latest>,
    /// The newest comes last.
    broken: VecDeque<RequestNumber>,
}

/// The last entries that may have had news for a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Latest {
    pub(crate) grant: LogIndex,
    pub(crate) end: LogIndex,
}

impl News {
    pub(crate) fn applied(&self, index: LogIndex, events: &[Event]) {
        self.inner.lock().unknown_until.get_or_insert(index);
        for event in events {
            match event {
                Event::Lock(LockEvent::Granted { grant, waited: true }) => {
                    self.update(grant.acquisition, |news| news.latest.send_modify(|at| at.grant = index));
                }
                Event::Lock(
                    LockEvent::WaitEnded { acquisition, ended, .. }
                    | LockEvent::HoldEnded { acquisition, ended, .. },
                ) if is_news(*ended) => self.update(*acquisition, |news| {
                    news.latest.send_modify(|at| at.end = index);
                    if *ended == EndReason::Broken {
                        news.broken.push_back(acquisition.number);
                        news.broken.drain(..news.broken.len().saturating_sub(BROKEN_MAX));
                    }
                }),
                Event::Session(SessionEvent::Ended { session, .. }) => {
                    self.inner.lock().sessions.remove(session);
                }
                Event::Lock(_) | Event::Session(_) | Event::Cluster(_) => {}
            }
        }
    }

    /// Notes that a snapshot has replaced the lock table.
    pub(crate) fn installed(&self, index: LogIndex) {
        *self.inner.lock() = Inner { unknown_until: Some(index), sessions: HashMap::new() };
    }

    pub(crate) fn latest(&self, table: &LockTable, session: SessionId) -> Latest {
        let inner = self.inner.lock();
        let unknown = inner.unknown_until.unwrap_or(table.header().applied);
        let known = inner.sessions.get(&session).map(|news| *news.latest.borrow()).unwrap_or_default();
        Latest { grant: known.grant.max(unknown), end: known.end.max(unknown) }
    }

    /// Returns a receiver that wakes when a live session has news or ends. Call it with the lock table locked.
    pub(crate) fn subscribe(&self, session: SessionId) -> watch::Receiver<Latest> {
        self.inner.lock().sessions.entry(session).or_default().latest.subscribe()
    }

    /// Returns whether this node has recently seen an admin break the hold.
    pub(crate) fn was_broken(&self, id: AcquisitionId) -> bool {
        self.inner.lock().sessions.get(&id.session).is_some_and(|news| news.broken.contains(&id.number))
    }

    fn update(&self, id: AcquisitionId, change: impl FnOnce(&mut SessionNews)) {
        change(self.inner.lock().sessions.entry(id.session).or_default());
    }
}

/// Returns whether an acquisition has ended without a request of its client, while its session continues.
fn is_news(ended: EndReason) -> bool {
    use EndReason::*;
    match ended {
        Broken | Overdue | TimedOut | Refused | Deadlocked => true,
        Released | Cancelled | Closed | Expired | ByAdmin | Forgotten => false,
    }
}
