//! Protects data in Redis or Valkey. The high-water marks are in a hash. One Lua script compares the token and runs the commands
//! of the writer, so both happen atomically.
//!
//! Marks and data are only as durable as Redis is. With its default settings, a crash loses all writes since the last snapshot,
//! which can be 1 h old. A failover can lose all writes that were not replicated yet. If Redis loses a raised mark in this way,
//! it accepts the token of an earlier holder again. [`RedisMarks::open_checked`] refuses the settings that allow this in a crash.
//! If the whole hash is missing, all calls fail.
//!
#![cfg_attr(not(doctest), doc = include_str!("redis.md"))]

mod settings;

use std::mem;

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use redis::{Arg, Cmd, ConnectionLike, RedisError, Script, Value, from_redis_value};

use super::{FenceStore, now};
use crate::admit::{Change, HighWaterMark, MarkKey, Step};
use crate::error::FenceError;
use crate::fence::Fence;
use crate::verifier::SignedFloor;

/// The Lua script. Programs in other languages can run it as well.
pub const SCRIPT: &str = include_str!("redis.lua");
/// This field exists in every hash of marks. If it is missing, the marks were lost or never created.
const VERSION_FIELD: &str = "version";
const VERSION: &str = "palisade-marks 1";
/// If the hash has this field, the script checks for each new holder that Redis keeps a log on its disk.
const DURABLE_FIELD: &str = "durable";

/// The Redis hash with the high-water marks that protect other Redis keys.
#[derive(Debug)]
pub struct RedisMarks {
    key: String,
    script: Script,
}

/// A connection, and the commands that run in one step with the comparison of tokens.
///
/// Keep this type private. Whoever can build it can call `Fence::write_in`, whose closure runs after the script and isn't fenced.
struct ScriptCall<'a, C> {
    connection: &'a mut C,
    /// The keys that the commands use.
    keys: &'a [&'a str],
    commands: &'a [Cmd],
}

impl<'a, C> ScriptCall<'a, C> {
    fn without_commands(connection: &'a mut C) -> Self {
        Self { connection, keys: &[], commands: &[] }
    }
}

impl RedisMarks {
    /// Creates the hash `key`, which stores the high-water marks. Fails if it already has marks, or if the settings of Redis
    /// could lose them. In a Redis cluster, all keys of a write must be in the same hash slot as the marks, for example
    /// `{orders}:marks` and `{orders}:list`.
    pub fn create_checked(connection: &mut impl ConnectionLike, key: &str) -> Result<Self, FenceError> {
        settings::check(connection)?;
        let marks = Self::create(connection, key)?;
        let set = redis::cmd("HSET").arg(key).arg(DURABLE_FIELD).arg(1).exec(connection);
        set.map(|()| marks).map_err(|error| failed("creating high-water marks", error))
    }

    /// Opens marks that were created before. Fails if they are missing, or if the settings of Redis could lose them.
    pub fn open_checked(connection: &mut impl ConnectionLike, key: &str) -> Result<Self, FenceError> {
        settings::check(connection)?;
        Self::open(connection, key)
    }

    /// Like [`create_checked`](Self::create_checked), but accepts all settings. Use it if your service keeps its data in another
    /// way than with `appendonly`.
    pub fn create(connection: &mut impl ConnectionLike, key: &str) -> Result<Self, FenceError> {
        let mut set = redis::cmd("HSETNX");
        let created: bool = set
            .arg(key)
            .arg(VERSION_FIELD)
            .arg(VERSION)
            .query(connection)
            .map_err(|error| failed("creating high-water marks", error))?;
        if created { Ok(Self::of(key)) } else { Err(FenceError::MarksExist { store: store(key) }) }
    }

    /// Like [`open_checked`](Self::open_checked), but accepts all settings.
    pub fn open(connection: &mut impl ConnectionLike, key: &str) -> Result<Self, FenceError> {
        get(connection, key, VERSION_FIELD)?;
        Ok(Self::of(key))
    }

    fn of(key: &str) -> Self {
        Self { key: key.to_owned(), script: Script::new(SCRIPT) }
    }

    fn run<C: ConnectionLike>(
        &self,
        ScriptCall { connection, keys, commands }: ScriptCall<'_, C>,
        step: &Step,
        token: Token,
        floor: Option<Token>,
    ) -> Result<Vec<Value>, FenceError> {
        let mut call = self.script.prepare_invoke();
        call.key(&self.key);
        for key in keys {
            call.key(*key);
        }
        // For the script, a floor of 0 means that the floor is unknown.
        call.arg(field(&step.key)).arg(token.get()).arg(floor.map_or(0, Token::get));
        for command in commands {
            let words = || {
                command.args_iter().map(|word| match word {
                    Arg::Simple(bytes) => bytes,
                    // The `redis` crate leaves a gap for the cursor of commands such as SCAN. A cursor starts at 0.
                    Arg::Cursor => b"0",
                    _ => b"",
                })
            };
            // The script needs the number of words to find the end of the command.
            call.arg(words().count());
            for word in words() {
                call.arg(word);
            }
        }
        let failed = |error| failed("a fenced write", error);
        let mut reply = call.invoke::<Vec<Value>>(connection).map_err(failed)?.into_iter();
        let outcome = reply.next().map(from_redis_value::<String>).transpose();
        let outcome = outcome.map_err(|error| FenceError::storage("a fenced write in Redis", error))?;
        match (outcome.as_deref(), reply.next()) {
            (Some("admitted"), Some(Value::Array(replies))) => Ok(replies),
            (Some("stale"), Some(mark)) => {
                let mark = from_redis_value::<u64>(mark).ok().and_then(Token::new);
                Err(mark.map_or_else(|| damaged(&self.key), |mark| step.stale(token, mark)))
            }
            (Some("no marks"), _) => Err(FenceError::NoMarks { store: store(&self.key) }),
            (Some("damaged"), _) => Err(damaged(&self.key)),
            (Some("failed"), Some(why)) => {
                Err(FenceError::effect(from_redis_value::<String>(why).unwrap_or_default()))
            }
            _ => Err(FenceError::storage("a fenced write in Redis", "the reply is not from this script")),
        }
    }
}

impl<'a, C: ConnectionLike> FenceStore<ScriptCall<'a, C>> for RedisMarks {
    /// The replies to the commands.
    type Data<'d> = Vec<Value>;
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        redis: ScriptCall<'a, C>,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut Vec<Value>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let field = field(&step.key);
        let (mark, mut replies) = match step.change {
            Change::Admit { token, floor, .. } => {
                (Some(HighWaterMark(token)), self.run(redis, step, token, floor)?)
            }
            Change::Read => {
                let mark = get(redis.connection, &self.key, &field)?;
                let token = |mark: Vec<u8>| {
                    let digits = String::from_utf8(mark)
                        .ok()
                        .filter(|mark| mark.bytes().all(|byte| byte.is_ascii_digit()));
                    digits?.parse().ok().and_then(Token::new).map(HighWaterMark)
                };
                (mark.map(|mark| token(mark).ok_or_else(|| damaged(&self.key))).transpose()?, Vec::new())
            }
            Change::Reset(mark) => {
                let mut set = redis::cmd(if mark.is_some() { "HSET" } else { "HDEL" });
                set.arg(&self.key).arg(field);
                if let Some(HighWaterMark(mark)) = mark {
                    set.arg(mark.get());
                }
                set.query::<i64>(redis.connection)
                    .map_err(|error| failed("changing a high-water mark", error))?;
                (mark, Vec::new())
            }
        };
        write(mark, &mut replies)
    }
}

impl Fence<RedisMarks> {
    /// Runs `commands`, which use `keys`, if the holder's token is accepted, and returns their replies.
    ///
    /// Redis has no rollback: if a command fails, the earlier ones stay done and the later ones are not run
    /// ([`FenceError::Effect`]).
    pub fn run(
        &self,
        connection: &mut impl ConnectionLike,
        held: &(impl HeldLock + ?Sized),
        keys: &[&str],
        commands: &[Cmd],
    ) -> Result<Vec<Value>, FenceError> {
        self.write_in(ScriptCall { connection, keys, commands }, held, |replies| Ok(mem::take(replies)))
    }

    /// See [`claim`](Fence::claim).
    pub fn claim_on(
        &self,
        connection: &mut impl ConnectionLike,
        held: &(impl HeldLock + ?Sized),
    ) -> Result<(), FenceError> {
        self.claim_in(ScriptCall::without_commands(connection), held)
    }

    /// See [`raise_to_floor`](Fence::raise_to_floor).
    pub fn raise_to_floor_on(
        &self,
        connection: &mut impl ConnectionLike,
        floor: &SignedFloor,
    ) -> Result<HighWaterMark, FenceError> {
        self.raise_to_floor_in(ScriptCall::without_commands(connection), floor)
    }

    /// See [`high_water_mark`](Fence::high_water_mark).
    pub fn high_water_mark_on(
        &self,
        connection: &mut impl ConnectionLike,
        lock: &LockName,
        slot: Slot,
    ) -> Result<Option<HighWaterMark>, FenceError> {
        self.high_water_mark_in(ScriptCall::without_commands(connection), lock, slot)
    }

    /// See [`reset_high_water_mark`](Fence::reset_high_water_mark).
    pub fn reset_high_water_mark_on(
        &self,
        connection: &mut impl ConnectionLike,
        lock: &LockName,
        slot: Slot,
        mark: Option<HighWaterMark>,
    ) -> Result<Option<HighWaterMark>, FenceError> {
        self.reset_high_water_mark_in(ScriptCall::without_commands(connection), lock, slot, mark)
    }
}

/// Returns the field of the hash that stores the mark of `key`. Only the lock name can contain a slash, and it comes last, so two
/// different keys never get the same field.
fn field(key: &MarkKey) -> String {
    format!("{}/{}/{}", key.cluster, key.slot, key.lock)
}

/// Returns a field of the hash. Fails if the hash is lost, so that this doesn't look like a lock without a mark.
fn get(connection: &mut impl ConnectionLike, key: &str, field: &str) -> Result<Option<Vec<u8>>, FenceError> {
    let mut get = |field: &str| -> Result<Option<Vec<u8>>, FenceError> {
        let value = redis::cmd("HGET").arg(key).arg(field).query(connection);
        value.map_err(|error| failed("reading high-water marks", error))
    };
    // The version comes second, so that it also shows a loss between the two commands.
    let value = get(field)?;
    match get(VERSION_FIELD)? {
        None => Err(FenceError::NoMarks { store: store(key) }),
        Some(version) if version == VERSION.as_bytes() => Ok(value),
        Some(_) => Err(damaged(key)),
    }
}

fn store(key: &str) -> String {
    format!("the hash {key:?} of Redis")
}

fn damaged(key: &str) -> FenceError {
    FenceError::Damaged {
        store: store(key),
        reason: "it contains other data than high-water marks".to_owned(),
    }
}

fn failed(what: &str, error: RedisError) -> FenceError {
    match error.code() {
        Some("UNFIT") => settings::unfit(error.detail().unwrap_or_default()),
        Some("INVALID") => FenceError::effect(error),
        Some(_) | None => FenceError::storage(format!("{what} in Redis"), error),
    }
}
