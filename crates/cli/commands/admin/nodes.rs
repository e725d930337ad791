//! `palisade admin remove-node` and `palisade admin move-leader`.

use anyhow::anyhow;
use clap::Args;
use palisade_client::Client;
use palisade_proto::v1::node::Role;

use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// `palisade admin remove-node`
#[derive(Debug, Args)]
#[command(after_help = "\
A removed node exits within a few seconds. If this command is interrupted, you can safely rerun it.

Exit codes: 0 removed or not a member, 1 too few voters would remain, 3 no response in time.")]
pub(crate) struct RemoveNodeArgs {
    /// Names of the nodes to remove
    #[arg(value_name = "NODE", required = true)]
    names: Vec<String>,
}

/// `palisade admin move-leader`
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 the node is the leader, 1 it isn't a voter or hasn't caught up, 3 no response in time."
)]
pub(crate) struct MoveLeaderArgs {
    /// Name of the new leader [default: the follower with the most log entries]
    #[arg(value_name = "NODE")]
    name: Option<String>,
}

pub(super) async fn remove(globals: &Globals, arguments: &RemoveNodeArgs) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    let before = client.status(false).await?.nodes;
    let response = client.remove_nodes(arguments.names.clone()).await?;
    let result = |name: &String| match before.iter().any(|node| node.name == *name) {
        true => format!("{name} removed. "),
        false => format!("{name} is not a member. "),
    };
    let results: String = arguments.names.iter().map(result).collect();
    Output::new(globals).print(|_| format!("{results}Voters: {}.", response.voters.join(" ")), &response)?;
    Ok(Exit::OK)
}

pub(super) async fn move_leader(globals: &Globals, arguments: &MoveLeaderArgs) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    let name = match &arguments.name {
        Some(name) => name.clone(),
        None => best_follower(&client).await?,
    };
    let response = client.move_leader(&name).await?;
    Output::new(globals).print(|_| format!("{name} is the leader."), &response)?;
    Ok(Exit::OK)
}

/// Returns the name of the follower that has applied the most log entries.
async fn best_follower(client: &Client) -> Result<String, Failure> {
    let followers =
        client.status(false).await?.nodes.into_iter().filter(|node| node.role() == Role::Follower);
    let best = followers.max_by_key(|node| node.applied).map(|node| node.name);
    best.ok_or_else(|| {
        Failure::new(Exit::NO, anyhow!("no follower is reachable; `palisade status` shows the nodes"))
    })
}
