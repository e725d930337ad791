//! Converts between the protobuf messages (`v1`) and the types of `palisade-core`.
//!
//! Most functions follow one of three patterns:
//!
//! - A function named after a request, such as `lock::acquire`, reads that request.
//! - A function named after a value, such as `common::grant`, creates its message.
//! - A function that ends in `_from`, such as `common::grant_from`, reads the value from its message.
//!
//! Functions that read a message return a checked core type, or a [`BadArgument`] that says what to change. They refuse
//! only messages that are invalid in every state of the cluster, for example with a name that is too long. The lock
//! table (the replicated state machine) repeats most of these checks, because it doesn't trust log entries.

pub mod access;
pub mod admin;
pub mod backup;
mod bad_argument;
pub mod common;
pub mod error;
pub mod expected;
pub mod floor;
pub mod lock;
pub mod observe;
pub mod refusal;
pub mod rejections;
pub mod sequencer;
pub mod session;
pub mod view;
pub mod watch;

pub use self::error::{BadArgument, ErrorName, error_code};
