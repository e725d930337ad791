//! Asks the cluster whether a holder still has its lock. The protected service (the resource) does this with the sequencer that
//! the holder sent, which is the signed proof of its grant.

use std::fmt;

use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{ClientName, LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::reply::EndReason;
use palisade_core::sequencer_check::{CheckError, SequencerChecker};
use palisade_core::sequencer_text;
use palisade_core::token::Token;
use palisade_proto::convert::{common, expected};
use palisade_proto::v1;
use palisade_proto::v1::check_result::State;

use crate::client::Client;
use crate::connection::wire::{self, call};
use crate::error::CallError;

/// Maximum size of one `Check` request. A resource gets sequencers from untrusted callers. If it forwarded a huge one, the node
/// would close the gRPC stream that all requests of this client share.
const CHECK_BYTES_MAX: usize = 640 << 10;
/// Added to the size of each item's lock name and sequencer, so that the size limit also limits the number of items.
const ITEM_BYTES: usize = 256;

/// The result of checking a sequencer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a stale or forged sequencer is a result, not an error; match on it, or call `Client::require_current`"]
#[non_exhaustive]
pub enum CheckResult {
    /// The holder had the lock during this call. It can lose it at any moment, so compare its token with the highest one that
    /// you have accepted, in one step with the write. A `Fence` of `palisade-fence` does that.
    Current(CurrentHold),
    /// The hold has ended, and a newer holder has acquired the lock since.
    Superseded {
        /// The token of the newer holder.
        by: Token,
    },
    /// The hold has ended, and nobody has got the lock since.
    Ended {
        /// The reason why the hold ended.
        ended: EndReason,
        /// True if the lock is in lock-delay, so that nobody can acquire it yet.
        in_lock_delay: bool,
    },
    /// The sequencer is forged or malformed, belongs to another cluster, or isn't for the lock, slot or mode that you
    /// named.
    Invalid {
        /// An explanation for people.
        message: String,
    },
}

/// The hold that a sequencer proves, if its holder still has the lock. Pass it to a `Fence` of `palisade-fence` like a lock
/// guard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CurrentHold {
    /// The lock that the sequencer was issued for.
    pub lock: LockName,
    /// The held slot. It is 0 for a lock that isn't a semaphore.
    pub slot: Slot,
    /// The mode of the hold. Let only exclusive holders write.
    pub mode: Mode,
    /// The fencing token of the holder.
    pub token: Token,
    /// The name that the holder gave itself.
    pub client: ClientName,
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Current(CurrentHold { lock, token, client, .. }) => {
                write!(f, "{client:?} holds {lock} under token {token}")
            }
            Self::Superseded { by } => write!(f, "another client has got the lock, under token {by}"),
            Self::Ended { ended, in_lock_delay } => {
                let delay = if *in_lock_delay { ", and the lock is in lock-delay" } else { "" };
                write!(f, "the lock is no longer held ({}){delay}", ended.words())
            }
            Self::Invalid { message } => f.write_str(message),
        }
    }
}

impl Client {
    /// Asks the cluster whether the sender of a sequencer still holds `lock`, and fails unless it does. Linearizable.
    ///
    /// The holder can lose the lock right after the call. Pass the result to a `Fence` in `palisade-fence`, which compares the
    /// token atomically with the write, and also rejects shared holders and other slots.
    ///
    /// # Errors
    ///
    /// See [`CheckError`], which has one variant for each response that a service should send.
    pub async fn require_current(&self, lock: &LockName, sequencer: &str) -> Result<CurrentHold, CheckError> {
        if sequencer.is_empty() {
            return Err(CheckError::Missing);
        }
        // The cluster reports malformed text as an invalid signature, but a service responds differently to the two.
        let parts = sequencer_text::parse(sequencer).map_err(|why| CheckError::Malformed(why.to_string()))?;
        let item =
            v1::CheckItem { sequencer: sequencer.to_owned(), lock: lock.to_string(), ..Default::default() };
        let undecided = |error: CallError| CheckError::Undecided(error.into());
        let result = self.check_all(vec![item]).await.map_err(undecided)?.pop();
        let verdict = result.and_then(|result| verdict(&result, lock, parts.header.kid));
        verdict.unwrap_or_else(|| Err(undecided(wire::unexpected())))
    }

    /// Asks the cluster whether the holder of this sequencer still has its lock. Linearizable.
    ///
    /// A stale or forged sequencer isn't an error here. To reject it with `?`, use [`Client::require_current`].
    ///
    /// The sequencer is invalid unless it matches each field of the request that is set. Always set `lock`, because a caller can
    /// send you a valid sequencer of a different lock.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn check_sequencer(
        &self,
        request: v1::CheckSequencerRequest,
    ) -> Result<CheckResult, CallError> {
        let item = v1::CheckItem::try_from(request).map_err(|why| wire::call_error(why.into()))?;
        let result = self.check_all(vec![item]).await?.pop();
        result.and_then(convert).ok_or_else(wire::unexpected)
    }

    /// Checks up to 256 sequencers. The results have the order of the items. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn check_all(&self, items: Vec<v1::CheckItem>) -> Result<Vec<v1::CheckResult>, CallError> {
        let bytes: usize = items.iter().map(|item| item.sequencer.len() + item.lock.len() + ITEM_BYTES).sum();
        if bytes > CHECK_BYTES_MAX {
            let message = format!("a check must have at most {CHECK_BYTES_MAX} bytes, but has {bytes}");
            return Err(CallError::Refused { name: "TOO_LARGE".to_owned(), message });
        }
        let request = v1::CheckRequest { items: items.clone() };
        let results = call!(self, Check, request)?.results;
        Ok(items.iter().zip(results).map(|(item, result)| expected::enforce(item, result)).collect())
    }
}

impl SequencerChecker for Client {
    async fn confirm_current(&self, lock: &LockName, sequencer: &str) -> Result<(), CheckError> {
        let outcome = self.require_current(lock, sequencer).await;
        // A layer hides this reason from its caller, and the service's handler never runs.
        if let Err(CheckError::Undecided(error)) = &outcome {
            tracing::warn!(%lock, %error, "could not check a sequencer");
        }
        outcome.map(drop)
    }
}

/// Converts a result for `require_current`. Returns `None` if a required field is missing or invalid.
fn verdict(
    result: &v1::CheckResult,
    lock: &LockName,
    kid: String,
) -> Option<Result<CurrentHold, CheckError>> {
    let lock = lock.clone();
    let token = Token::new(result.token);
    Some(Err(match result.state() {
        State::Current => return current_hold(result).map(Ok),
        State::Superseded | State::Ended => {
            let superseded_by = Token::new(result.superseded_by);
            CheckError::Stale { lock, slot: Slot(result.slot), token: token?, superseded_by }
        }
        State::UnknownKey => CheckError::UnknownKey { kid },
        State::InvalidSignature => CheckError::Forged,
        State::WrongLock => {
            CheckError::WrongLock { presented: LockName::new(&result.lock).ok()?, expected: lock }
        }
        State::NeverGranted => CheckError::NeverGranted { lock, token: token? },
        State::Unspecified => return None,
    }))
}

fn current_hold(result: &v1::CheckResult) -> Option<CurrentHold> {
    Some(CurrentHold {
        lock: LockName::new(&result.lock).ok()?,
        slot: Slot(result.slot),
        mode: common::mode_from(result.mode).ok()?,
        token: Token::new(result.token)?,
        client: ClientName::new(&result.client).ok()?,
    })
}

/// Converts a result. Returns `None` if a required field is missing or invalid.
fn convert(result: v1::CheckResult) -> Option<CheckResult> {
    Some(match result.state() {
        State::Current => CheckResult::Current(current_hold(&result)?),
        State::Superseded => CheckResult::Superseded { by: Token::new(result.superseded_by)? },
        State::Ended => CheckResult::Ended {
            ended: common::ended_from(result.ended).unwrap_or(EndReason::Forgotten),
            in_lock_delay: result.in_lock_delay,
        },
        State::UnknownKey | State::InvalidSignature | State::WrongLock | State::NeverGranted => {
            CheckResult::Invalid { message: result.message }
        }
        State::Unspecified => return None,
    })
}

// A fence treats this value like a lock guard. `issuer` and `sequencer` are `None`, because the cluster has already
// verified the sequencer. The holder is another process, and this one doesn't know when the hold ends. So
// `HeldLock::check` always succeeds and `rejected` does nothing: only the comparison of tokens decides.
impl HeldLock for CurrentHold {
    fn issuer(&self) -> Option<&str> {
        None
    }

    fn lock(&self) -> &LockName {
        &self.lock
    }

    fn slot(&self) -> Slot {
        self.slot
    }

    fn mode(&self) -> Mode {
        self.mode
    }

    fn token(&self) -> Token {
        self.token
    }

    fn sequencer(&self) -> Option<&str> {
        None
    }

    fn client(&self) -> Option<&ClientName> {
        Some(&self.client)
    }

    fn check(&self) -> Result<(), NotHolding> {
        Ok(())
    }

    fn rejected(&self, _: Token) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(state: State) -> v1::CheckResult {
        v1::CheckResult {
            state: state.into(),
            lock: "orders".to_owned(),
            mode: v1::Mode::Exclusive.into(),
            token: 40,
            client: "worker-a".to_owned(),
            message: "why".to_owned(),
            ..v1::CheckResult::default()
        }
    }

    #[test]
    fn a_current_sequencer_names_its_holder() {
        let Some(CheckResult::Current(held)) = convert(result(State::Current)) else {
            panic!("the sequencer is not current")
        };
        assert_eq!(
            (held.lock().as_str(), held.token().get(), held.client.as_str()),
            ("orders", 40, "worker-a")
        );
        assert_eq!(convert(v1::CheckResult { token: 0, ..result(State::Current) }), None);
    }

    #[test]
    fn a_stale_sequencer_has_a_newer_holder_or_an_end_reason() {
        let superseded = v1::CheckResult { superseded_by: 52, ..result(State::Superseded) };
        assert_eq!(convert(superseded), Token::new(52).map(|by| CheckResult::Superseded { by }));
        let ended = v1::EndReason::Expired.into();
        let ended = convert(v1::CheckResult { ended, in_lock_delay: true, ..result(State::Ended) });
        assert_eq!(ended, Some(CheckResult::Ended { ended: EndReason::Expired, in_lock_delay: true }));
    }

    #[test]
    fn a_forged_or_foreign_sequencer_is_invalid() {
        for state in [State::UnknownKey, State::InvalidSignature, State::WrongLock, State::NeverGranted] {
            assert_eq!(convert(result(state)), Some(CheckResult::Invalid { message: "why".to_owned() }));
        }
        assert_eq!(convert(result(State::Unspecified)), None);
    }
}
