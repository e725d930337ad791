//! Creates the cluster, and adds, replaces and removes its nodes (`docs/internals/spec.md`, section 11).
//!
//! - `join` runs on every node. It finds the leader and asks to become a member.
//! - `init` answers an admin's request to create the cluster, and `bootstrap` creates it.
//! - `separation` stops granting if the listed nodes run separate clusters.
//! - `copies` stops a node whose data is a copy of a running node's.
//! - `admit` handles the requests to join at the leader, and adds new nodes as learners.
//! - `policy` decides which members should be voters. It has only pure functions.
//! - `voters` runs on the leader, and carries out the decisions of `policy`. It learns from `node_state/member_progress.rs` which
//!   members keep up with the log.
//!
//! The membership is stored only in the Raft log, so a new leader continues a change where the old one stopped.

mod admit;
mod bootstrap;
mod contact;
mod copies;
mod error;
mod incarnations;
mod init;
mod join;
mod policy;
mod separation;
mod state_log;
mod survey;
#[cfg(test)]
mod tests;
mod voters;

pub(crate) use admit::{MEMBERS_MAX, admit};
pub use error::JoinError;
pub(crate) use init::{bootstrap_command, init};
pub(crate) use join::{prepare, stay_member};
pub(crate) use voters::{manage_voters, move_leader, remove_nodes};
