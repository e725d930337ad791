//! Creates a cluster from nodes with empty disks, as `palisade init` does, but without the cost of another process.

use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, init_response::State};

use super::unary::{is_transient, status_name};
use super::{Live, eventually, root_channel, soon};
use crate::cluster::ProcessCluster;

/// Creates the cluster through one node, unless a cluster exists. All members that this node lists must have been started.
pub async fn init(cluster: &ProcessCluster, node: usize) {
    let mut client = LockServiceClient::new(root_channel(cluster, node));
    eventually("the cluster is created", async || {
        let request = v1::InitRequest { request_id: 1, restores: false, last_token: 0 };
        let response = match soon("the node responds", client.init(request)).await {
            Err(status) if is_transient(&status) || status_name(&status) == "RATE_LIMITED" => return None,
            result => result.unwrap().into_inner(),
        };
        match response.state() {
            State::Waiting => None,
            State::Ready | State::Exists => Some(()),
            State::Unspecified | State::Restoring | State::Refused => panic!("Init failed: {response:?}"),
        }
    })
    .await;
}

impl Live {
    /// Creates the cluster from its started nodes, and waits until all are ready.
    pub async fn init(&self) {
        init(&self.cluster, 0).await;
        self.ready().await;
    }
}
