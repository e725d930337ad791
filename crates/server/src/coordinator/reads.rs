//! Handles the linearizable reads of locks and sessions, and signs sequencers for the locks that a session holds.

use std::cmp::Reverse;

use palisade_core::ids::{LockName, SessionId, Slot};
use palisade_core::lock::Lock;
use palisade_core::reply::Grant;
use palisade_core::rights::{Rights, Verb};
use palisade_core::session::Session;
use palisade_core::table::LockTable;
use palisade_proto::convert::{self, view};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::lists::page;
use super::{Call, ClientStream, Coordinator};
use crate::error;
use crate::security::signer::{self, Unsigned};

/// A lock with more slots, holders and waiters than this is slow to read, so it is treated like a list (see `lists.rs`).
const SMALL_LOCK_MAX: usize = 16;
/// A list of the locks with the most waiters shows at most this many waiters of each, so that a few long queues don't fill its
/// page.
const BUSIEST_WAITERS_MAX: usize = 10;

impl Call<'_> {
    /// Responds with the result of `read`, after this node has confirmed that it still leads. Returns `None`, because nothing is
    /// proposed.
    pub(super) fn read(
        &self,
        read: impl FnOnce(&Coordinator, &LockTable) -> response::Result + Send + 'static,
    ) -> Option<Proposal> {
        let (coordinator, stream, tag) = (self.coordinator.clone(), self.stream.clone(), self.tag);
        self.coordinator.leadership_checks.on_confirmed(Box::new(move |confirmed| {
            let answer = |index, result| {
                stream.answer(v1::Response { tag, session: 0, index, renewed: false, result: Some(result) });
            };
            let index = match confirmed {
                Err(why) => return answer(0, response::Result::Error(error::not_confirmed(why))),
                Ok(index) => coordinator.public_index(index),
            };
            let result = coordinator.read_for(&stream, |table| read(&coordinator, table));
            answer(index, result.unwrap_or_else(response::Result::Error));
        }));
        None
    }

    pub(crate) fn get_lock(&self, request: &v1::GetLockRequest) -> Option<Proposal> {
        let name = match LockName::new(&request.lock) {
            Ok(name) => name,
            Err(bad) => return self.fail(convert::BadArgument::from(bad)),
        };
        let rights = self.rights();
        let is_large = self.coordinator.state.replica.read(|table| table.lock(&name).is_some_and(is_large));
        let read = move |coordinator: &Coordinator, table: &LockTable| {
            response::Result::GetLock(v1::GetLockResponse {
                lock: Some(coordinator.lock_view(table, &name, &rights)),
            })
        };
        if is_large { self.read_list(read) } else { self.read(read) }
    }

    pub(crate) fn list_locks(&self, request: &v1::ListLocksRequest) -> Option<Proposal> {
        let rights = self.rights();
        let list = match view::list_locks(request) {
            Ok(list) => list,
            Err(bad) => return self.fail(bad),
        };
        self.read_list(move |coordinator, table| {
            let listed = |(name, lock): &(&LockName, &Lock)| {
                !(list.is_busiest && lock.queue.is_empty())
                    && name.as_str().starts_with(&list.prefix)
                    && name.as_str() > list.after.as_str()
                    && rights.may_observe(name.as_str())
            };
            let rank = |lock: &Lock| Reverse(if list.is_busiest { lock.queue.len() } else { 0 });
            let mut names: Vec<_> =
                table.locks().filter(listed).map(|(name, lock)| (rank(lock), name)).collect();
            names.sort_unstable();
            let mut more = names.len() > list.limit;
            let waiters_max = if list.is_busiest { BUSIEST_WAITERS_MAX } else { usize::MAX };
            let locks = names.into_iter().take(list.limit).map(|(_, name)| {
                let mut lock = coordinator.lock_view(table, name, &rights);
                lock.queue.truncate(waiters_max);
                lock
            });
            let (locks, index) =
                (page(locks, &mut more), table.header().token_base.at(table.header().applied));
            response::Result::ListLocks(v1::ListLocksResponse { locks, more, index })
        })
    }

    pub(crate) fn list_sessions(&self, request: &v1::ListSessionsRequest) -> Option<Proposal> {
        let (own, rights) = (self.principal(), self.rights());
        let list = match view::list_sessions(request) {
            Ok(list) => list,
            Err(bad) => return self.fail(bad),
        };
        self.read_list(move |coordinator, table| {
            let listed = |(id, session): &(SessionId, &Session)| {
                *id > list.after
                    && session.client.as_str().starts_with(&list.client)
                    && (session.principal == own || session.covered_by(&rights, Verb::Observe).is_some())
            };
            let mut sessions: Vec<_> = table.sessions().filter(listed).collect();
            sessions.sort_unstable_by_key(|(id, _)| *id);
            let mut more = sessions.len() > list.limit;
            let sessions = sessions.into_iter().take(list.limit);
            let sessions =
                page(sessions.map(|(id, session)| coordinator.session_view(id, session)), &mut more);
            let index = table.header().token_base.at(table.header().applied);
            response::Result::ListSessions(v1::ListSessionsResponse { sessions, more, index })
        })
    }

    /// Responds with a sequencer for one lock that an acquisition of the session holds. The leader doesn't confirm its
    /// leadership for this. A sequencer only says that the token was granted, which stays true. Resources reject it once a
    /// newer holder has written.
    pub(crate) fn get_sequencer(&self, request: &v1::GetSequencerRequest) -> Option<Proposal> {
        let (acquisition, part) = match convert::lock::get_sequencer(self.session, request) {
            Ok(wanted) => wanted,
            Err(bad) => return self.fail(bad),
        };
        let Some(key) = self.coordinator.state.keyring.key() else {
            return self.fail(error::no_cluster_key());
        };
        let found = self.coordinator.read_for(self.stream, |table| {
            // A client that never learned of its grant can't have written, so its lock needs no lock-delay. This response
            // reveals the grant, so from now on the lock-delay applies if the session expires.
            self.coordinator.note_client_learns_holds(table, self.session)?;
            // A request that names no lock gets the sequencer of the first one.
            let held = signer::sequencers(table, acquisition).into_iter().find(|held| {
                part.as_ref().is_none_or(|(lock, slot)| held.lock == *lock && held.slot == *slot)
            });
            let is_live = table.session(self.session).is_some();
            Ok::<_, v1::Error>((held, (!is_live).then(|| table.session_error(self.session))))
        });
        let (held, session_error) = match found {
            Ok(Ok(found)) => found,
            Ok(Err(error)) | Err(error) => return self.fail(error),
        };
        match (held, session_error) {
            (_, Some(refusal)) => self.fail(convert::refusal::refusal(&refusal)),
            (None, None) => self.fail(error::not_held("the acquisition doesn't hold this lock or slot")),
            (Some(held), None) => {
                let sequencer = key.signer().sign(&held);
                self.answer(response::Result::GetSequencer(v1::GetSequencerResponse { sequencer }))
            }
        }
    }
}

impl Coordinator {
    /// Returns a session as the API shows it, with what only the leader knows: its remaining lease and its process health.
    fn session_view(&self, id: SessionId, session: &Session) -> v1::Session {
        let now = self.state.host.clock.now();
        let deadline = self.leader.clock.lock().deadline(id);
        v1::Session {
            lease_remaining_ms: deadline.map_or(0, |at| millis(at.since(now))),
            health: self.leader.process_health.of(id, now),
            ..view::session(id, session)
        }
    }

    /// Returns a lock as the API shows it to a caller with these rights. It adds what the lock table doesn't have, such as the
    /// remaining time of leases and lock-delays.
    fn lock_view(&self, table: &LockTable, name: &LockName, rights: &Rights) -> v1::Lock {
        let mut view = crate::coordinator::lock_view::limited(table, name);
        let now = self.state.host.clock.now();
        view.rejections = self.leader.rejections.of(name, self.state.wall_time());
        let clock = self.leader.clock.lock();
        for slot in &mut view.slots {
            if let Some(held) = &mut slot.held {
                // If several holders share the slot, the view has the remaining lease of the first one.
                let deadline =
                    held.holders.first().and_then(|holder| clock.deadline(SessionId(holder.session)));
                held.lease_remaining_ms = deadline.map_or(0, |at| millis(at.since(now)));
                for holder in &mut held.holders {
                    holder.health = self.leader.process_health.of(SessionId(holder.session), now);
                }
            }
            if let Some(delay) = &mut slot.lock_delay {
                delay.remaining_ms = clock.delay_left(name, Slot(slot.slot), now).map_or(0, millis);
            }
        }
        convert::access::redact(view, rights)
    }

    /// Adds a signed sequencer to each part of a grant, if this node has a cluster key.
    pub(crate) fn add_sequencers(
        &self,
        to: &ClientStream,
        wire: &mut v1::Grant,
        table: &LockTable,
        grant: &Grant,
    ) {
        let Some(key) = self.state.keyring.key() else { return };
        for (position, (wire, part)) in wire.parts.iter_mut().zip(&grant.parts).enumerate() {
            if let Some(sequencer) = signer::sequencer(table, grant, part) {
                wire.sequencer = to.sign(key.signer(), Unsigned { part: position, sequencer });
            }
        }
    }
}

fn is_large(lock: &Lock) -> bool {
    let holders = lock.slots.values().map(|slot| slot.tenure().map_or(1, |tenure| tenure.holders.len()));
    lock.queue.len() as usize + holders.take(SMALL_LOCK_MAX + 1).sum::<usize>() > SMALL_LOCK_MAX
}

pub(super) fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
