//! Sends the requests with which admins manage locks, sessions, nodes and settings, and with which a resource confirms a token
//! floor. None of them needs a session.
//!
//! The client repeats a request until it gets a response or its request timeout ends. So the cluster can receive several
//! copies:
//!
//! - `break_lock`, `end_session` and `confirm_floor` name a token or a session, so a second copy changes nothing. If the response
//!   to the first copy was lost, the caller can get the error that the hold or the session has already ended.
//! - A second copy of `set_capacity`, `set_delay_rule` or `set_settings` could undo a change that was made in the meantime. So the
//!   client doesn't repeat them if the first copy may have taken effect, and returns `CallError::Unavailable`.

pub(crate) mod access;
mod backup;

use std::time::Duration;

use palisade_core::ids::{LockName, LockPrefix, ResourceName, SessionId, Slot};
use palisade_core::token::Token;
use palisade_proto::v1;

use crate::client::Client;
use crate::connection::connector::Node;
use crate::connection::wire::call;
use crate::driver::spec::millis;
use crate::error::CallError;

impl Client {
    /// Asks the first node that responds to create the cluster, which needs no leader. Repeat the same request for as long as
    /// the response has the state `Waiting`.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no endpoint responds in time. `Refused` if TLS fails or the node denies the credential.
    pub async fn init(&self, request: v1::InitRequest) -> Result<v1::InitResponse, CallError> {
        self.unary(|mut node: Node| async move { node.init(request).await }).await
    }

    /// Takes a slot of a lock away from the holder with this token. Shared holders have the same token, so they all lose it.
    /// Nobody can acquire the slot during the lock-delay that follows.
    ///
    /// If `lock_delay` is `None`, the slot stays locked for the holder's TTL plus the holder's lock-delay. With a shorter time,
    /// the old holder and the next one can work at the same time, which is dangerous for resources that don't check tokens.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `NOT_HELD` if nobody holds the slot with this token.
    pub async fn break_lock(
        &self,
        lock: &LockName,
        slot: Slot,
        token: Token,
        lock_delay: Option<Duration>,
    ) -> Result<v1::BreakLockResponse, CallError> {
        let request = v1::BreakLockRequest {
            lock: lock.as_str().to_owned(),
            slot: slot.0,
            token: token.get(),
            lock_delay_ms: lock_delay.map(millis),
        };
        call!(self, BreakLock, request)
    }

    /// Ends a session, its holds and its waits. `lock_delay` applies to each of its slots, as in [`Client::break_lock`].
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `Refused` if the session has already ended.
    pub async fn end_session(
        &self,
        session: SessionId,
        lock_delay: Option<Duration>,
    ) -> Result<v1::EndSessionResponse, CallError> {
        let request = v1::EndSessionRequest { session: session.0, lock_delay_ms: lock_delay.map(millis) };
        call!(self, EndSession, request)
    }

    /// Removes nodes from the cluster. Learners take the place of removed voters. Unknown names are ignored.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `NODE_CHANGE_REFUSED` if too few nodes would remain.
    pub async fn remove_nodes(&self, names: Vec<String>) -> Result<v1::RemoveNodesResponse, CallError> {
        call!(self, RemoveNodes, v1::RemoveNodesRequest { names })
    }

    /// Makes a voter the leader, and waits until it leads.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `NODE_CHANGE_REFUSED` if the node has no vote, or isn't up to date.
    pub async fn move_leader(&self, name: &str) -> Result<v1::MoveLeaderResponse, CallError> {
        call!(self, MoveLeader, v1::MoveLeaderRequest { name: name.to_owned() })
    }

    /// Changes the capacity (the number of slots) of a lock that somebody holds or waits for. As long as the lock stays in use,
    /// this capacity overrides any capacity above 1 that clients request. If the lock has several slots, requests with a capacity
    /// of 1 fail, because their clients expect to be the only holder.
    ///
    /// If resources such as databases check the tokens of this lock, configure the new capacity there first. They reject slots
    /// that they don't expect.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `NOT_IN_USE` if nobody holds the lock or waits for it.
    pub async fn set_capacity(&self, lock: &LockName, capacity: u32) -> Result<(), CallError> {
        let request = v1::SetCapacityRequest { lock: lock.as_str().to_owned(), capacity };
        call!(self, SetCapacity, request).map(drop)
    }

    /// Sets a rule for all locks with this prefix, or removes it if `rule` is `None`. The rule has the shortest and the longest
    /// lock-delay that clients may request. It also has the default of `fenced_by`: the resources that can end a lock-delay
    /// early by confirming that they reject old tokens.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn set_delay_rule(
        &self,
        prefix: &LockPrefix,
        rule: Option<v1::DelayRule>,
    ) -> Result<(), CallError> {
        let request = v1::SetDelayRuleRequest { prefix: prefix.as_str().to_owned(), rule };
        call!(self, SetDelayRule, request).map(drop)
    }

    /// Returns the settings of the cluster and the rules for lock-delays. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn settings(&self) -> Result<v1::GetSettingsResponse, CallError> {
        call!(self, GetSettings, v1::GetSettingsRequest {})
    }

    /// Changes the settings of the cluster. A field that is `None` in `settings` keeps its current value.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn set_settings(&self, settings: v1::Settings) -> Result<(), CallError> {
        call!(self, SetSettings, v1::SetSettingsRequest { settings: Some(settings) }).map(drop)
    }

    /// Tells the cluster that a resource, such as a database, rejects every token below `floor` for this slot, and has stored
    /// that durably. A lock-delay ends early once all its resources have confirmed.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn confirm_floor(
        &self,
        resource: &ResourceName,
        lock: &LockName,
        slot: Slot,
        floor: Token,
    ) -> Result<(), CallError> {
        let request = v1::ConfirmFloorRequest {
            resource: resource.as_str().to_owned(),
            lock: lock.as_str().to_owned(),
            slot: slot.0,
            floor: floor.get(),
        };
        call!(self, ConfirmFloor, request).map(drop)
    }
}
