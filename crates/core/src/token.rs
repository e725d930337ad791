//! Fencing tokens.
//!
//! A *tenure* is one exclusive hold of a slot, or several shared holds that overlap. Its token is the token base plus
//! the index of the log entry that started it (docs/internals/spec.md, section 2). Two tenures of one slot never have the same
//! token, because an entry starts at most one tenure of each slot.
//!
//! The token base is the time at which the cluster was bootstrapped, and each leader moves the index forward to the current time
//! (`table/start_epoch.rs`). So tokens keep rising even if a cluster loses its data or is rolled back to older disks.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de};

use crate::ids::{LogIndex, WallTime};
use crate::limits::{TOKEN_BASE_MAX, TOKEN_MAX};

/// The base is a multiple of 0.1 s.
const BASE_STEP_US: u64 = 100_000;

/// The number that is added to a log index to get a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct TokenBase(u64);

/// Refuses a base that [`TokenBase::new`] refuses. With such a base, different entries would get the same token.
impl<'de> Deserialize<'de> for TokenBase {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let base = u64::deserialize(deserializer)?;
        let too_high = || format!("the token base must be at most {TOKEN_BASE_MAX}, but is {base}");
        Self::new(base).ok_or_else(|| de::Error::custom(too_high()))
    }
}

impl TokenBase {
    /// Returns `None` if the base is above 2^53 - 2^50. Tokens must stay below 2^53, so this leaves room for 2^50 log entries.
    pub fn new(base: u64) -> Option<Self> {
        (base <= TOKEN_BASE_MAX).then_some(Self(base))
    }

    /// Returns the base for a cluster that is bootstrapped at this time: the next full 0.1 s, in microseconds
    /// since 1970.
    ///
    /// Tokens stay below those of a later bootstrap as long as the log grows by less than 1,000,000 entries
    /// per second on average. The base stays below [`TOKEN_BASE_MAX`] until the year 2219.
    pub fn at_bootstrap(time: WallTime) -> Self {
        let next = (time.0 / BASE_STEP_US + 1).saturating_mul(BASE_STEP_US);
        Self(next.min(TOKEN_BASE_MAX))
    }

    pub fn get(self) -> u64 {
        self.0
    }

    /// Returns the base plus a log index. Session IDs and grant indexes, for example, are such sums.
    pub fn at(self, index: LogIndex) -> u64 {
        self.0.saturating_add(index.0)
    }

    /// Returns the token of a tenure that starts at this log index.
    pub fn token(self, index: LogIndex) -> Token {
        Token(self.at(index).min(TOKEN_MAX))
    }
}

/// A fencing token: a number from 1 to 2^53 - 1. Each new tenure of a slot has a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Token(u64);

impl Token {
    /// Returns `None` if the number is 0 or above 2^53 - 1.
    pub fn new(number: u64) -> Option<Self> {
        (1..=TOKEN_MAX).contains(&number).then_some(Self(number))
    }

    pub fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_at_least_1_and_below_2_to_the_53() {
        assert!(Token::new(0).is_none());
        assert_eq!(Token::new(1).map(Token::get), Some(1));
        for edge in [1 << 31, 1 << 32, (1 << 53) - 1] {
            assert_eq!(Token::new(edge).map(Token::get), Some(edge));
        }
        assert!(Token::new(1 << 53).is_none());
        assert!(Token::new(u64::MAX).is_none());
    }

    #[test]
    fn token_is_bootstrap_time_plus_log_index() {
        for (time, token) in [
            (1_800_000_000_000_000, 1_800_000_000_100_034),
            (1_800_000_000_099_999, 1_800_000_000_100_034),
            (1_800_000_000_100_000, 1_800_000_000_200_034),
            (u64::MAX, TOKEN_BASE_MAX + 34),
        ] {
            assert_eq!(TokenBase::at_bootstrap(WallTime(time)).token(LogIndex(34)).get(), token);
        }
        assert!(TokenBase::new(1 << 53).is_none());
    }
}
