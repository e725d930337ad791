//! Talks to the PostgreSQL database that `palisade fence` protects, and in which `--fence postgres` claims.
//!
//! `settings.rs` finds the database as psql does, and `connect.rs` connects to it. `protection.rs` reads which tables are
//! protected. Start with `fencing.rs`, which prepares a command for its writes.

mod blockers;
mod claim;
mod connect;
mod connection_string;
mod error;
mod fencing;
mod files;
mod functions;
mod inspection;
mod jdbc;
mod late_writes;
mod obstacles;
mod protection;
mod settings;
mod spellings;
mod tls;
mod witness;

pub(crate) use self::claim::HeldSlot;
pub(crate) use self::connect::connect;
pub(crate) use self::error::DatabaseError;
pub(crate) use self::fencing::{FenceArg, Fencing, cluster_id};
pub(crate) use self::functions::Functions;
pub(crate) use self::obstacles::obstacles;
pub(crate) use self::protection::{Origin, Protection, Rule, protections};
pub(crate) use self::settings::Settings;
pub(crate) use self::witness::{LateWork, Witness};

/// Creates or upgrades the marks and the functions.
pub(crate) const SCHEMA: &str = include_str!("../../../fence/src/adapters/postgres.sql");
