//! Elects a leader among clients. The leader is the holder of a lock. It publishes a value, such as its address, as metadata.
//!
//! An observer learns of a new leader with a delay, so its knowledge can be outdated. Don't use it to decide who may write.
//! Only the protected resource can decide that safely, by checking the fencing token.

mod leader_tracker;

use std::collections::VecDeque;
use std::future::Future;

use palisade_core::held_lock::NotHolding;
use palisade_core::ids::{ClientName, LockName, SessionId};
use palisade_core::token::Token;

use self::leader_tracker::{LeaderTracker, leader_of};
use crate::client::Client;
use crate::client::watch::{Filter, From as Start, Watch};
use crate::driver::SessionState;
use crate::error::{AcquireError, CallError, HoldError, LostReason, ReleaseError};
use crate::holding::guard::{LockGuard, Released};
use crate::holding::lock::AcquireBuilder;
use crate::holding::session::Session;

/// The current leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The fencing token. It is higher than that of every earlier leader.
    pub token: Token,
    /// The text that the leader proclaimed last, for example its address.
    pub value: String,
    /// The client name of the leader.
    pub client: ClientName,
    /// The session of the leader.
    pub session: SessionId,
}

/// An election: a lock that candidates wait for. [`Client::election`] returns it.
///
/// ```no_run
/// # async fn work(client: palisade_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use palisade_client::LockName;
///
/// let election = client.election(LockName::new("orders/leader")?);
/// let session = client.open_session().await?;
/// let leadership = election.campaign(&session, "10.0.0.3:80").await?;
/// while leadership.check().is_ok() {
///     // one step of the work, under leadership.token()
/// }
/// leadership.resign().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    lock: LockName,
}

impl Client {
    /// Returns the election whose leader is the holder of this lock.
    pub fn election(&self, lock: LockName) -> Election {
        Election { client: self.clone(), lock }
    }
}

impl Election {
    /// Waits until this candidate is the leader. `value` is the text that observers then see, for example its address. Dropping
    /// the future withdraws the candidate.
    ///
    /// # Errors
    ///
    /// See [`AcquireError`].
    pub async fn campaign(&self, session: &Session, value: &str) -> Result<Leadership, AcquireError> {
        Ok(self.candidate(session, value).acquire().await?.into())
    }

    /// Returns the acquire request that `campaign` would send, so that you can set a timeout or a lock-delay. After you have
    /// acquired the lock, convert the guard into a [`Leadership`] with `into()`.
    pub fn candidate(&self, session: &Session, value: &str) -> AcquireBuilder {
        session.lock(self.lock.clone()).metadata(value)
    }

    /// Returns the current leader. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn leader(&self) -> Result<Option<Leader>, CallError> {
        Ok(leader_of(&self.client.get_lock(&self.lock).await?))
    }

    /// Returns an observer, which yields the current leader and then every later one.
    pub fn observe(&self) -> Observer {
        let watch = self.client.watch(Filter::Lock(self.lock.clone()), Start::Snapshot);
        Observer { watch, tracker: LeaderTracker::new(self.lock.clone()), changes: VecDeque::new() }
    }
}

/// The lock guard of an elected leader. Dropping it resigns. The lock can be lost at any time, so send the token with each write.
#[derive(Debug)]
#[must_use = "a dropped leadership is resigned"]
pub struct Leadership {
    guard: LockGuard,
}

impl From<LockGuard> for Leadership {
    /// Converts the guard of a request from [`Election::candidate`].
    fn from(guard: LockGuard) -> Self {
        Self { guard }
    }
}

impl Leadership {
    /// The fencing token: send it with each write.
    pub fn token(&self) -> Token {
        self.guard.token()
    }

    /// The guard of the lock behind the election.
    pub fn guard(&self) -> &LockGuard {
        &self.guard
    }

    /// See [`LockGuard::check`].
    ///
    /// # Errors
    ///
    /// If this candidate is no longer the leader, or can't be sure of it. Stop the work then.
    pub fn check(&self) -> Result<(), NotHolding> {
        self.guard.check()
    }

    /// Waits until the lock is lost: see [`LockGuard::lost`]. To stop your work in time, use `suspended` instead.
    pub fn lost(&self) -> impl Future<Output = LostReason> + Send + 'static {
        self.guard.lost()
    }

    /// Waits until the work must stop: see [`LockGuard::suspended`].
    pub fn suspended(&self) -> impl Future<Output = SessionState> + Send + 'static {
        self.guard.suspended()
    }

    /// Changes the value that observers get.
    ///
    /// # Errors
    ///
    /// See [`HoldError`]. `NotHeld` if this candidate is no longer the leader.
    pub async fn proclaim(&self, value: &str) -> Result<(), HoldError> {
        self.guard.set_metadata(value).await
    }

    /// Resigns, so that the next candidate becomes the leader. Stop the work first.
    ///
    /// # Errors
    ///
    /// See [`ReleaseError`].
    pub async fn resign(self) -> Result<Released, ReleaseError> {
        self.guard.release().await
    }
}

/// Follows an election. [`Election::observe`] returns it. It connects when [`Observer::next`] is first called.
///
/// Each leader has a higher token than the last one. If no node can be reached for a long time, leaders that came and went in
/// this time can be missing.
#[derive(Debug)]
pub struct Observer {
    watch: Watch,
    tracker: LeaderTracker,
    /// Changes that were received and not returned yet.
    changes: VecDeque<Option<Leader>>,
}

impl Observer {
    /// Returns the current leader at first, and then each change. `None` means that there is no leader. A leader that proclaims
    /// another value is returned again, with the same token. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no node sent anything for the client's request timeout. You can call it again. `Refused` if the
    /// cluster refuses the watch, for example because a right is missing.
    pub async fn next(&mut self) -> Result<Option<Leader>, CallError> {
        loop {
            if let Some(leader) = self.changes.pop_front() {
                return Ok(leader);
            }
            let update = self.watch.next().await?;
            self.changes.extend(self.tracker.update(update));
        }
    }

    /// Disconnects from the current node. The observer continues at another node from the same position, so it misses no
    /// leader.
    pub fn move_on(&mut self) {
        self.watch.move_on();
    }
}
