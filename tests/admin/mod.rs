//! Tests the tasks of an admin on clusters of real processes: backups, changing members, recovery, health checks and upgrades.

mod backup;
mod clients;
mod joining;
mod lost_quorum;
mod status;
mod voters;
// Only a debug build can act as the next release.
#[cfg(debug_assertions)]
mod upgrade;
