//! Statistics about tokens that a resource rejected or accepted (docs/internals/spec.md, section 8).
//!
//! The fence at a resource collects them in `Rejections`, and a client reports them to the cluster. They are only used
//! for metrics and messages. `reports.rs` describes how the cluster stores them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, ClientName, LockName, Slot, WallTime};
use crate::limits::{REPORTED_HOLDERS_MAX, TOKEN_MAX};
use crate::token::Token;

/// A holder whose token was rejected because it is outdated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StaleHolder {
    pub lock: LockName,
    pub slot: Slot,
    /// The outdated token.
    pub presented: Token,
    /// The name of the client, if it is known.
    pub client: Option<ClientName>,
    /// The acquisition, or `None` if the holder sent a token without a sequencer.
    pub acquisition: Option<AcquisitionId>,
}

/// The reason why a token is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RejectedBy {
    /// The resource has accepted a higher token before.
    HighWaterMark,
    /// The cluster has reported a higher token floor. There may be no newer holder yet.
    Floor,
}

/// How often a stale holder was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    pub count: u64,
    /// The lowest token that the resource would have accepted at the time of the last rejection.
    pub lowest_accepted: Token,
    /// Whether `lowest_accepted` was the high-water mark or the token floor.
    pub above: RejectedBy,
}

/// A holder whose writes were accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    pub lock: LockName,
    pub slot: Slot,
    pub token: Token,
    /// The name of the client, if it is known.
    pub client: Option<ClientName>,
}

/// A number of writes, with the times of the first and the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    pub count: u64,
    pub first_at: WallTime,
    pub last_at: WallTime,
}

impl Writes {
    pub fn one(at: WallTime) -> Self {
        Self { count: 1, first_at: at, last_at: at }
    }

    /// Returns the sum. Its count is capped at 2^53 - 1 (`TOKEN_MAX`), so that a JSON number can store it exactly.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_add(other.count).min(TOKEN_MAX),
            first_at: self.first_at.min(other.first_at),
            last_at: self.last_at.max(other.last_at),
        }
    }
}

/// Reasons for rejections other than an outdated token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The holder's local lease had ended, or its lock was lost.
    NotHolding,
    /// The request had no sequencer.
    NoSequencer,
    Malformed,
    /// The signature is invalid.
    Forged,
    /// The signing key is unknown.
    UnknownKey,
    /// The text was signed for another purpose: for example, it is a signed token floor instead of a sequencer.
    WrongPurpose,
    WrongCluster,
    /// The lock doesn't protect this resource.
    WrongLock,
    WrongSlot,
    /// The holder has the lock in shared mode, which doesn't allow writes.
    WrongMode,
    /// The resource couldn't decide, for example because its storage failed.
    Undecided,
}

impl Reason {
    pub const ALL: [Self; 11] = [
        Self::NotHolding,
        Self::NoSequencer,
        Self::Malformed,
        Self::Forged,
        Self::UnknownKey,
        Self::WrongPurpose,
        Self::WrongCluster,
        Self::WrongLock,
        Self::WrongSlot,
        Self::WrongMode,
        Self::Undecided,
    ];

    /// Returns the name used in metrics and documents.
    pub fn word(self) -> &'static str {
        match self {
            Self::NotHolding => "not_holding",
            Self::NoSequencer => "no_sequencer",
            Self::Malformed => "malformed",
            Self::Forged => "forged",
            Self::UnknownKey => "unknown_key",
            Self::WrongPurpose => "wrong_purpose",
            Self::WrongCluster => "wrong_cluster",
            Self::WrongLock => "wrong_lock",
            Self::WrongSlot => "wrong_slot",
            Self::WrongMode => "wrong_mode",
            Self::Undecided => "undecided",
        }
    }

    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.word() == word)
    }
}

/// Rejections by one resource since its last report. At most [`REPORTED_HOLDERS_MAX`] stale holders are
/// listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections {
    pub stale: BTreeMap<StaleHolder, Refused>,
    /// The number of rejections of those stale holders that didn't fit into `stale`.
    pub unnamed: u64,
    /// Rejections for other reasons.
    pub others: BTreeMap<Reason, u64>,
    /// The writes that the resource accepted in the same time. The same limit applies, and the writes of further
    /// holders aren't counted.
    pub accepted: BTreeMap<Writer, Writes>,
}

impl Rejections {
    /// Returns whether nothing was rejected.
    pub fn is_empty(&self) -> bool {
        self.stale.is_empty() && self.unnamed == 0 && self.others.is_empty()
    }

    /// Adds rejections of a stale holder.
    pub fn add_stale(&mut self, holder: StaleHolder, refused: Refused) {
        if let Some(known) = self.stale.get_mut(&holder) {
            *known = Refused { count: known.count.saturating_add(refused.count), ..refused };
        } else if self.stale.len() < REPORTED_HOLDERS_MAX {
            self.stale.insert(holder, refused);
        } else {
            self.unnamed = self.unnamed.saturating_add(refused.count);
        }
    }

    /// Adds accepted writes of a holder.
    pub fn add_accepted(&mut self, writer: Writer, writes: Writes) {
        if let Some(known) = self.accepted.get_mut(&writer) {
            *known = known.plus(writes);
        } else if self.accepted.len() < REPORTED_HOLDERS_MAX {
            self.accepted.insert(writer, writes);
        }
    }

    /// Adds rejections for another reason.
    pub fn add_other(&mut self, reason: Reason, count: u64) {
        let known = self.others.entry(reason).or_default();
        *known = known.saturating_add(count);
    }

    /// Adds the statistics of a later report.
    pub fn add(&mut self, later: Self) {
        for (holder, refused) in later.stale {
            self.add_stale(holder, refused);
        }
        self.unnamed = self.unnamed.saturating_add(later.unnamed);
        for (writer, writes) in later.accepted {
            self.add_accepted(writer, writes);
        }
        for (reason, count) in later.others {
            self.add_other(reason, count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: u64) -> Token {
        Token::new(number).unwrap()
    }

    fn holder(presented: u64) -> StaleHolder {
        StaleHolder {
            lock: LockName::new("orders/7").unwrap(),
            slot: Slot(0),
            presented: token(presented),
            client: ClientName::new("billing-3").ok(),
            acquisition: None,
        }
    }

    fn refused(count: u64, lowest_accepted: u64) -> Refused {
        Refused { count, lowest_accepted: token(lowest_accepted), above: RejectedBy::HighWaterMark }
    }

    #[test]
    fn rejections_of_one_holder_are_added_up() {
        let mut rejections = Rejections::default();
        assert!(rejections.is_empty());
        rejections.add_stale(holder(34), refused(1, 41));
        rejections.add_stale(holder(34), Refused { above: RejectedBy::Floor, ..refused(2, 52) });
        rejections.add_stale(holder(36), refused(1, 41));
        rejections.add_other(Reason::Forged, 3);
        let mut all = Rejections::default();
        all.add(rejections.clone());
        all.add(rejections);
        assert_eq!(
            all.stale[&holder(34)],
            Refused { count: 6, lowest_accepted: token(52), above: RejectedBy::Floor }
        );
        assert_eq!((all.stale[&holder(36)].count, all.others[&Reason::Forged], all.unnamed), (2, 6, 0));
    }

    #[test]
    fn holders_beyond_the_limit_are_counted_without_name() {
        let mut rejections = Rejections::default();
        let holders = u64::try_from(REPORTED_HOLDERS_MAX).unwrap() + 5;
        for presented in 1..=holders {
            rejections.add_stale(holder(presented), refused(1, holders + 1));
        }
        rejections.add_stale(holder(1), refused(1, holders + 1));
        assert_eq!((rejections.stale.len(), rejections.unnamed), (REPORTED_HOLDERS_MAX, 5));
        assert_eq!(rejections.stale[&holder(1)].count, 2);
        rejections.add_stale(holder(1), refused(u64::MAX, holders + 1));
        assert_eq!(rejections.stale[&holder(1)].count, u64::MAX);
    }

    #[test]
    fn each_reason_has_its_own_name() {
        for reason in Reason::ALL {
            assert_eq!(Reason::parse(reason.word()), Some(reason));
        }
        assert_eq!(Reason::parse("stale"), None);
    }
}
