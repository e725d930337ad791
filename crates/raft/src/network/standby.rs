//! Opens the connections to another voter before an election needs them.
//!
//! Followers send each other no Raft messages. A new connection takes two round trips more than a call, and a new leader needs
//! two connections, one after the other. On a slow link, its first pre-vote would also be too old for the rule in `elections.rs`
//! that prevents split votes.

use futures_util::future::join;
use futures_util::stream;
use palisade_core::ids::NodeId;
use palisade_host::BoxFuture;
use palisade_proto::raft::v1::Body;
use palisade_proto::raft::v1::peer_client::PeerClient;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::raft_replica::Replica;

impl Replica {
    /// Opens both connections to a member, unless they are open. It ignores failures, because each later call connects again.
    pub fn connect_to(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(peer) = self.membership().nodes.remove(&node) else { return };
            let Ok(connections) = self.directory().connect(node.0, &peer) else { return };
            let calls = join(
                self.append_nothing(node, connections.small),
                self.append_nothing(node, connections.bulk),
            );
            let _ = tokio::time::timeout(self.timeouts().stalled(), calls).await;
        })
    }

    /// Only a call opens a connection. This one has no effect, in any release.
    async fn append_nothing(&self, node: NodeId, mut client: PeerClient<Channel>) -> Result<(), Status> {
        let mut request = Request::new(stream::empty::<Body>());
        self.credentials().stamp(request.metadata_mut(), node);
        client.append(request).await?.into_inner().message().await.map(drop)
    }
}
