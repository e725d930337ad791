//! Applies the command `SetDelayRule`, and applies the rules to acquire requests.
//!
//! A *lock-delay rule* belongs to a prefix of lock names. It sets the shortest and longest lock-delay that a client may
//! choose. It can also list the resources that must confirm a token floor to end the delay early.

use super::{Change, LockTable};
use crate::command::{AcquirePart, ItemName, LockDelay, SetDelayRule};
use crate::ids::{LockName, LockPrefix};
use crate::limits::{LOCK_DELAY_MAX, RESOURCES_MAX};
use crate::lock::DelayRule;
use crate::reply::{BadArgument, LimitName, Refusal, Reply};

impl LockTable {
    /// Sets the allowed lock-delays for all locks with a prefix, and the resources that check their tokens
    /// (docs/internals/spec.md, section 5).
    ///
    /// A command without a rule removes the rule of the prefix. Existing waiters and holders aren't affected. `changed`
    /// becomes the version of the rule, so that a restore can tell whether a backup has a newer one (`backup.rs`).
    pub(super) fn set_delay_rule(&mut self, set: &SetDelayRule, changed: Change) -> Reply {
        let Some(rule) = &set.rule else {
            self.delay_rules.remove(&set.prefix);
            self.record_change(ItemName::DelayRule(set.prefix.clone()), changed);
            return Reply::Done;
        };
        if rule.least > rule.most || rule.most > LOCK_DELAY_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::DelayRule));
        }
        if rule.fenced_by.len() > RESOURCES_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Resources));
        }
        let max = self.header.limits.delay_rules_max;
        if self.delay_rules.len() >= max as usize && !self.delay_rules.contains_key(&set.prefix) {
            return Reply::Refused(Refusal::LimitReached { limit: LimitName::DelayRules, max: max.into() });
        }
        self.delay_rules.insert(set.prefix.clone(), rule.clone());
        self.record_change(ItemName::DelayRule(set.prefix.clone()), changed);
        Reply::Done
    }

    /// Returns the rule for a lock, which is the one with the longest matching prefix.
    pub(super) fn delay_rule_of(&self, lock: &LockName) -> Option<(&LockPrefix, &DelayRule)> {
        if self.delay_rules.is_empty() {
            return None;
        }
        let mut candidate = lock.as_str();
        loop {
            let last = LockPrefix::new(candidate).ok()?;
            let (prefix, rule) = self.delay_rules.range(..=last).next_back()?;
            if candidate.starts_with(prefix.as_str()) {
                return Some((prefix, rule));
            }
            // `prefix` is the last rule that sorts at or before `candidate`, but it doesn't match. No matching prefix
            // is longer than the common part of the two, because it would sort between them. So search again with the
            // common part. Example: with rules for `a` and `a/b`, the search for `a/c` finds `a/b`, continues with
            // `a/`, and finds `a`.
            candidate = common_prefix(candidate, prefix.as_str());
        }
    }

    /// Refuses an explicitly requested lock-delay that is outside the range of the lock's rule. Unlike a default, it
    /// isn't moved into the range, because the client chose it on purpose.
    pub(super) fn check_lock_delays(&self, parts: &[AcquirePart]) -> Result<(), Refusal> {
        for part in parts {
            let (LockDelay::Explicit(delay), Some((prefix, rule))) =
                (part.delay, self.delay_rule_of(&part.lock))
            else {
                continue;
            };
            if !(rule.least..=rule.most).contains(&delay) {
                let (least, most) = (rule.least, rule.most);
                return Err(Refusal::LockDelayOutOfRange { prefix: prefix.clone(), least, most });
            }
        }
        Ok(())
    }

    /// Fills in the defaults of an acquire request, so that later rules don't change it.
    ///
    /// A default lock-delay is moved into the allowed range. A client that names no resources gets those of
    /// the rule.
    pub(super) fn with_defaults(&self, parts: &[AcquirePart]) -> Vec<AcquirePart> {
        let mut parts = parts.to_vec();
        for part in &mut parts {
            if let Some(known) = self.stored_name(&part.lock) {
                part.lock = known.clone();
            }
            let Some((_, rule)) = self.delay_rule_of(&part.lock) else { continue };
            if let LockDelay::Default(delay) = &mut part.delay {
                *delay = (*delay).clamp(rule.least, rule.most);
            }
            if part.fenced_by.is_empty() {
                part.fenced_by.clone_from(&rule.fenced_by);
            }
        }
        parts
    }

    /// Returns the stored name of a lock, if there is one.
    ///
    /// Everything that is stored about a lock shares this string. Separate copies would make up most of the
    /// memory that an idle lock uses.
    fn stored_name(&self, lock: &LockName) -> Option<&LockName> {
        self.slot_memories.name(lock).or_else(|| self.locks.key(lock))
    }
}

/// Returns the common prefix of two strings, in whole characters.
fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let same = a.char_indices().zip(b.chars()).find(|((_, one), other)| one != other);
    let end = same.map_or(a.len().min(b.len()), |((at, _), _)| at);
    &a[..end]
}
