//! The arguments of `palisade access`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use palisade_core::ids::{LockName, Principal};
use palisade_core::rights::{Right, RightError, Verb};

use crate::values::{bytes, count, duration, right};

/// `palisade access`
#[derive(Debug, Args)]
#[command(after_long_help = "\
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
        #[arg(value_parser = right)]
        rights: Vec<Right>,
        /// Issue no access token, and accept client certificates whose URI is this name
        #[arg(long)]
        certificate: bool,
        /// Write the context to this file in one step, so that a failure leaves the file as it is [default: print it]
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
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
        #[arg(long, value_parser = count::<u64>)]
        sessions: Option<u64>,
        /// Maximum number of held and requested locks, at most half of the setting locks_max
        #[arg(long, value_parser = count::<u64>)]
        locks: Option<u64>,
        /// Maximum memory for its sessions, locks, metadata and checkpoints, for example 32MiB
        #[arg(long, value_parser = bytes::<u64>)]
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
        /// Write the context to this file in one step, so that a failure leaves the file as it is [default: print it]
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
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
    #[arg(required = true, value_parser = typed_right)]
    pub(super) rights: Vec<TypedRight>,
}

/// A right on the command line.
#[derive(Clone, Debug)]
pub(super) struct TypedRight {
    pub(super) meant: Right,
    /// The right with all its blanks. A principal may have got such a right over the API.
    pub(super) literal: Option<Right>,
}

fn typed_right(text: &str) -> Result<TypedRight, RightError> {
    let literal = text.parse::<Right>();
    Ok(TypedRight {
        meant: right(text).or_else(|error| literal.clone().map_err(|_| error))?,
        literal: literal.ok(),
    })
}
