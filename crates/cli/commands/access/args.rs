//! The arguments of `palisade access`.

use std::time::Duration;

use clap::{Args, Subcommand};
use palisade_core::ids::{LockName, Principal};
use palisade_core::rights::{Right, Verb};

use crate::args::duration;

/// `palisade access`
#[derive(Debug, Args)]
#[command(after_help = "\
Without a command, this lists the principals. A right is a verb and a pattern, such as 'acquire orders/*'. A pattern is \
a lock name, prefix/* or *. The verbs are:

  observe  see holders, queues, history and events
  acquire  observe, and acquire locks
  fence    read and confirm token floors, report rejected writes
  break    take locks away from their holders, set capacities
  admin    everything; has no pattern

Exit codes: 0 done or allowed, 1 not allowed or the name is in use, 2 invalid arguments, 3 no response in time, \
4 permission denied, 5 no such principal or right.")]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    pub(super) command: Option<AccessCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum AccessCommand {
    /// Add a principal, and print a context with its access token
    Add {
        /// Name of the new principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// Rights, for example 'acquire orders/*' [default: none]
        rights: Vec<Right>,
        /// Issue no access token, and accept client certificates whose URI is this name
        #[arg(long)]
        certificate: bool,
    },
    /// Give a principal more rights
    Allow(RightsArgs),
    /// Take rights away from a principal; it keeps the locks that it holds
    Disallow(RightsArgs),
    /// Show or change the limits of a principal
    Limit {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// Maximum number of sessions, at most half of the setting sessions_max
        #[arg(long)]
        sessions: Option<u64>,
        /// Maximum number of held and requested locks, at most half of the setting locks_max
        #[arg(long)]
        locks: Option<u64>,
        /// Maximum memory in bytes for its sessions, locks, metadata and checkpoints
        #[arg(long)]
        bytes: Option<u64>,
    },
    /// Replace the access token of a principal, and print a context with the new one
    Renew {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// How long the previous access token stays valid (0s to 30d)
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1h")]
        overlap: Duration,
        /// Issue no access token, and accept client certificates with this name
        #[arg(long)]
        certificate: bool,
    },
    /// Reject all access tokens and certificates of a principal, until it is renewed
    Revoke {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// End its sessions now [default: they expire after their TTL]
        #[arg(long)]
        end_sessions: bool,
    },
    /// Delete a principal and end its sessions
    Remove {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
    },
    /// Explain whether a principal may do something with a lock
    Why {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// One of observe, acquire, fence, break and admin
        verb: Verb,
        /// Name of the lock [default: all locks]
        #[arg(value_parser = LockName::new)]
        lock: Option<LockName>,
    },
}

#[derive(Debug, Args)]
pub(super) struct RightsArgs {
    /// Name of the principal
    #[arg(value_parser = Principal::new)]
    pub(super) principal: Principal,
    /// Rights, for example 'acquire orders/*'
    #[arg(required = true)]
    pub(super) rights: Vec<Right>,
}
