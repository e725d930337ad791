//! Writes today's messages as the JSON of the release 6f68d71, for its HTTP routes and for `-o json-v1`.
//!
//! That release wrote each 64-bit number as a string, and `null` for a missing value. These shapes must never change.

mod errors;
mod locks;
mod past;
mod status;

use serde_json::{Value, json};

pub use self::errors::{REMOVED, current_error_name, error_name, problem};
pub use self::locks::{grant, holder, lock, locks, sessions, verdict};
pub use self::past::{audit, entry, history, hold, missing, position, rejections};
pub use self::status::{current_setting_name, settings, status};
use crate::convert::common;
use crate::v1;

/// The token base of a cluster that was migrated. Its base was 0, which today means "unknown".
pub const MIGRATED_TOKEN_BASE: u64 = 1;

pub fn wide(number: u64) -> Value {
    number.to_string().into()
}

/// Returns `null` for 0.
fn some(number: u64) -> Value {
    if number == 0 { Value::Null } else { wide(number) }
}

fn token_base(base: u64) -> Value {
    wide(if base == MIGRATED_TOKEN_BASE { 0 } else { base })
}

fn each<T>(items: &[T], convert: impl Fn(&T) -> Value) -> Value {
    items.iter().map(convert).collect()
}

fn acquisition(session: u64, number: u64) -> Value {
    json!({ "session": wide(session), "number": wide(number) })
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Writes metadata or a checkpoint.
fn payload(text: &str) -> Value {
    let bytes = common::text_to_bytes(text);
    match str::from_utf8(&bytes) {
        Ok("") => Value::Null,
        Ok(text) => text.into(),
        Err(_) => json!({ "hex": hex(&bytes) }),
    }
}

pub fn ended(reason: i32) -> Option<&'static str> {
    match v1::EndReason::try_from(reason) {
        Ok(v1::EndReason::Admin) => Some("ended by an operator"),
        Ok(v1::EndReason::Deadlocked) => Some("ended to break a wait cycle"),
        _ => common::ended_word(reason),
    }
}
