//! Compares a hold with what the caller of a check expects of it, such as its lock, slot and mode.

use palisade_core::ids::LockName;
use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_text;
use palisade_core::table::ClaimedHold;

use super::sequencer::{Claim, claim, presented, refused};
use super::{BadArgument, common};
use crate::v1::check_result::State;
use crate::v1::{self, CheckItem};

/// Returns the result for a hold that differs from a field that is set in `item`, or `None` if all match.
pub fn mismatch(item: &CheckItem, hold: &ClaimedHold, grant_index: u64) -> Option<v1::CheckResult> {
    let difference = different_place(item, hold).or_else(|| different_grant(item, hold, grant_index))?;
    let result = refused(State::WrongLock, format!("the sequencer is for {difference}; reject the request"));
    Some(v1::CheckResult { lock: hold.lock.as_str().to_owned(), ..result })
}

fn different_place(item: &CheckItem, hold: &ClaimedHold) -> Option<String> {
    let slot = hold.slot.0;
    let mode = i32::from(common::mode(hold.mode));
    if !item.lock.is_empty() && item.lock != hold.lock.as_str() {
        return Some(format!("{}, not for {}", hold.lock, item.lock));
    }
    if let Some(expected) = item.slot.filter(|expected| *expected != slot) {
        return Some(format!("slot {slot}, not for slot {expected}"));
    }
    if item.capacity != 0 && slot >= item.capacity {
        return Some(format!("slot {slot}, but the capacity is {}", item.capacity));
    }
    (item.mode != 0 && item.mode != mode)
        .then(|| format!("{} mode, not for {} mode", common::mode_word(mode), common::mode_word(item.mode)))
}

fn different_grant(item: &CheckItem, hold: &ClaimedHold, grant_index: u64) -> Option<String> {
    let numbers = [
        ("token", hold.token.get(), item.token),
        ("session", hold.acquisition.session.0, item.session),
        ("request number", hold.acquisition.number.0, item.number),
        ("grant index", grant_index, item.grant_index),
    ];
    let differs = |(_, actual, expected): &(&str, u64, u64)| *expected != 0 && expected != actual;
    let (name, actual, expected) = numbers.into_iter().find(differs)?;
    Some(format!("{name} {actual}, not for {name} {expected}"))
}

/// Applies [`mismatch`] to a node's result for an item. During a rolling upgrade, that node can run 0.5.0, which ignores the
/// capacity and slot 0 in a forwarded item.
pub fn enforce(item: &CheckItem, result: v1::CheckResult) -> v1::CheckResult {
    // Without a token, the leader has already refused the item. Otherwise it has verified the signature.
    if result.token == 0 || is_confirmed_by(item, &result) {
        return result;
    }
    match claimed_hold(item).and_then(|(hold, grant_index)| mismatch(item, &hold, grant_index)) {
        Some(refusal) => v1::CheckResult { key_id: result.key_id, index: result.index, ..refusal },
        None => result,
    }
}

/// Returns whether the result already shows that all fields match, which saves parsing the sequencer.
fn is_confirmed_by(item: &CheckItem, result: &v1::CheckResult) -> bool {
    let CheckItem { lock, slot, mode, token, session, number, grant_index, capacity, .. } = item;
    (lock.is_empty() || *lock == result.lock)
        && slot.is_none_or(|slot| slot == result.slot)
        && (*capacity == 0 || result.slot < *capacity)
        && (*mode == 0 || *mode == result.mode)
        && (*token == 0 || *token == result.token)
        && [*session, *number, *grant_index] == [0; 3]
}

/// Returns the hold of an item and its grant index, without verifying a signature.
fn claimed_hold(item: &CheckItem) -> Option<(ClaimedHold, u64)> {
    match claim(item).ok()? {
        Claim::Plain { presented, grant_index } => Some((presented, grant_index)),
        Claim::Sequencer(text) => {
            let claims = sequencer_text::parse(&text).ok()?.sequencer_claims().ok()?;
            let sequencer = Sequencer::try_from(claims).ok()?;
            Some((presented(&sequencer), sequencer.grant_index))
        }
    }
}

/// Fails for a field that is set, but empty. It probably comes from a missing value, and an item wouldn't compare it.
impl TryFrom<v1::CheckSequencerRequest> for CheckItem {
    type Error = BadArgument;

    fn try_from(request: v1::CheckSequencerRequest) -> Result<Self, BadArgument> {
        let v1::CheckSequencerRequest { sequencer, lock, slot, mode, token, capacity } = request;
        if let Some(lock) = &lock {
            LockName::new(lock)?;
        }
        if token == Some(0) || capacity == Some(0) {
            return Err(BadArgument::new(
                "the token and the capacity must be at least 1; leave a field out to accept any",
            ));
        }
        // With a token, an empty sequencer would turn the item into the details of a grant, which need a right.
        let token = token.filter(|_| !sequencer.is_empty()).unwrap_or(0);
        let lock = lock.unwrap_or_default();
        Ok(Self { sequencer, lock, slot, mode, token, capacity: capacity.unwrap_or(0), ..Self::default() })
    }
}
