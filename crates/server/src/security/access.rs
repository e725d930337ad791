//! Describes which session and which right a caller needs for an operation. Each row of the table in `api/operations.rs` has an
//! `Access`, and `node_state/authorize.rs` enforces it.

use palisade_core::access::Target;
use palisade_core::ids::{LockName, LockPrefix, NameError, SessionId};
use palisade_core::rights::{Rights, Verb};
use palisade_core::table::LockTable;
use palisade_proto::convert::sequencer::is_unsigned;
use palisade_proto::v1;

/// What a caller needs besides a valid credential.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access<'a> {
    /// Needs no right. `bind`, `unlock` and `check_sequencer` use this, because they verify the secret in their request themselves.
    /// `observe_holders` checks the right for each of its locks.
    Anyone,
    /// Needs no right, because the operation only reads, and its response reveals nothing about the locks of other principals.
    Status,
    /// The caller must own the session with this session key. If the key is empty, the request must arrive on a stream that is
    /// bound to the session, which means that the stream has presented the key earlier.
    Session(&'a str),
    /// Like `Session`, and the caller also needs the right to acquire these locks.
    Acquire(&'a str, Locks<'a>),
    /// The caller needs a right with this verb for these locks. `To(Observe, One("a"))` reads: the right to observe lock `a`.
    To(Verb, Locks<'a>),
}

/// The locks that the right of the caller must cover.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Locks<'a> {
    /// The cluster as a whole, for operations that concern no particular lock.
    Cluster,
    /// The lock with this name.
    One(&'a str),
    /// At least one lock with this prefix. The operation itself must omit the locks that the caller has no right for.
    Filtered(&'a str),
    /// Every lock with this prefix.
    Prefix(&'a str),
    /// All locks of an acquire request.
    Parts(&'a [v1::LockPart]),
    /// At least one lock, whichever it is. This is for opening a session, which has no locks yet.
    NewSession,
    /// All locks that a session holds or waits for.
    OfSession(u64),
    /// The locks for which a resource reports writes. The right to acquire a lock is enough for its rejected writes, because a
    /// holder with a fence in its own process reports them itself.
    Reported(&'a v1::ReportRejectionsRequest),
    /// The locks of those check items that name a lock and a token instead of a signed sequencer. A sequencer can't be guessed,
    /// so checking one needs no right. But anybody could guess plain values, to learn who holds a lock.
    Unsigned(&'a [v1::CheckItem]),
}

/// How a request proves that its caller owns a session.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SessionProof<'a> {
    /// The operation uses no session.
    NotNeeded,
    /// The request has no key, so it must arrive on a stream that has presented the key earlier.
    BoundStream,
    /// The request has the secret key of the session.
    Key(&'a str),
}

impl Access<'_> {
    pub(crate) fn session_proof(&self) -> SessionProof<'_> {
        match self {
            Self::Session("") | Self::Acquire("", _) => SessionProof::BoundStream,
            Self::Session(key) | Self::Acquire(key, _) => SessionProof::Key(key),
            Self::Anyone | Self::Status | Self::To(..) => SessionProof::NotNeeded,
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

    /// Returns whether the operation reads the state of locks, and changes nothing.
    pub(crate) fn only_observes(&self) -> bool {
        matches!(self, Self::To(Verb::Observe, _))
    }

    /// Returns whether the operation only reads, and its request has no secret. Only such operations allow HTTP `GET`.
    pub(crate) fn is_read(&self) -> bool {
        match self {
            Self::Status => true,
            Self::To(verb, locks) => *verb == Verb::Observe && !matches!(locks, Locks::Unsigned(_)),
            Self::Anyone | Self::Session(_) | Self::Acquire(..) => false,
        }
    }
}

impl Locks<'_> {
    /// Returns the first lock, prefix or other target for which `rights` don't allow `verb`, or `None` if they allow
    /// everything. Returns `Some(Err(_))` if this lock or prefix has an invalid name.
    pub(crate) fn first_denied(
        self,
        verb: Verb,
        rights: &Rights,
        table: &LockTable,
    ) -> Option<Result<Target, NameError>> {
        // Each closure with `denied` in its name returns `Some` if the right is missing.
        let denied_lock =
            |name: &str| rights.for_lock(verb, name).is_none().then(|| LockName::new(name).map(Target::Lock));
        let prefix = |text: &str| LockPrefix::new(text).map(Target::Prefix);
        let denied_every_lock_in = |text: &str| rights.for_any(verb, text).is_none().then(|| prefix(text));
        let denied_target = |target| table.right_for(rights, verb, &target).is_none().then_some(Ok(target));
        match self {
            Self::Cluster => denied_target(Target::Cluster),
            Self::NewSession => denied_target(Target::NewSession),
            Self::OfSession(session) => denied_target(Target::Session(SessionId(session))),
            Self::One(name) => denied_lock(name),
            Self::Filtered(text) => denied_every_lock_in(text),
            Self::Prefix(text) => rights.for_all(verb, text).is_none().then(|| prefix(text)),
            Self::Parts(parts) => parts.iter().find_map(|part| denied_lock(&part.lock)),
            Self::Reported(report) => {
                let stale = report.stale.iter().map(|stale| stale.lock.as_str());
                let foreign = stale.filter(|lock| rights.for_lock(Verb::Acquire, lock).is_none());
                let accepted = report.accepted.iter().map(|accepted| accepted.lock.as_str());
                // Even a report that names no lock changes the metrics, so the caller needs the right for at least one lock.
                let denied_unnamed = || report.stale.is_empty().then(|| denied_every_lock_in("")).flatten();
                foreign.chain(accepted).find_map(denied_lock).or_else(denied_unnamed)
            }
            Self::Unsigned(items) => {
                items.iter().filter(|item| is_unsigned(item)).find_map(|item| denied_lock(&item.lock))
            }
        }
    }
}
