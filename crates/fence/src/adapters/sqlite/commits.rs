//! Stops a closure from committing writes that no check covers.
//!
//! A `COMMIT` in a batch ends the checked transaction, and so does an error that rolls back. SQLite then commits each further
//! statement by itself, although a newer holder may have claimed. A commit hook sees all these commits, also those of DDL.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::Connection;

use super::failed;
use crate::error::FenceError;

/// What has happened to the checked transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// No closure is running.
    #[default]
    Idle,
    Open,
    Committed,
    RolledBack,
    /// The transaction has ended, and the hook has turned a later commit into a rollback.
    Refused,
}

/// The state that the hooks of one connection share.
#[derive(Clone, Debug, Default)]
pub(super) struct Commits(Arc<Mutex<State>>);

impl Commits {
    /// Replaces the commit hook and the rollback hook of the connection.
    pub(super) fn install(connection: &mut Connection) -> Result<Self, FenceError> {
        let commits = Self::default();
        let on_commit = commits.clone();
        let on_rollback = commits.clone();
        let installing = |error| failed("installing a hook", error);
        connection.commit_hook(Some(move || on_commit.refuses_commit())).map_err(installing)?;
        connection.rollback_hook(Some(move || on_rollback.note_rollback())).map_err(installing)?;
        Ok(commits)
    }

    /// Runs `closure`, and lets it commit only the transaction that is open now.
    pub(super) fn watch<R>(&self, closure: impl FnOnce() -> R) -> (R, State) {
        *self.state() = State::Open;
        let result = closure();
        (result, std::mem::take(&mut *self.state()))
    }

    fn refuses_commit(&self) -> bool {
        let mut state = self.state();
        *state = match *state {
            State::Idle => State::Idle,
            State::Open => State::Committed,
            State::Committed | State::RolledBack | State::Refused => State::Refused,
        };
        *state == State::Refused
    }

    fn note_rollback(&self) {
        let mut state = self.state();
        if matches!(*state, State::Open | State::Committed) {
            *state = State::RolledBack;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
