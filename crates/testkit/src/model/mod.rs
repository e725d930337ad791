//! The *reference*, a second, simple implementation of the lock table in `docs/internals/spec.md`. The code also calls it `model`.
//!
//! It uses only lists and linear searches, so it is slow but easy to check against the specification. For most limits, it has
//! its own numbers instead of the lock table's constants. So a test notices a wrong constant.
//!
//! `reference` has its state, and `agree` compares it with the lock table. The other files implement its commands and queries.
//! `tests/model` gives it random commands, and [`history`](crate::history) gives it the log of a cluster.

mod admin;
mod agree;
mod cycles;
mod endings;
mod forget;
mod holders;
mod past;
mod queues;
mod reference;
mod releases;
mod requests;
mod sessions;
mod truths;

pub use self::reference::{ModelEvent, Reference, State};
pub use self::truths::ExpectedResult;
