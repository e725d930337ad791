//! Describes what a caller needs for an operation. Each row of the table in `operations.rs` has one such description.

use palisade_core::access::Target;
use palisade_core::ids::{LockName, LockPrefix, NameError, SessionId};
use palisade_core::rights::{Rights, Verb};
use palisade_core::table::LockTable;
use palisade_proto::v1;

/// What a caller needs besides a valid credential.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access<'a> {
    /// Needs no right, because the request contains its own proof: a session key.
    Anyone,
    /// Needs no right, because the operation only reads, and its response names no locks of others.
    Status,
    /// The session of this key, which is a secret that the client chose when it opened the session. If the key is
    /// empty, the stream must be bound to the session.
    Session(&'a str),
    /// The session of this key, and the right to acquire these locks.
    Acquire(&'a str, Locks<'a>),
    /// A right over these locks.
    To(Verb, Locks<'a>),
}

/// The locks that a request is about.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Locks<'a> {
    Cluster,
    One(&'a str),
    /// At least one lock with this prefix. The operation must leave out the others.
    Filtered(&'a str),
    /// Every lock with this prefix.
    Prefix(&'a str),
    Parts(&'a [v1::LockPart]),
    /// Any lock, because the new session has none yet.
    NewSession,
    /// All locks that a session holds or waits for.
    OfSession(u64),
    /// The locks for which a resource reports writes.
    Reported(&'a v1::ReportRejectionsRequest),
    /// The locks that are checked without a sequencer. Anybody could guess these values to learn who holds a lock.
    Unsigned(&'a [v1::CheckItem]),
}

impl Access<'_> {
    /// Returns the key of the session that the request uses. It is empty if the stream must be bound to the session, and
    /// `None` if the request uses no session.
    pub(crate) fn session_key(&self) -> Option<&str> {
        match self {
            Self::Session(key) | Self::Acquire(key, _) => Some(key),
            Self::Anyone | Self::Status | Self::To(..) => None,
        }
    }

    /// Returns the right that the request needs, besides its session.
    pub(crate) fn right(&self) -> Option<(Verb, Locks<'_>)> {
        match self {
            Self::Anyone | Self::Status | Self::Session(_) => None,
            Self::Acquire(_, locks) => Some((Verb::Acquire, *locks)),
            Self::To(verb, locks) => Some((*verb, *locks)),
        }
    }

    /// Returns whether the operation only reads, and its request has no secret.
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Status => true,
            Self::To(verb, locks) => *verb == Verb::Observe && !matches!(locks, Locks::Unsigned(_)),
            Self::Anyone | Self::Session(_) | Self::Acquire(..) => false,
        }
    }
}

impl Locks<'_> {
    /// Returns the first target for which the rights don't allow the verb. It is an error if its name is invalid.
    pub(crate) fn first_denied(
        self,
        verb: Verb,
        rights: &Rights,
        table: &LockTable,
    ) -> Option<Result<Target, NameError>> {
        let lock =
            |name: &str| rights.for_lock(verb, name).is_none().then(|| LockName::new(name).map(Target::Lock));
        let prefix = |text: &str| LockPrefix::new(text).map(Target::Prefix);
        let any = |text: &str| rights.for_any(verb, text).is_none().then(|| prefix(text));
        let other = |target| table.right_for(rights, verb, &target).is_none().then_some(Ok(target));
        match self {
            Self::Cluster => other(Target::Cluster),
            Self::NewSession => other(Target::NewSession),
            Self::OfSession(session) => other(Target::Session(SessionId(session))),
            Self::One(name) => lock(name),
            Self::Filtered(text) => any(text),
            Self::Prefix(text) => rights.for_all(verb, text).is_none().then(|| prefix(text)),
            Self::Parts(parts) => parts.iter().find_map(|part| lock(&part.lock)),
            // A report without locks still changes the metrics.
            Self::Reported(report) => {
                let stale = report.stale.iter().map(|stale| stale.lock.as_str());
                let accepted = report.accepted.iter().map(|accepted| accepted.lock.as_str());
                stale.chain(accepted).find_map(lock).or_else(|| any(""))
            }
            Self::Unsigned(items) => {
                items.iter().filter(|item| item.sequencer.is_empty()).find_map(|item| lock(&item.lock))
            }
        }
    }
}
