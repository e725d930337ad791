//! Compares the lock table with the *reference*, a second, simple implementation of `docs/spec.md`. The code also calls the
//! reference `model`.
//!
//! The reference uses only lists and linear searches, so it is slow but easy to check against the specification. For most limits,
//! it has its own numbers instead of the lock table's constants. So the test notices a wrong constant.
//!
//! - [`property`] has the test, so read it first. It applies random commands to the reference, to the lock table, and to a second
//!   lock table that is sometimes restored from a snapshot in between.
//! - `steps` draws random steps, `commands` turns them into commands, and `compare` compares the results.
//! - [`reference`] has the state of the reference. The remaining files implement its commands and queries.
//!
//! `tests/mutants/prove` breaks the lock table on purpose and checks that this test notices.

mod admin;
mod commands;
mod compare;
mod cycles;
mod endings;
mod holders;
mod past;
mod property;
mod queues;
mod reference;
mod releases;
mod requests;
mod sessions;
mod steps;
mod truths;
