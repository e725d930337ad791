//! Compares the lock table with the *reference* in `crates/testkit/src/model`, a second, simple implementation of `docs/internals/spec.md`.
//!
//! - [`property`] has the test, so read it first. It applies random commands to the reference, to the lock table, and to a second
//!   lock table that is sometimes restored from a snapshot in between.
//! - `steps` draws random steps, `commands` turns them into commands, and `compare` compares the results.
//!
//! `tests/mutants/prove` breaks the lock table on purpose and checks that this test notices.

mod commands;
mod compare;
mod property;
mod restored_jobs;
mod steps;
