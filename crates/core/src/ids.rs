//! Types for names, IDs and numbers. Names are checked when they are created.

use std::fmt;
use std::sync::Arc;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{CLIENT_NAME_BYTES_MAX, LABEL_BYTES_MAX, NAME_BYTES_MAX};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The index of an entry as the lock table counts it, without the token base. It skips numbers whenever an epoch starts.
    LogIndex
}
number! {
    /// The index of an entry as Raft counts it, without gaps. Only `LockTable::apply_entry` turns it into a [`LogIndex`].
    RaftIndex
}
number! {
    /// A session ID: the index of the log entry that opened the session, plus the token base.
    SessionId
}
number! {
    /// The number that a client gives to a request. Unique within a session, and never 0.
    RequestNumber
}
number! {
    /// A node ID. Each node chooses it at random when it starts for the first time.
    NodeId
}
number! {
    /// A Raft term.
    Term
}
number! {
    /// A duration in milliseconds.
    Millis
}
number! {
    /// Wall clock time in microseconds since 1970.
    ///
    /// Leases and lock-delays don't depend on it. It is shown to people, and determines the first tokens of each epoch. After
    /// a restart or a restore, it also determines how long a principal's previous credential stays valid.
    WallTime
}

/// The ID of an acquire request and everything that it waits for or holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AcquisitionId {
    pub session: SessionId,
    /// The number of the acquire request.
    pub number: RequestNumber,
}

impl fmt::Display for AcquisitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.session, self.number)
    }
}

/// One of the permits of a semaphore, numbered from 0. Locks with a capacity of 1 have only slot 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Slot(pub u32);

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The reason why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{what} is empty")]
    Empty { what: &'static str },
    #[error("{what} must have at most {max} bytes, but has {bytes}")]
    TooLong { what: &'static str, bytes: usize, max: usize },
    /// A character of the Unicode category Cc, or one for which [`is_invisible`] is true.
    #[error("{what} must not contain invisible or control characters, but contains U+{code:04X}")]
    Control { what: &'static str, code: u32 },
}

fn check_name(what: &'static str, text: &str, max: usize) -> Result<(), NameError> {
    if text.len() > max {
        return Err(NameError::TooLong { what, bytes: text.len(), max });
    }
    // A faster check for the most common case. Reading a log entry checks several names.
    if text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Ok(());
    }
    match text.chars().find(|c| c.is_control() || is_invisible(*c)) {
        Some(c) => Err(NameError::Control { what, code: u32::from(c) }),
        None => Ok(()),
    }
}

/// Returns whether a character is invisible or changes the direction of text. Such characters let two names look alike.
///
/// These are the categories Cf, Zl and Zp, and the default-ignorable code points, of Unicode 16. The list must not
/// grow with later versions of Unicode, because stored names are checked again when they are read.
pub fn is_invisible(character: char) -> bool {
    matches!(
        u32::from(character),
        0xAD | 0x34F | 0x600..=0x605 | 0x61C | 0x6DD | 0x70F | 0x890..=0x891 | 0x8E2 | 0x115F..=0x1160
            | 0x17B4..=0x17B5 | 0x180B..=0x180F | 0x200B..=0x200F | 0x2028..=0x202E | 0x2060..=0x206F | 0x3164
            | 0xFE00..=0xFE0F | 0xFEFF | 0xFFA0 | 0xFFF0..=0xFFFB | 0x110BD | 0x110CD | 0x13430..=0x1343F
            | 0x1BCA0..=0x1BCA3 | 0x1D173..=0x1D17A | 0xE0000..=0xE0FFF
    )
}

/// Deserializes a name without a temporary `String`. A snapshot can contain millions of names.
struct NameVisitor<T>(fn(&str) -> Result<T, NameError>);

impl<T> Visitor<'_> for NameVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

macro_rules! text {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr, empty: $empty:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Checks the length and the characters (docs/internals/spec.md, section 12).
            pub fn new(text: &str) -> Result<Self, NameError> {
                if text.is_empty() && !$empty {
                    return Err(NameError::Empty { what: $what });
                }
                check_name($what, text, $max)?;
                Ok(Self(text.into()))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(NameVisitor(Self::new))
            }
        }
    };
}

text! {
    /// The name of a lock: 1 to 512 bytes of UTF-8 without invisible or control characters, compared byte for byte.
    LockName, "the lock name", NAME_BYTES_MAX, empty: false
}
text! {
    /// A prefix of lock names, compared byte for byte. If empty, it matches all locks.
    LockPrefix, "the prefix", NAME_BYTES_MAX, empty: true
}
text! {
    /// The name of a client, shown to people. Can be empty.
    ClientName, "the client name", CLIENT_NAME_BYTES_MAX, empty: true
}
text! {
    /// The name of a task in a client, for deadlock detection.
    TaskName, "the task name", LABEL_BYTES_MAX, empty: false
}
text! {
    /// A resource that checks tokens. Holders list such resources in `fenced_by`.
    ResourceName, "the resource name", LABEL_BYTES_MAX, empty: false
}
text! {
    /// The authenticated identity of a caller.
    Principal, "the principal", LABEL_BYTES_MAX, empty: false
}
text! {
    /// The name of a cluster. It must be the same in the configuration of all nodes.
    ClusterName, "the cluster name", LABEL_BYTES_MAX, empty: false
}
text! {
    /// The name of a node, unique in its cluster.
    NodeName, "the node name", LABEL_BYTES_MAX, empty: false
}
text! {
    /// The ID of a key that signs sequencers or issues access tokens.
    KeyId, "the key ID", LABEL_BYTES_MAX, empty: false
}

impl Principal {
    /// The built-in admin. Its access token is derived from the cluster key alone, so it isn't stored in the lock
    /// table.
    pub const ROOT: &str = "root";
    /// Every caller of a node that runs with `--insecure`.
    pub const ANONYMOUS: &str = "anonymous";

    pub fn root() -> Self {
        Self(Self::ROOT.into())
    }

    pub fn anonymous() -> Self {
        Self(Self::ANONYMOUS.into())
    }

    pub fn is_built_in(&self) -> bool {
        matches!(self.as_str(), Self::ROOT | Self::ANONYMOUS)
    }
}

impl ClientName {
    pub fn unnamed() -> Self {
        Self("".into())
    }
}

macro_rules! id16 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", u128::from_be_bytes(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let mut bytes = [0; 16];
                match base16ct::mixed::decode(text, &mut bytes).map(<[u8]>::len) {
                    Ok(16) => Ok(Self(bytes)),
                    Ok(_) | Err(_) => Err("the ID must have 32 hexadecimal digits"),
                }
            }
        }
    };
}

id16! {
    /// The ID of a cluster. It comes from the cluster key, so a restore doesn't change it. Without a key, each
    /// bootstrap chooses a random one.
    ClusterId
}
id16! {
    /// Changes whenever the cluster is bootstrapped. Log positions of different incarnations
    /// can't be compared.
    Incarnation
}

/// A hash of the random key that a client chose for a session. The key itself is never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyHash(pub [u8; 32]);

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyHash(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_invisible_characters_are_refused() {
        for name in ["a\u{200B}", "\u{202E}a", "a\u{2028}", "a\u{FE0F}", "\u{3164}", "a\u{E0041}"] {
            assert!(matches!(LockName::new(name), Err(NameError::Control { .. })), "{name:?}");
        }
        assert!(LockName::new("Aufträge/注文/طلب").is_ok());
    }

    #[test]
    fn names_are_1_to_512_bytes_without_control_characters() {
        assert!(LockName::new("orders/shard-7").is_ok());
        assert!(LockName::new(&"é".repeat(256)).is_ok());
        assert_eq!(LockName::new(""), Err(NameError::Empty { what: "the lock name" }));
        assert!(matches!(LockName::new(&"x".repeat(513)), Err(NameError::TooLong { bytes: 513, .. })));
        for bad in ["a\nb", "a\u{1b}[0m", "\u{7f}", "\u{85}"] {
            assert!(matches!(LockName::new(bad), Err(NameError::Control { .. })), "{bad:?}");
        }
    }

    #[test]
    fn id_can_be_parsed_from_its_text() {
        let id = ClusterId([0xa5; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("zz".parse::<ClusterId>().is_err());
        assert!("é".repeat(16).parse::<ClusterId>().is_err());
    }
}
