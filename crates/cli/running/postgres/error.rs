//! Explains the errors of the database, and chooses their exit codes.

use std::error::Error;
use std::fmt;

use tokio_postgres::error::DbError;

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// The database can't do what was asked. Invariant: the text has no password.
#[derive(Debug)]
pub(crate) struct DatabaseError {
    pub(crate) exit: Exit,
    /// The SQLSTATE, or an empty text if the error doesn't come from the server.
    pub(crate) state: String,
    text: String,
}

impl DatabaseError {
    pub(crate) fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self { exit, state: String::new(), text: text.into() }
    }

    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::new(Exit::USAGE, text)
    }

    /// Says first what could not be done.
    pub(crate) fn during(self, what: impl fmt::Display) -> Self {
        Self { text: format!("could not {what}: {}", self.text), ..self }
    }

    /// Adds advice if the error has this SQLSTATE, unless the server has given some.
    pub(crate) fn advising(self, state: &str, advice: impl fmt::Display) -> Self {
        if self.state == state && !self.text.contains("; ") {
            Self { text: format!("{}; {advice}", self.text), ..self }
        } else {
            self
        }
    }

    /// Adds a sentence if the error has this SQLSTATE, also after the advice of the server.
    pub(crate) fn adding(self, state: &str, sentence: &str) -> Self {
        if self.state == state { Self { text: format!("{}. {sentence}", self.text), ..self } } else { self }
    }

    /// Returns whether another try may succeed without an admin.
    pub(crate) fn is_temporary(&self) -> bool {
        self.exit == Exit::UNAVAILABLE
    }

    /// Returns whether no table is protected by the locks of a claim.
    pub(crate) fn is_unprotected(&self) -> bool {
        self.exit == Exit::NOT_FOUND && self.state.is_empty()
    }

    fn of_server(error: &DbError) -> Self {
        let state = error.code().code().to_owned();
        let exit = match state.as_str() {
            "28000" | "28P01" | "42501" => Exit::DENIED,
            "3D000" | "42P01" => Exit::NOT_FOUND,
            "PF400" => Exit::USAGE,
            // The server is a standby during a failover, a lock stayed taken, or the holder has lost its lock.
            "25006" | "55P03" | "PF412" => Exit::UNAVAILABLE,
            // These classes are for connections, conflicts, resources and shutdowns.
            _ if ["08", "40", "53", "57"].iter().any(|class| state.starts_with(class)) => Exit::UNAVAILABLE,
            _ => Exit::NO,
        };
        let message = error.message().trim_start_matches("palisade: ");
        let dependents = error.detail().filter(|_| state == "2BP01");
        let text = dependents.map_or_else(|| message.to_owned(), |detail| format!("{message} ({detail})"));
        Self { exit, state, text }
    }
}

impl From<tokio_postgres::Error> for DatabaseError {
    fn from(error: tokio_postgres::Error) -> Self {
        if let Some(error) = error.as_db_error() {
            return Self::of_server(error);
        }
        let Some(cause) = error.source() else { return Self::new(Exit::UNAVAILABLE, error.to_string()) };
        let is_network = cause
            .downcast_ref::<std::io::Error>()
            .is_some_and(|error| !error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()));
        match cause.to_string() {
            cause if is_network => Self::new(Exit::UNAVAILABLE, cause),
            cause if cause == "password missing" => Self::new(
                Exit::DENIED,
                "the server asks for a password; put it in ~/.pgpass, PGPASSWORD or DATABASE_URL",
            ),
            cause => Self::usage(format!("{error}: {cause}")),
        }
    }
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names in the database can have characters that control a terminal.
        f.write_str(&self.text.replace(char::is_control, " "))
    }
}

impl Error for DatabaseError {}

impl From<DatabaseError> for Failure {
    fn from(error: DatabaseError) -> Self {
        Self::new(error.exit, error)
    }
}
