//! Checks that Redis keeps confirmed writes in a crash, and doesn't evict them.

use std::collections::HashMap;

use redis::{ConnectionLike, ErrorKind, FromRedisValue, InfoDict};

use super::failed;
use crate::error::FenceError;

/// Each setting, and the value that it needs.
const NEEDED: [(&str, &str); 3] =
    [("appendonly", "yes"), ("appendfsync", "always"), ("no-appendfsync-on-rewrite", "no")];
/// The fields of `INFO` on a server without replicas. A promoted replica can lack a raised mark.
const WITHOUT_FAILOVER: [(&str, &str); 3] =
    [("cluster_enabled", "0"), ("role", "master"), ("connected_slaves", "0")];

/// Fails with the names of all unsafe settings. Many hosted services forbid `CONFIG`, and `INFO` shows only a part of the settings.
/// A setting that neither shows counts as unsafe.
pub(super) fn check(connection: &mut impl ConnectionLike) -> Result<(), FenceError> {
    let info: Option<InfoDict> = ask(connection, &["INFO"])?;
    let info = |field: &str| info.as_ref()?.get::<String>(field);
    let mut problems = Vec::new();
    for (name, needed) in NEEDED {
        let settings: Option<HashMap<String, String>> = ask(connection, &["CONFIG", "GET", name])?;
        let from_info = (name == "appendonly" && info("aof_enabled").is_some_and(|on| on == "0"))
            .then(|| "no".to_owned());
        let value = settings.and_then(|mut settings| settings.remove(name)).or(from_info);
        match value {
            Some(value) if value == needed => {}
            Some(value) => problems.push(format!("{name} is {value} instead of {needed}")),
            None => problems.push(format!("this user cannot read {name} with CONFIG GET")),
        }
    }
    match info("maxmemory_policy") {
        Some(policy) if !policy.starts_with("allkeys") => {}
        Some(policy) => problems.push(format!("maxmemory-policy is {policy} instead of noeviction")),
        None => problems.push("this user cannot read maxmemory-policy with INFO".to_owned()),
    }
    for (field, needed) in WITHOUT_FAILOVER {
        match info(field) {
            Some(value) if value == needed => {}
            Some(value) => problems.push(format!("{field} is {value} instead of {needed}")),
            None => problems.push(format!("this user cannot read {field} with INFO")),
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(unfit(&format!("{}, so Redis could lose the high-water mark", problems.join(", "))))
}

/// Returns `None` if the server refuses the command, or if a cluster returns one reply for each of its nodes.
fn ask<T: FromRedisValue>(
    connection: &mut impl ConnectionLike,
    words: &[&str],
) -> Result<Option<T>, FenceError> {
    match redis::Cmd::new().arg(words).query(connection) {
        Ok(reply) => Ok(Some(reply)),
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) || error.kind() == ErrorKind::Parse => {
            Ok(None)
        }
        Err(error) => Err(failed("reading the settings", error)),
    }
}

pub(super) fn unfit(reason: &str) -> FenceError {
    FenceError::Unfit { store: "the Redis server".to_owned(), reason: reason.to_owned() }
}
