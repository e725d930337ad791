//! The rule by which a resource accepts or rejects a token (Kleppmann 2016): a token must be at least as high as every token that
//! was accepted before. If the token floor is known, the token must also be at least as high as the floor.
//!
//! Read `admit` first, which is the rule itself. A `Step` describes one operation on a high-water mark, and a store executes it.
//!
//! The rule protects data only if the store applies it in one atomic step with the write: see
//! [`FenceStore`](crate::adapters::FenceStore).

use palisade_core::ids::{ClusterId, LockName, Slot};
use palisade_core::token::Token;

use crate::error::FenceError;

/// The key under which a high-water mark is stored: each slot of each lock has its own mark.
///
/// A cluster that was restored from a backup keeps its ID and issues higher tokens, so the existing marks stay valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkKey {
    /// The cluster. Two clusters may have a lock of the same name.
    pub cluster: ClusterId,
    /// The lock.
    pub lock: LockName,
    /// The slot.
    pub slot: Slot,
}

/// The highest token that a resource has accepted for one [`MarkKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HighWaterMark(pub Token);

/// Returns the new high-water mark if `token` is at or above both the current mark and the floor. Otherwise returns the
/// lowest token that is still accepted.
///
/// `mark` is `None` if no token was accepted yet. `floor` is `None` if the cluster's floor is unknown.
pub fn admit(
    mark: Option<HighWaterMark>,
    floor: Option<Token>,
    token: Token,
) -> Result<HighWaterMark, Token> {
    match mark.map(|HighWaterMark(mark)| mark).max(floor) {
        Some(lowest) if token < lowest => Err(lowest),
        Some(_) | None => Ok(HighWaterMark(token)),
    }
}

/// What a holder asks of a resource. The rule for tokens is the same for both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Act {
    /// Raises the high-water mark before the holder reads, so that no earlier holder can change what was read.
    Claim,
    /// Raises the high-water mark, and changes the data.
    Write,
}

/// The change that a step makes to a high-water mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Raises it to `token`, or rejects the token.
    #[non_exhaustive]
    Admit {
        /// The act of the holder: a claim or a write.
        act: Act,
        /// The holder's token.
        token: Token,
        /// The cluster's token floor, if it is known.
        floor: Option<Token>,
        /// Whether the previous holder has released the lock. A store that ends the transactions of earlier holders should then
        /// give them more time.
        is_after_release: bool,
    },
    /// Leaves it as it is.
    Read,
    /// Replaces it with any value, to repair a wrong mark. `None` removes it.
    Reset(Option<HighWaterMark>),
}

/// One operation on a high-water mark. A [`FenceStore`](crate::adapters::FenceStore) executes it atomically, together with the
/// write to the data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// The high-water mark that the step checks.
    pub key: MarkKey,
    /// The change to the high-water mark.
    pub change: Change,
}

impl Step {
    /// Returns the high-water mark after this step, given the current one. `None` means that there is none.
    ///
    /// # Errors
    ///
    /// [`FenceError::Stale`] if the token is too low. Then the store must not change anything.
    pub fn next(&self, mark: Option<HighWaterMark>) -> Result<Option<HighWaterMark>, FenceError> {
        match self.change {
            Change::Admit { token, floor, .. } => {
                admit(mark, floor, token).map(Some).map_err(|lowest| self.stale(token, lowest))
            }
            Change::Read => Ok(mark),
            Change::Reset(mark) => Ok(mark),
        }
    }

    /// Returns the error for a token below `lowest`. It is for adapters that don't call `next`, because the database compares the
    /// tokens, for example in an SQL function.
    pub fn stale(&self, presented: Token, lowest: Token) -> FenceError {
        let MarkKey { lock, slot, .. } = &self.key;
        FenceError::Stale { lock: lock.clone(), slot: *slot, presented, lowest_accepted: lowest }
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::limits::TOKEN_MAX;

    use super::*;

    const EDGES: [u64; 8] = [1, 2, 33, 34, 35, 1 << 32, TOKEN_MAX - 1, TOKEN_MAX];

    fn optional_edge_tokens() -> impl Iterator<Item = Option<Token>> {
        std::iter::once(None).chain(EDGES.into_iter().map(Token::new))
    }

    /// Calls `test` with every combination of high-water mark, floor and token.
    fn for_each_combination(mut test: impl FnMut(Option<Token>, Option<Token>, Token)) {
        for mark in optional_edge_tokens() {
            for floor in optional_edge_tokens() {
                optional_edge_tokens().flatten().for_each(|token| test(mark, floor, token));
            }
        }
    }

    #[test]
    fn token_is_accepted_only_at_or_above_mark_and_floor() {
        for_each_combination(|mark, floor, token| {
            let is_high_enough = [mark, floor].into_iter().flatten().all(|known| token >= known);
            let admitted = admit(mark.map(HighWaterMark), floor, token).is_ok();
            assert_eq!(admitted, is_high_enough, "mark {mark:?}, floor {floor:?}, token {token}");
        });
    }

    #[test]
    fn accepted_token_becomes_the_mark_which_never_decreases() {
        for_each_combination(|mark, floor, token| match admit(mark.map(HighWaterMark), floor, token) {
            Ok(next) => {
                assert_eq!(next, HighWaterMark(token));
                assert!(Some(next.0) >= mark.max(floor));
                assert_eq!(
                    admit(Some(next), floor, token),
                    Ok(next),
                    "the same token must be accepted again"
                );
            }
            Err(lowest) => assert_eq!(Some(lowest), mark.max(floor)),
        });
    }
}
