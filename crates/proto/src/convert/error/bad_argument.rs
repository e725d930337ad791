//! The error that the conversions return if a message is invalid. Clients get it as `BAD_ARGUMENT`.

use palisade_core::ids::NameError;
use palisade_core::limits::PAYLOAD_BYTES_MAX;
use palisade_core::payload::PayloadTooLong;

/// Says why a message is invalid, whatever the state of the cluster. For example, a lock name is too long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct BadArgument {
    pub(super) text: String,
    /// The maximum or minimum that the value violates. 0 if the error isn't about a range.
    pub(super) limit: u64,
}

impl BadArgument {
    /// Creates an error from a text that says what to change.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), limit: 0 }
    }

    /// Creates an error for a value outside its range. `limit` is the maximum or the minimum.
    pub fn out_of_range(text: impl Into<String>, limit: u64) -> Self {
        Self { text: text.into(), limit }
    }
}

impl From<NameError> for BadArgument {
    fn from(error: NameError) -> Self {
        let limit = match &error {
            NameError::TooLong { max, .. } => u64::try_from(*max).unwrap_or(u64::MAX),
            NameError::Empty { .. } | NameError::Control { .. } => 0,
        };
        Self { text: error.to_string(), limit }
    }
}

impl From<PayloadTooLong> for BadArgument {
    fn from(error: PayloadTooLong) -> Self {
        Self { text: error.to_string(), limit: PAYLOAD_BYTES_MAX as u64 }
    }
}
