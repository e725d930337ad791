//! Asks another node for its name, its node ID, its cluster and its leader.
//!
//! Each node chooses its ID itself, so the others must ask for it. In all other calls, the receiver checks that the
//! caller names the receiver's ID, and belongs to the same incarnation of the cluster. This call skips both checks,
//! because the caller uses it to find out these values.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use palisade_core::ids::NodeId;
use palisade_host::dns::{self, Freshness};
use palisade_host::mismatch::{self, Protocol};
use palisade_host::{BoxFuture, channel};
use palisade_proto::raft::v1::peer_client::PeerClient;
use palisade_proto::raft::v1::{IdentifyRequest, IdentifyResponse};
use tokio::time::Instant;
use tonic::{Code, Request, Status};

use crate::error::IdentifyError;
use crate::raft_replica::Replica;

impl Replica {
    /// Requests the identity of the node at `address`, and gives up after `wait`. If `name` is given and the cluster
    /// uses TLS, the node must have a certificate with that name.
    pub fn identify<'a>(
        &'a self,
        name: Option<&'a str>,
        address: &'a str,
        wait: Duration,
    ) -> BoxFuture<'a, Result<IdentifyResponse, IdentifyError>> {
        Box::pin(async move {
            match tokio::time::timeout(wait, self.ask_identity(name, address, wait)).await {
                Ok(Ok(response)) => Ok(response),
                Ok(Err(status)) => Err(self.explain_failure(address, &status).await),
                Err(_) => Err(self.unreachable(address, &format!("no response within {wait:?}"))),
            }
        })
    }

    fn unreachable(&self, address: &str, why: &str) -> IdentifyError {
        IdentifyError::Unreachable {
            address: address.to_owned(),
            why: dns::explain(self.net(), address, why),
        }
    }

    /// Returns why a call to another node has failed.
    pub async fn explain_failure(&self, address: &str, status: &Status) -> IdentifyError {
        match (status.code(), self.find_mismatch(address, status).await) {
            (Code::FailedPrecondition, _) => {
                IdentifyError::Refused { address: address.to_owned(), why: status.message().to_owned() }
            }
            (_, Some(why)) => IdentifyError::Mismatch { address: address.to_owned(), why },
            (_, None) => self.unreachable(address, &mismatch::reason(status)),
        }
    }

    async fn find_mismatch(&self, address: &str, status: &Status) -> Option<String> {
        if status.code() == Code::Unimplemented {
            let text = status.message();
            return Some(
                if text.is_empty() {
                    "it is no peer port of a Palisade node; check the address"
                } else {
                    text
                }
                .to_owned(),
            );
        }
        if self.credentials().has_tls() {
            return mismatch::of_tls_call(&self.net_to(None), address, status).await;
        }
        let why = match mismatch::of_plain_call(self.net(), address, status).await? {
            Protocol::Tls => {
                "it uses TLS, but the calling node runs with --insecure; use that option on all nodes or on none"
            }
            _ => mismatch::NOT_A_NODE,
        };
        Some(why.to_owned())
    }

    /// Returns whether another process with this node's ID responds at `address`. A copy can have all the same settings, so the
    /// only sure sign is that the call didn't arrive here.
    pub fn has_twin_at<'a>(&'a self, address: &'a str, wait: Duration) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let (own, calls) = (self.credentials().identity(), self.calls_from_own_id());
            let before = calls.load(Ordering::Relaxed);
            let found = self.identify(Some(own.name.as_str()), address, wait).await;
            found.is_ok_and(|found| found.node_id == own.node.0) && calls.load(Ordering::Relaxed) == before
        })
    }

    async fn ask_identity(
        &self,
        name: Option<&str>,
        address: &str,
        wait: Duration,
    ) -> Result<IdentifyResponse, Status> {
        let resolved = dns::resolve(self.net(), address, Freshness::Remembered).await?;
        let net = self.credentials().net_to(&resolved.net, name);
        let channel = channel(net, address, wait).map_err(|why| Status::unavailable(why.to_string()))?;
        let own = self.credentials().identity();
        let mut request = Request::new(IdentifyRequest {
            cluster_name: own.cluster.to_string(),
            node_id: own.node.0,
            peer_address: self.introduction().peer_address,
        });
        // The receiver's ID isn't known yet, so 0 is a placeholder.
        self.credentials().stamp(request.metadata_mut(), NodeId(0));
        let response = PeerClient::new(channel).identify(request).await?.into_inner();
        // A remembered address may have been reassigned. This node must neither join a stranger there nor give way to it.
        let is_own_cluster = own.token_base.is_some_and(|base| base.get() == response.token_base);
        if resolved.freshness == Freshness::Remembered && !is_own_cluster {
            return Err(Status::unavailable(
                "the node at its last known address isn't a member of this cluster",
            ));
        }
        Ok(response)
    }

    /// Returns this node's response to an `Identify` call from the node `caller`.
    pub fn describe(&self, caller: NodeId) -> IdentifyResponse {
        let (identity, introduction, status) =
            (self.credentials().identity(), self.introduction(), self.status());
        let leader = status.leader.and_then(|id| self.membership().nodes.remove(&id)).unwrap_or_default();
        let matched = self.followers().get(&caller).and_then(|follower| follower.matched);
        IdentifyResponse {
            cluster_name: identity.cluster.to_string(),
            node_name: identity.name.to_string(),
            node_id: identity.node.0,
            pristine: self.is_pristine(),
            members: introduction.members,
            client_address: introduction.client_address,
            peer_address: introduction.peer_address,
            tokens_above: introduction.tokens_above,
            key_ids: self.credentials().key_ids(),
            cluster_id: identity.cluster_id.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default(),
            token_base: identity.token_base.unwrap_or_default().get(),
            wall_us: self.wall_micros(),
            term: status.term.0,
            leads: self.leadership().borrow().leads,
            voters: self
                .members()
                .into_iter()
                .filter(|(_, _, votes)| *votes)
                .map(|(_, node, _)| node.peer_address)
                .collect(),
            has_majority: self.quorum_age().is_some_and(|age| age <= self.stretch(Duration::from_secs(1))),
            leader_name: leader.name,
            leader_address: leader.peer_address,
            // The last committed entry that the caller has acknowledged to this node. If the caller's log ends before it,
            // the caller's disk is an old copy. Only committed entries count, because a later leader may have removed
            // the others from the caller's log.
            confirmed: matched.map_or(0, |matched| matched.min(status.committed).0),
            committed: status.committed.0,
            init: introduction.init.filter(|(_, until)| Instant::now() < *until).map(|(wish, _)| wish),
            newest_version: crate::newest_version().0.into(),
        }
    }
}
