//! Rights: what a principal may do with which locks (docs/secure/access.md).
//!
//! A [`Right`] is a verb and a pattern, such as `acquire orders/*`. Rights only allow, so their order doesn't matter.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{LockName, LockPrefix, NameError};

/// What a right allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verb {
    /// See holders, queues, history and events.
    Observe,
    /// Acquire locks, and report their rejected writes. Includes `Observe`.
    Acquire,
    /// Read and confirm token floors, and report rejections. `Acquire` must not include this: a confirmation ends a
    /// lock-delay early, so a waiter could use it to skip the delay.
    Fence,
    /// Take locks away from their holders, and set capacities.
    Break,
    /// Everything.
    Admin,
}

/// The locks that a right applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Pattern {
    All,
    /// Invariant: the prefix ends with `/`.
    Prefix(LockPrefix),
    Lock(LockName),
}

/// A verb and a pattern. Create one with [`str::parse`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Right {
    verb: Verb,
    pattern: Pattern,
}

/// All rights of a principal. Cloning them is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights(Arc<BTreeSet<Right>>);

/// The reason why a text isn't a right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RightError {
    #[error("the verb must be observe, acquire, fence, break or admin")]
    UnknownVerb,
    #[error("`{0}` needs a pattern in the same argument, for example '{0} orders/*'")]
    MissingPattern(Verb),
    #[error("`admin` applies to the whole cluster and cannot have a pattern")]
    AdminPattern,
    #[error(
        "`*` must stand alone or after the last `/`, because a pattern like `orders*` would also match \
         `orders-archive/1`; use a whole name, `prefix/*` or `*`"
    )]
    Star,
    #[error(transparent)]
    Name(#[from] NameError),
}

impl Verb {
    pub const ALL: [Self; 5] = [Self::Observe, Self::Acquire, Self::Fence, Self::Break, Self::Admin];

    pub fn word(self) -> &'static str {
        match self {
            Self::Observe => "observe",
            Self::Acquire => "acquire",
            Self::Fence => "fence",
            Self::Break => "break",
            Self::Admin => "admin",
        }
    }

    fn includes(self, other: Self) -> bool {
        self == other || self == Self::Admin || (self, other) == (Self::Acquire, Self::Observe)
    }
}

impl Right {
    pub const ADMIN: Self = Self { verb: Verb::Admin, pattern: Pattern::All };
}

impl Rights {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Right> {
        self.0.iter()
    }

    fn with_verb(&self, verb: Verb) -> impl Iterator<Item = &Right> {
        self.iter().filter(move |right| right.verb.includes(verb))
    }

    pub fn is_admin(&self) -> bool {
        self.0.contains(&Right::ADMIN)
    }

    /// Returns a right that allows the verb for a lock.
    pub fn for_lock(&self, verb: Verb, lock: &str) -> Option<&Right> {
        self.with_verb(verb).find(|right| match &right.pattern {
            Pattern::All => true,
            Pattern::Prefix(allowed) => lock.starts_with(allowed.as_str()),
            Pattern::Lock(allowed) => lock == allowed.as_str(),
        })
    }

    /// Returns a right that allows the verb for every lock name that starts with `prefix`.
    pub fn for_all(&self, verb: Verb, prefix: &str) -> Option<&Right> {
        self.with_verb(verb).find(|right| match &right.pattern {
            Pattern::All => true,
            Pattern::Prefix(allowed) => prefix.starts_with(allowed.as_str()),
            Pattern::Lock(_) => false,
        })
    }

    /// Returns a right that allows the verb for at least one lock name that starts with `prefix`.
    pub fn for_any(&self, verb: Verb, prefix: &str) -> Option<&Right> {
        self.with_verb(verb).find(|right| match &right.pattern {
            Pattern::All => true,
            Pattern::Prefix(allowed) => {
                prefix.starts_with(allowed.as_str()) || allowed.as_str().starts_with(prefix)
            }
            Pattern::Lock(allowed) => allowed.as_str().starts_with(prefix),
        })
    }

    pub fn may_observe(&self, lock: &str) -> bool {
        self.for_lock(Verb::Observe, lock).is_some()
    }
}

impl FromIterator<Right> for Rights {
    fn from_iter<I: IntoIterator<Item = Right>>(rights: I) -> Self {
        Self(Arc::new(rights.into_iter().collect()))
    }
}

impl FromStr for Verb {
    type Err = RightError;

    fn from_str(word: &str) -> Result<Self, RightError> {
        Self::ALL.into_iter().find(|verb| verb.word() == word).ok_or(RightError::UnknownVerb)
    }
}

impl FromStr for Right {
    type Err = RightError;

    fn from_str(text: &str) -> Result<Self, RightError> {
        let (verb, pattern) = text.split_once(' ').unwrap_or((text, ""));
        let verb = verb.parse()?;
        let pattern = match (verb, pattern.strip_suffix('*')) {
            (Verb::Admin, _) if pattern.is_empty() => Pattern::All,
            (Verb::Admin, _) => return Err(RightError::AdminPattern),
            _ if pattern.is_empty() => return Err(RightError::MissingPattern(verb)),
            (_, Some("")) => Pattern::All,
            (_, Some(prefix)) if prefix.ends_with('/') && !prefix.contains('*') => {
                Pattern::Prefix(LockPrefix::new(prefix)?)
            }
            _ if pattern.contains('*') => return Err(RightError::Star),
            _ => Pattern::Lock(LockName::new(pattern)?),
        };
        Ok(Self { verb, pattern })
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = self.verb;
        match &self.pattern {
            Pattern::All if verb == Verb::Admin => write!(f, "{verb}"),
            Pattern::All => write!(f, "{verb} *"),
            Pattern::Prefix(prefix) => write!(f, "{verb} {prefix}*"),
            Pattern::Lock(lock) => write!(f, "{verb} {lock}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(text: &str) -> Rights {
        Rights::from_iter([text.parse().unwrap()])
    }

    #[test]
    fn rights_are_printed_as_they_are_parsed() {
        for text in ["admin", "observe *", "acquire orders/*", "fence a b", "break a/b/*"] {
            assert_eq!(text.parse::<Right>().unwrap().to_string(), text);
        }
        for text in ["acquire orders*", "acquire */a", "acquire a/*/*", "acquire **"] {
            assert_eq!(text.parse::<Right>(), Err(RightError::Star));
        }
        for text in ["", "acquire", "admin a/*", "lock a", "observe a\n"] {
            assert!(text.parse::<Right>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_verb_without_a_pattern_is_named_in_the_error() {
        assert_eq!("acquire".parse::<Right>(), Err(RightError::MissingPattern(Verb::Acquire)));
    }

    #[test]
    fn only_the_admin_right_makes_an_admin() {
        assert_eq!(["admin", "break *"].map(|right| rights(right).is_admin()), [true, false]);
    }

    #[test]
    fn patterns_match_whole_names_or_whole_prefixes() {
        let locks = ["orders/7", "orders/a/b", "orders", "ordersx/7"];
        let matches = |right| locks.map(|lock| rights(right).may_observe(lock));
        assert_eq!(matches("observe orders/*"), [true, true, false, false]);
        assert_eq!(matches("observe orders"), [false, false, true, false]);
        let (orders, prefixes) = (rights("fence orders/*"), ["", "orders", "orders/", "orders/a", "b"]);
        assert_eq!(
            prefixes.map(|prefix| orders.for_all(Verb::Fence, prefix).is_some()),
            [false, false, true, true, false]
        );
        assert_eq!(
            prefixes.map(|prefix| orders.for_any(Verb::Fence, prefix).is_some()),
            [true, true, true, true, false]
        );
    }

    #[test]
    fn only_acquire_and_admin_include_other_verbs() {
        let verbs = [Verb::Observe, Verb::Acquire, Verb::Fence, Verb::Break, Verb::Admin];
        let allowed = |right| verbs.map(|verb| rights(right).for_lock(verb, "l").is_some());
        assert_eq!(allowed("observe *"), [true, false, false, false, false]);
        assert_eq!(allowed("acquire *"), [true, true, false, false, false]);
        assert_eq!(allowed("fence *"), [false, false, true, false, false]);
        assert_eq!(allowed("break *"), [false, false, false, true, false]);
        assert_eq!(allowed("admin"), [true; 5]);
    }
}
