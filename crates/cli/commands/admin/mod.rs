//! `palisade admin`: manages locks, sessions, nodes and the settings of the cluster.

mod nodes;
mod settings;
mod take;
mod upgrade;

use clap::Subcommand;

use self::nodes::{MoveLeaderArgs, RemoveNodeArgs};
use self::settings::{DelayRuleArgs, SettingsArgs};
use self::take::{BreakArgs, CapacityArgs, EndSessionArgs};
use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade admin`
#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    /// Take a lock away from its holder
    Break(BreakArgs),
    /// End a session, causing it to lose all its locks
    EndSession(EndSessionArgs),
    /// Change the number of slots in a lock that is in use
    Capacity(CapacityArgs),
    /// Set the allowed lock-delay range for all locks with a prefix
    DelayRule(DelayRuleArgs),
    /// Remove nodes from the cluster
    RemoveNode(RemoveNodeArgs),
    /// Transfer leadership to another node
    MoveLeader(MoveLeaderArgs),
    /// Show or change cluster settings
    Settings(SettingsArgs),
    /// Raise the cluster version now, once every node has been upgraded
    #[command(after_help = upgrade::HELP)]
    Upgrade,
}

pub(crate) async fn run(globals: &Globals, command: &AdminCommand) -> Result<Exit, Failure> {
    match command {
        AdminCommand::Break(arguments) => take::break_lock(globals, arguments).await,
        AdminCommand::EndSession(arguments) => take::end_session(globals, arguments).await,
        AdminCommand::Capacity(arguments) => take::set_capacity(globals, arguments).await,
        AdminCommand::RemoveNode(arguments) => nodes::remove(globals, arguments).await,
        AdminCommand::MoveLeader(arguments) => nodes::move_leader(globals, arguments).await,
        AdminCommand::DelayRule(arguments) => settings::delay_rule(globals, arguments).await,
        AdminCommand::Settings(arguments) => settings::settings(globals, arguments).await,
        AdminCommand::Upgrade => upgrade::run(globals).await,
    }
}
