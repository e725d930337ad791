//! Protects data in PostgreSQL. The high-water marks are in a table of the same database.
//!
//! The SQL functions in [`SCHEMA`] compare the tokens, so programs in any language can use them. This module calls the
//! functions and translates their errors. `SCHEMA` also has `palisade_fence`, which makes a table reject the writes of a
//! transaction without a token.
//!
//! If a holder freezes inside its transaction, the next holder ends that database session after 1 s. So the frozen commit fails.
//!
#![cfg_attr(not(doctest), doc = include_str!("postgres.md"))]

use palisade_core::held_lock::HeldLock;
use palisade_core::token::Token;
use serde::Deserialize;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, GenericClient, Row, Transaction};

use super::FenceStore;
use crate::admit::{Act, Change, HighWaterMark, Step};
use crate::error::FenceError;
use crate::fence::Fence;

/// The table of high-water marks, the functions that accept or reject tokens, and the functions for triggers. Run it again
/// after an upgrade of Palisade: it then replaces the functions, and keeps the marks.
pub const SCHEMA: &str = include_str!("postgres.sql");
/// The name of the store in errors.
const STORE: &str = "the table palisade_marks of the PostgreSQL database";
const TOKEN: &str = "$4";
/// With this setting, the open transactions of earlier holders get more time for their commit.
const TOKEN_AFTER_RELEASE: &str = "set_config('palisade.after_release', $4::text, true)::bigint";

/// The high-water marks of a database. You pass in your own transaction, so the token check commits together with your writes.
// The private field ensures that only `create` and `open` make this value, so the marks exist.
#[derive(Debug)]
pub struct PostgresMarks(());

impl PostgresMarks {
    /// Starts to fence a database: runs [`SCHEMA`]. Fails if it already has high-water marks.
    pub async fn create(client: &mut Client) -> Result<Self, FenceError> {
        if exists(client).await? {
            return Err(marks_exist());
        }
        let creating = |error| failed("creating the table of high-water marks", error);
        let transaction = client.transaction().await.map_err(creating)?;
        // Another worker may create the marks in this moment. With this setting, `SCHEMA` then fails.
        let schema = format!("SET LOCAL palisade.must_be_new = 'on'; {SCHEMA}");
        transaction.batch_execute(&schema).await.map_err(creating)?;
        transaction.commit().await.map_err(creating)?;
        Ok(Self(()))
    }

    /// Opens a database that was fenced before. Fails if its high-water marks are missing, because they may have been lost.
    pub async fn open(client: &impl GenericClient) -> Result<Self, FenceError> {
        if exists(client).await? { Ok(Self(())) } else { Err(no_marks()) }
    }
}

impl Fence<PostgresMarks> {
    /// Accepts or rejects the holder's token. Call it before you write, after you have committed `claim_in`.
    ///
    /// The transactions of one holder run side by side with this check. With `admit_in`, they wait for each other.
    pub async fn share_in(
        &self,
        transaction: &Transaction<'_>,
        held: &(impl HeldLock + ?Sized),
    ) -> Result<(), FenceError> {
        let began = crate::stats::now();
        let checked = self.check(held, Act::Write);
        let floor = checked.as_ref().ok().copied().flatten();
        let step = self.admission(held, Act::Write, floor);
        let outcome = match checked {
            Ok(_) => run(transaction, &step, "palisade_share", TOKEN).await.map(drop),
            Err(error) => Err(error),
        };
        self.record(held, Act::Write, began, floor, outcome.as_ref().err());
        outcome
    }
}

impl<'a, 't> FenceStore<&'a Transaction<'t>> for PostgresMarks {
    type Data<'d> = ();
    type Answer<F: Future> = F;

    fn answer<F: Future>(step: F) -> F {
        step
    }

    async fn step<R>(
        &self,
        transaction: &'a Transaction<'t>,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut ()) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let is_after_release = matches!(step.change, Change::Admit { is_after_release: true, .. });
        let token_sql = if is_after_release { TOKEN_AFTER_RELEASE } else { TOKEN };
        write(run(transaction, step, "palisade_admit", token_sql).await?, &mut ())
    }
}

/// Carries out a step, and returns the mark after it.
///
/// `write_check` is the function that checks the token of a write, and `token_sql` is its argument for the token.
async fn run(
    client: &impl GenericClient,
    step: &Step,
    write_check: &str,
    token_sql: &str,
) -> Result<Option<HighWaterMark>, FenceError> {
    let number = |token: Token| token.get().cast_signed();
    let (cluster, lock) = (step.key.cluster.to_string(), step.key.lock.as_str());
    let slot = i64::from(step.key.slot.0);
    let mut values: Vec<(&(dyn ToSql + Sync), Type)> =
        vec![(&cluster, Type::TEXT), (&lock, Type::TEXT), (&slot, Type::INT8)];
    let call;
    let (sql, numbers) = match step.change {
        Change::Admit { act, token, floor, .. } => {
            let function = match act {
                Act::Claim => "palisade_claim",
                Act::Write => write_check,
            };
            call = format!("SELECT {function}($1, $2, $3, {token_sql}, $5)");
            (call.as_str(), vec![Some(number(token)), floor.map(number)])
        }
        Change::Read => {
            ("SELECT mark FROM palisade_marks WHERE cluster = $1 AND lock = $2 AND slot = $3", vec![])
        }
        Change::Reset(Some(HighWaterMark(mark))) => (
            "INSERT INTO palisade_marks (cluster, lock, slot, mark) VALUES ($1, $2, $3, $4)
                 ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = excluded.mark RETURNING mark",
            vec![Some(number(mark))],
        ),
        Change::Reset(None) => {
            ("DELETE FROM palisade_marks WHERE cluster = $1 AND lock = $2 AND slot = $3", vec![])
        }
    };
    values.extend(numbers.iter().map(|number| (number as _, Type::INT8)));
    // `query_typed` needs only one round trip, because it sends the statement without preparing it first.
    let rows = client.query_typed(sql, &values).await.map_err(|error| {
        match (step.change, error.as_db_error().and_then(lowest_accepted_token)) {
            (Change::Admit { token, .. }, Some(mark)) => step.stale(token, mark),
            _ => failed("changing a high-water mark", error),
        }
    })?;
    rows.first().map(mark).transpose()
}

fn mark(row: &Row) -> Result<HighWaterMark, FenceError> {
    let mark: i64 = row.try_get(0).map_err(|error| failed("reading a high-water mark", error))?;
    let token = u64::try_from(mark).ok().and_then(Token::new);
    let damaged = || FenceError::Damaged {
        store: STORE.to_owned(),
        reason: "a high-water mark is not a token".to_owned(),
    };
    token.map(HighWaterMark).ok_or_else(damaged)
}

/// Returns the lowest accepted token if the error says that the token is stale. The functions in `SCHEMA` then fail with the
/// SQLSTATE PF412, and the detail of the error is JSON with that token in the field `mark`.
fn lowest_accepted_token(error: &DbError) -> Option<Token> {
    #[derive(Deserialize)]
    struct Tokens {
        mark: u64,
    }

    if error.code().code() != "PF412" {
        return None;
    }
    let Tokens { mark } = serde_json::from_str(error.detail()?).ok()?;
    Token::new(mark)
}

async fn exists(client: &impl GenericClient) -> Result<bool, FenceError> {
    let sql = "SELECT to_regclass('palisade_marks') IS NOT NULL";
    let looking = |error| failed("looking for the table of high-water marks", error);
    let rows = client.query_typed(sql, &[]).await.map_err(looking)?;
    rows.first().map_or(Ok(false), |row| row.try_get(0)).map_err(looking)
}

fn marks_exist() -> FenceError {
    FenceError::MarksExist { store: STORE.to_owned() }
}

fn no_marks() -> FenceError {
    FenceError::NoMarks { store: STORE.to_owned() }
}

fn failed(what: &str, error: tokio_postgres::Error) -> FenceError {
    let contended = || FenceError::Contended { store: "the PostgreSQL database".to_owned() };
    let reason =
        || error.as_db_error().map_or("", DbError::message).trim_start_matches("palisade: ").to_owned();
    match error.code() {
        Some(&SqlState::T_R_SERIALIZATION_FAILURE | &SqlState::T_R_DEADLOCK_DETECTED) => contended(),
        Some(&SqlState::LOCK_NOT_AVAILABLE) => contended(),
        Some(&SqlState::UNDEFINED_FUNCTION) if reason().contains("palisade_share") => FenceError::Unfit {
            store: "the PostgreSQL database".to_owned(),
            reason: "it lacks the function palisade_share, so `SCHEMA` must run again".to_owned(),
        },
        Some(&SqlState::UNDEFINED_FUNCTION | &SqlState::UNDEFINED_TABLE) => no_marks(),
        Some(&SqlState::DUPLICATE_TABLE) => marks_exist(),
        Some(code) if code.code() == "PF410" => {
            FenceError::Damaged { store: STORE.to_owned(), reason: reason() }
        }
        Some(code) if code.code() == "PF428" => FenceError::NotClaimed,
        Some(code) if code.code() == "PF500" => {
            FenceError::Unfit { store: "the PostgreSQL session".to_owned(), reason: reason() }
        }
        Some(_) | None => FenceError::storage(format!("{what} in PostgreSQL"), error),
    }
}
