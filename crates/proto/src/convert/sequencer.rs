//! Converts the requests and results of `Check`, with which a resource asks whether a client still holds its lock.
//!
//! The resource passes on what the client presented: a sequencer (the signed proof of a grant), or the unsigned details
//! of a grant. The server verifies the signatures. This module only checks the form of the request.

use std::fmt;

use palisade_core::ids::{LockName, LogIndex, Slot};
use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_text::TEXT_BYTES_MAX;
use palisade_core::table::{self, ClaimedHold};
use palisade_core::token::TokenBase;

use super::{BadArgument, common};
use crate::v1;

/// A client's statement that it holds a lock. This is unrelated to a claim that raises a high-water mark.
#[derive(Clone, PartialEq, Eq)]
pub enum Claim {
    /// A sequencer that hasn't been verified yet.
    Sequencer(String),
    /// The details of a grant from a source that the caller trusts.
    Plain {
        presented: ClaimedHold,
        /// The index of the entry that granted the lock, plus the token base. A node that hasn't applied this entry
        /// doesn't know the hold yet, so it must not conclude from its own state that the hold has ended.
        ///
        /// 0 means unknown. The server then uses the token, which is the same number except for holders that joined
        /// a shared lock later.
        grant_index: u64,
    },
}

/// Omits the sequencer, which is a bearer credential.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sequencer(_) => f.debug_tuple("Sequencer").finish_non_exhaustive(),
            Self::Plain { presented, grant_index } => f
                .debug_struct("Plain")
                .field("presented", presented)
                .field("grant_index", grant_index)
                .finish(),
        }
    }
}

/// Returns what each item claims. There must be between 1 and `max` items.
pub fn claims(items: &[v1::CheckItem], max: usize) -> Result<Vec<Claim>, BadArgument> {
    if items.is_empty() || items.len() > max {
        let text = format!("a check must have 1 to {max} items, but has {}", items.len());
        return Err(BadArgument::out_of_range(text, max as u64));
    }
    items.iter().map(claim).collect()
}

/// Returns whether an item has the details of a grant in place of a sequencer. An item with neither comes from a resource whose
/// caller sent no sequencer.
pub fn is_unsigned(item: &v1::CheckItem) -> bool {
    item.sequencer.is_empty() && (item.token != 0 || item.session != 0 || item.number != 0)
}

pub fn claim(item: &v1::CheckItem) -> Result<Claim, BadArgument> {
    let mode = common::mode_from(item.mode)?;
    let lock = (!item.lock.is_empty()).then(|| LockName::new(&item.lock)).transpose()?;
    let bytes = item.sequencer.len();
    if bytes > TEXT_BYTES_MAX {
        let text = format!("a sequencer has at most {TEXT_BYTES_MAX} bytes, but this one has {bytes}");
        return Err(BadArgument::out_of_range(text, TEXT_BYTES_MAX as u64));
    }
    if !is_unsigned(item) {
        return Ok(Claim::Sequencer(item.sequencer.clone()));
    }
    let presented = ClaimedHold {
        lock: lock
            .ok_or_else(|| BadArgument::new("the item needs either a sequencer or the details of a grant"))?,
        slot: Slot(item.slot()),
        mode,
        token: common::token_from(item.token)?,
        acquisition: common::acquisition_from(item.session, item.number)?,
    };
    Ok(Claim::Plain { presented, grant_index: item.grant_index })
}

/// Returns the hold that a sequencer describes.
pub fn presented(sequencer: &Sequencer) -> ClaimedHold {
    ClaimedHold {
        lock: sequencer.lock.clone(),
        slot: sequencer.slot,
        mode: sequencer.mode,
        token: sequencer.token,
        acquisition: sequencer.acquisition,
    }
}

/// Converts the lock table's `verdict` about a hold to its message. `applied` is the last log entry that the table had
/// applied.
pub fn result(
    presented: &ClaimedHold,
    verdict: table::CheckResult,
    base: TokenBase,
    applied: LogIndex,
) -> v1::CheckResult {
    use v1::check_result::State;
    let details = v1::CheckResult {
        lock: presented.lock.as_str().to_owned(),
        slot: presented.slot.0,
        mode: common::mode(presented.mode).into(),
        token: presented.token.get(),
        index: base.at(applied),
        ..v1::CheckResult::default()
    };
    match verdict {
        table::CheckResult::Current => v1::CheckResult {
            state: State::Current.into(),
            message: "the holder had the lock during this check, but can lose it at any time".to_owned(),
            ..details
        },
        table::CheckResult::Ended { ended, superseded_by, in_lock_delay } => {
            let state = if superseded_by.is_some() { State::Superseded } else { State::Ended };
            let message = match superseded_by {
                Some(token) => format!("superseded by token {token} ({}); reject the request", ended.words()),
                None if in_lock_delay => {
                    format!("{}, and the slot is in lock-delay; reject the request", ended.words())
                }
                None => format!("{}; reject the request", ended.words()),
            };
            v1::CheckResult {
                state: state.into(),
                ended: common::ended(ended).into(),
                superseded_by: superseded_by.map_or(0, |token| token.get()),
                in_lock_delay,
                message,
                ..details
            }
        }
        table::CheckResult::NeverGranted => v1::CheckResult {
            state: State::NeverGranted.into(),
            message: "the cluster never granted this; reject the request".to_owned(),
            ..details
        },
    }
}

/// Returns the result for an item that is invalid whatever the lock table says, for example a forged sequencer.
pub fn refused(state: v1::check_result::State, message: impl Into<String>) -> v1::CheckResult {
    v1::CheckResult { state: state.into(), message: message.into(), ..v1::CheckResult::default() }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};
    use palisade_core::mode::Mode;
    use palisade_core::reply::EndReason;
    use palisade_core::token::Token;

    use super::*;

    fn unsigned_item() -> v1::CheckItem {
        v1::CheckItem {
            lock: "orders/7".to_owned(),
            token: 34,
            session: 7,
            number: 1,
            grant_index: 34,
            ..v1::CheckItem::default()
        }
    }

    fn sequencer(text: String) -> v1::CheckItem {
        v1::CheckItem { sequencer: text, ..v1::CheckItem::default() }
    }

    fn hold() -> ClaimedHold {
        ClaimedHold {
            lock: LockName::new("orders/7").expect("a valid name"),
            slot: Slot(0),
            mode: Mode::Exclusive,
            token: Token::new(34).expect("a valid token"),
            acquisition: AcquisitionId { session: SessionId(7), number: RequestNumber(1) },
        }
    }

    #[test]
    fn check_without_sequencer_needs_all_details() {
        let checked = claim(&unsigned_item()).expect("the request is valid");
        assert_eq!(checked, Claim::Plain { presented: hold(), grant_index: 34 });
        for bad in [
            v1::CheckItem { lock: String::new(), ..unsigned_item() },
            v1::CheckItem { token: 0, ..unsigned_item() },
            v1::CheckItem { session: 0, ..unsigned_item() },
            v1::CheckItem { mode: 5, ..unsigned_item() },
        ] {
            assert!(claim(&bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn sequencer_has_at_most_4096_bytes() {
        assert!(claim(&sequencer("x".repeat(4_096))).is_ok());
        assert!(claim(&sequencer("x".repeat(4_097))).is_err());
        assert!(claim(&v1::CheckItem { lock: "x".repeat(513), ..sequencer("x".to_owned()) }).is_err());
    }

    #[test]
    fn check_has_1_to_256_items() {
        let request = |count| vec![unsigned_item(); count];
        assert_eq!(claims(&request(256), 256).map(|items| items.len()), Ok(256));
        assert!(claims(&request(0), 256).is_err());
        assert!(claims(&request(257), 256).is_err());
    }

    #[test]
    fn check_result_names_the_token_of_the_newer_holder() {
        let base = TokenBase::default();
        let ended_result = |superseded_by, in_lock_delay| {
            let verdict =
                table::CheckResult::Ended { ended: EndReason::Expired, superseded_by, in_lock_delay };
            result(&hold(), verdict, base, LogIndex(60))
        };
        let superseded = ended_result(Token::new(52), false);
        assert_eq!(superseded.state(), v1::check_result::State::Superseded);
        assert_eq!((superseded.superseded_by, superseded.ended()), (52, v1::EndReason::Expired));
        assert_eq!((superseded.token, superseded.index), (34, 60));
        let delayed = ended_result(None, true);
        assert_eq!((delayed.state(), delayed.in_lock_delay), (v1::check_result::State::Ended, true));
        let current = result(&hold(), table::CheckResult::Current, base, LogIndex(60));
        assert_eq!(
            (current.state(), current.ended()),
            (v1::check_result::State::Current, v1::EndReason::Unspecified)
        );
    }
}
