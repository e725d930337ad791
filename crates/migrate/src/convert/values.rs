//! Converts numbers, names and other small values.

use super::MIGRATED_TOKEN_BASE;
use anyhow::{Context, Result};
use earlier as old;
use palisade_core::ids::{self, NameError, is_invisible};
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::reply::EndReason;
use palisade_core::token::Token;

/// An old type that has a successor.
pub(super) trait Convert {
    type New;
    fn convert(&self) -> Result<Self::New>;
}

/// Implements [`Convert`] for each `Old => New: |value| expression;`.
macro_rules! convert {
    ($($old:ty => $new:ty: |$value:ident| $body:expr;)+) => {$(
        impl $crate::convert::values::Convert for $old {
            type New = $new;
            fn convert(&self) -> anyhow::Result<$new> {
                let $value = self;
                Ok($body)
            }
        }
    )+};
}
pub(super) use convert;

convert! {
    // Clients see an index plus the token base, and that sum must stay the same. 0 means "none", and no command had index 1.
    old::ids::LogIndex => ids::LogIndex: |index| ids::LogIndex(index.0.saturating_sub(MIGRATED_TOKEN_BASE));
    old::ids::SessionId => ids::SessionId: |id| ids::SessionId(id.0);
    old::ids::RequestNumber => ids::RequestNumber: |number| ids::RequestNumber(number.0);
    old::ids::Millis => ids::Millis: |time| ids::Millis(time.0);
    old::ids::WallTime => ids::WallTime: |time| ids::WallTime(time.0);
    old::ids::Slot => ids::Slot: |slot| ids::Slot(slot.0);
    old::ids::AcquisitionId => ids::AcquisitionId: |id| {
        ids::AcquisitionId { session: id.session.convert()?, number: id.number.convert()? }
    };
    old::ids::LockName => ids::LockName: |name| visible(name.as_str(), ids::LockName::new)?;
    old::ids::LockPrefix => ids::LockPrefix: |name| visible(name.as_str(), ids::LockPrefix::new)?;
    old::ids::ClientName => ids::ClientName: |name| visible(name.as_str(), ids::ClientName::new)?;
    old::ids::OwnerLabel => ids::TaskName: |name| visible(name.as_str(), ids::TaskName::new)?;
    old::ids::GuardName => ids::ResourceName: |name| visible(name.as_str(), ids::ResourceName::new)?;
    old::ids::ClusterName => ids::ClusterName: |name| visible(name.as_str(), ids::ClusterName::new)?;
    old::ids::NodeName => ids::NodeName: |name| visible(name.as_str(), ids::NodeName::new)?;
    old::token::Token => Token: |token| Token::new(token.get()).context("a token is out of range")?;
    old::payload::Payload => Payload: |payload| Payload::new(payload.as_bytes())?;
    old::mode::Mode => Mode: |mode| match mode {
        old::mode::Mode::Exclusive => Mode::Exclusive,
        old::mode::Mode::Shared => Mode::Shared,
    };
    old::reply::Ended => EndReason: |ended| {
        use old::reply::Ended;
        match ended {
            Ended::Released | Ended::HandedOver => EndReason::Released,
            Ended::Cancelled => EndReason::Cancelled,
            Ended::Closed | Ended::TakenOver => EndReason::Closed,
            Ended::Expired => EndReason::Expired,
            Ended::ByOperator => EndReason::ByAdmin,
            Ended::Broken => EndReason::Broken,
            Ended::Overdue => EndReason::Overdue,
            Ended::TimedOut => EndReason::TimedOut,
            Ended::Refused => EndReason::Refused,
            Ended::Forgotten | Ended::Restored => EndReason::Forgotten,
            Ended::Deadlocked => EndReason::Deadlocked,
        }
    };
}

impl<T: Convert> Convert for Option<T> {
    type New = Option<T::New>;
    fn convert(&self) -> Result<Self::New> {
        self.as_ref().map(T::convert).transpose()
    }
}

impl<T: Convert> Convert for Box<T> {
    type New = Box<T::New>;
    fn convert(&self) -> Result<Self::New> {
        T::convert(self).map(Box::new)
    }
}

impl<T: Convert> Convert for Vec<T> {
    type New = Vec<T::New>;
    fn convert(&self) -> Result<Self::New> {
        self.iter().map(T::convert).collect()
    }
}

impl<A: Convert, B: Convert> Convert for (A, B) {
    type New = (A::New, B::New);
    fn convert(&self) -> Result<Self::New> {
        Ok((self.0.convert()?, self.1.convert()?))
    }
}

/// Converts the entries of a map.
pub(super) fn entries<'a, K: Convert + 'a, V: Convert + 'a, Map: FromIterator<(K::New, V::New)>>(
    map: impl IntoIterator<Item = (&'a K, &'a V)>,
) -> Result<Map> {
    map.into_iter().map(|(key, value)| Ok((key.convert()?, value.convert()?))).collect()
}

/// Makes a name. Invisible characters, which today's names can't have, are percent-encoded. If the name is too long then, it
/// loses its end.
pub(crate) fn visible<Name>(text: &str, new: fn(&str) -> Result<Name, NameError>) -> Result<Name, NameError> {
    new(text).or_else(|_| {
        let mut escaped = String::new();
        for character in text.chars() {
            if is_invisible(character) {
                escaped.extend(character.to_string().bytes().map(|byte| format!("%{byte:02X}")));
            } else {
                escaped.push(character);
            }
        }
        match new(&escaped) {
            Err(NameError::TooLong { max, .. }) => new(&escaped[..escaped.floor_char_boundary(max)]),
            result => result,
        }
    })
}
