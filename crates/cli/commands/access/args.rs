//! The arguments of `palisade access`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use palisade_core::ids::{LockName, Principal};
use palisade_core::rights::{Right, RightError, Verb};

use crate::args::values::{bytes, count, duration, right};

/// `palisade access`
#[derive(Debug, Args)]
#[command(after_long_help = "\
A principal is the identity of a user or application. Without a subcommand, this lists all principals.

A permission (`rights` in the API) consists of a verb and a pattern, such as 'acquire orders/*'. The pattern is a lock name, \
prefix/* or *. The verbs are:

  observe  view holders, queues, history and events
  acquire  observe and acquire locks
  fence    read and confirm token floors, and report rejected writes
  break    take locks away from their holders, and set capacities
  admin    do everything; takes no pattern

Exit codes: 0 done or allowed, 1 not allowed or name already in use, 2 invalid arguments, 3 no response in time, 4 \
permission denied, 5 no such principal or permission.")]
pub(crate) struct AccessArgs {
    #[command(subcommand)]
    pub(super) command: Option<AccessCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum AccessCommand {
    /// Add a principal and print a context containing its access token
    Add {
        /// Name of the new principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// Permissions to grant, such as 'acquire orders/*' [default: none]
        #[arg(value_parser = right)]
        rights: Vec<Right>,
        /// Accept client certificates whose URI is the principal's name, instead of issuing an access token
        #[arg(long)]
        certificate: bool,
        /// Write the context to this file atomically, so that a failure leaves the file unchanged [default: print it]
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Grant permissions to a principal
    Allow(RightsArgs),
    /// Remove permissions from a principal; it keeps the locks it already holds
    Disallow(RightsArgs),
    /// Show or change a principal's limits
    Limit {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// Maximum number of sessions, up to half of the sessions_max setting
        #[arg(long, value_parser = count::<u64>)]
        sessions: Option<u64>,
        /// Maximum number of held and requested locks, up to half of the locks_max setting
        #[arg(long, value_parser = count::<u64>)]
        locks: Option<u64>,
        /// Maximum memory for the principal's sessions, locks, metadata and checkpoints, such as 32MiB
        #[arg(long, value_parser = bytes::<u64>)]
        bytes: Option<u64>,
    },
    /// Replace a principal's access token and print a context with the new one
    Renew {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// How long the previous access token stays valid (0s to 30d)
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1h")]
        overlap: Duration,
        /// Accept client certificates with the principal's name, instead of issuing an access token
        #[arg(long)]
        certificate: bool,
        /// Write the context to this file atomically, so that a failure leaves the file unchanged [default: print it]
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Reject a principal's access tokens and certificates until you renew it
    Revoke {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
        /// End the principal's sessions immediately [default: let them expire after their TTL]
        #[arg(long)]
        end_sessions: bool,
    },
    /// Delete a principal and end its sessions
    Remove {
        /// Name of the principal
        #[arg(value_parser = Principal::new)]
        principal: Principal,
    },
    /// Explain why a principal is or isn't allowed to do something with a lock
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
    /// Permissions, such as 'acquire orders/*'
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
