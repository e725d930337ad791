//! Tests the tasks of an admin on clusters of real processes: backups, changing members, recovery, health checks and upgrades.

mod backup;
mod clients;
mod copies;
mod data_directory;
mod init;
mod joining;
mod loopback;
mod lost_quorum;
mod mistakes;
mod serve_options;
mod settings;
mod status;
mod voters;
// These tests need a program that pretends to be the next version of Palisade, which only a debug build can do.
#[cfg(debug_assertions)]
mod upgrade;
