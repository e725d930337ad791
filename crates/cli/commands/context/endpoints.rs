//! Chooses the endpoints for a new context or kubeconfig. The context in use may still list nodes that have been replaced.

use palisade_client::{CallError, Client};
use palisade_proto::v1;

use crate::args::Globals;
use crate::commands::status::{Scope, ask_each_endpoint, of_cluster};
use crate::exit::failure::Failure;

/// Returns the known endpoints without removed nodes, followed by the other members.
///
/// If no endpoint is an address that a member advertises, the user reaches the nodes in another way, such as a load balancer or
/// published ports. The endpoints then stay as they are, as they do if the cluster doesn't respond.
pub(crate) async fn current(globals: &Globals, client: &Client) -> Result<Vec<String>, Failure> {
    let in_use = globals.context()?;
    // The user has named the one address to use.
    if globals.endpoints.len() == 1 {
        return Ok(in_use.context.endpoints);
    }
    let mut endpoints = in_use.known_endpoints();
    let Ok(status @ v1::GetStatusResponse { serving: true, .. }) = of_cluster(globals, client).await else {
        return Ok(endpoints);
    };
    let members: Vec<&String> =
        status.nodes.iter().map(|node| &node.client_address).filter(|address| !address.is_empty()).collect();
    let others: Vec<String> =
        endpoints.iter().filter(|endpoint| !members.contains(endpoint)).cloned().collect();
    if others.len() == endpoints.len() {
        return Ok(endpoints);
    }
    // Only a response tells another name for a member from the address of a removed node.
    for (other, response) in ask_each_endpoint(globals, others, Scope::Node).await? {
        if !is_from_member(&response, &status) {
            endpoints.retain(|endpoint| *endpoint != other);
        }
    }
    for member in members {
        if !endpoints.contains(member) {
            endpoints.push(member.clone());
        }
    }
    Ok(endpoints)
}

fn is_from_member(
    response: &Result<v1::GetStatusResponse, CallError>,
    cluster: &v1::GetStatusResponse,
) -> bool {
    let is_member = |node: &v1::Node| cluster.nodes.iter().any(|member| member.id == node.id);
    response
        .as_ref()
        .is_ok_and(|local| local.incarnation == cluster.incarnation && local.nodes.iter().all(is_member))
}
