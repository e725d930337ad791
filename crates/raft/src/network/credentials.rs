//! Checks that calls between nodes reach the right node of the right cluster (docs/internals/spec.md, section 11).
//!
//! The gRPC metadata of each call names the caller, its cluster and the intended receiver. `Credentials::stamp` adds
//! this metadata, and `Credentials::admit` checks it on the receiver. This detects wrong addresses, mixed clusters and
//! swapped data directories. It doesn't authenticate the caller: `caller.rs` does that with the caller's certificate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_core::table::LockTable;
use palisade_host::SharedNet;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::engine::{Engine, Identity};
use crate::replica::PeerKeys;
use crate::types::StoredMembership;

// The keys of the gRPC metadata.
const CLUSTER: &str = "palisade-cluster";
const CLUSTER_ID: &str = "palisade-cluster-id";
const TOKEN_BASE: &str = "palisade-token-base";
/// Its value proves that the caller has the cluster key. Only `has_proof` checks it; `admit` doesn't.
const PROOF: &str = "palisade-proof";
const FROM: &str = "palisade-from";
const TO: &str = "palisade-to";

/// Maximum number of different errors that are logged. Each is logged once.
const LOGGED_MAX: usize = 64;

/// A stranger is forgotten after this time without a call. A leader asks for a silent follower twice as often.
const STRANGER_KEPT: Duration = Duration::from_secs(10);

/// A caller that has the data of a cluster with this node's cluster name, which this node lacks. So this node has probably lost its
/// data, and the caller still counts it as a member.
#[derive(Clone, Debug)]
pub struct Stranger {
    /// The peer address of the last stranger that has sent one.
    pub address: Option<String>,
    called: Instant,
}

/// The identity that a node sends to others with each call.
pub struct Credentials {
    identity: RwLock<Identity>,
    engine: Arc<dyn Engine>,
    /// `None` if the cluster runs without TLS.
    keys: Option<Arc<dyn PeerKeys>>,
    /// The reasons for rejected calls that were already logged.
    logged: Mutex<BTreeSet<String>>,
    stranger: Mutex<Option<Stranger>>,
}

impl Credentials {
    pub(crate) fn new(identity: Identity, engine: Arc<dyn Engine>, keys: Option<Arc<dyn PeerKeys>>) -> Self {
        Self {
            identity: RwLock::new(identity),
            engine,
            keys,
            logged: Mutex::default(),
            stranger: Mutex::default(),
        }
    }

    pub fn identity(&self) -> Identity {
        self.identity.read().clone()
    }

    /// Updates the saved identity from the applied entries: the cluster ID, the token base, and whether this node has
    /// become a member. Once they are set, these values never change.
    pub(crate) fn record(&self, table: &LockTable, members: &StoredMembership) {
        let Some(cluster) = &table.header().identity else { return };
        self.update(|identity| {
            identity.cluster_id.get_or_insert(cluster.cluster);
            identity.token_base.get_or_insert(table.header().token_base);
            identity.has_joined |= members.membership().get_node(&identity.node.0).is_some();
        });
    }

    /// Saves that the leader has accepted this node as a member. `record` would notice that only after this node has
    /// copied the log. An admin may remove the node before then. The node sends `has_joined` with each request to
    /// join, so the leader can tell a removed node from a new one, and refuses to add it again.
    pub fn record_join(&self) {
        self.update(|identity| identity.has_joined = true);
    }

    fn update(&self, change: impl FnOnce(&mut Identity)) {
        let mut identity = self.identity.write();
        let before = identity.clone();
        change(&mut identity);
        if *identity != before {
            // There is no need to wait for this write. If it fails, the engine reports that itself. If a crash loses
            // it, `record` saves the values again when the entries are applied after the restart.
            self.engine.save_identity(identity.clone(), Box::new(|_| {}));
        }
    }

    /// Adds TLS to `net`, if the cluster uses it. Connections then succeed only if the other side has the certificate
    /// of the node `name`, or of any node of the cluster if `name` is `None`.
    pub(crate) fn net_to(&self, net: &SharedNet, name: Option<&str>) -> SharedNet {
        self.keys.as_ref().map_or_else(|| net.clone(), |keys| keys.secure(net.clone(), name))
    }

    /// A node sends its proof only over TLS.
    pub(super) fn has_tls(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.proof().is_some())
    }

    pub(super) fn key_ids(&self) -> Vec<String> {
        self.keys.as_ref().map(|keys| keys.key_ids()).unwrap_or_default()
    }

    /// Returns whether the caller with this name has proved that it has the cluster key.
    pub(super) fn has_proof(&self, name: &str, metadata: &MetadataMap) -> bool {
        let proof = metadata.get(PROOF).and_then(|value| value.to_str().ok());
        self.keys.as_ref().zip(proof).is_some_and(|(keys, proof)| keys.is_proof_of(name, proof))
    }

    /// Adds the credentials for a call to node `to`.
    pub fn stamp(&self, metadata: &mut MetadataMap, to: NodeId) {
        let identity = self.identity.read();
        let mut put = |key: &'static str, value: String| {
            if let Ok(value) = value.parse() {
                metadata.insert(key, value);
            }
        };
        put(CLUSTER, escape(identity.cluster.as_str()));
        put(FROM, identity.node.to_string());
        put(TO, to.to_string());
        if let Some((id, base)) = identity.cluster_id.zip(identity.token_base) {
            put(CLUSTER_ID, id.to_string());
            put(TOKEN_BASE, base.get().to_string());
        }
        if let Some(proof) = self.keys.as_ref().and_then(|keys| keys.proof()) {
            put(PROOF, proof);
        }
    }

    /// Returns the calling node. Fails if the call isn't for this node of this cluster.
    pub(super) fn admit(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        self.check(metadata).map_err(|why| {
            self.note_stranger(metadata, None);
            self.reject(why)
        })
    }

    /// Remembers the caller if it is a [`Stranger`].
    pub(super) fn note_stranger(&self, metadata: &MetadataMap, address: Option<&str>) {
        let get = |key| metadata.get(key).and_then(|value| value.to_str().ok());
        let identity = self.identity();
        let own_base = identity.token_base.map(|base| base.get().to_string());
        if get(CLUSTER) == Some(&escape(identity.cluster.as_str()))
            && get(TOKEN_BASE).is_some_and(|base| Some(base) != own_base.as_deref())
        {
            let address = address.filter(|address| !address.is_empty()).map(str::to_owned);
            let address = address.or_else(|| self.stranger.lock().as_ref()?.address.clone());
            *self.stranger.lock() = Some(Stranger { address, called: Instant::now() });
        }
    }

    /// Returns the stranger that has called recently, if any.
    pub fn stranger(&self) -> Option<Stranger> {
        self.stranger.lock().clone().filter(|stranger| stranger.called.elapsed() < STRANGER_KEPT)
    }

    /// Returns whether a stranger has called since this node started.
    pub fn has_met_stranger(&self) -> bool {
        self.stranger.lock().is_some()
    }

    /// Returns the error for a call that this node rejects. Logs each reason only once, so that callers can't flood the log.
    pub(super) fn reject(&self, why: String) -> Status {
        let mut logged = self.logged.lock();
        if logged.len() < LOGGED_MAX && logged.insert(why.clone()) {
            tracing::warn!(why, "rejected a call of another node");
        }
        Status::failed_precondition(why)
    }

    fn check(&self, metadata: &MetadataMap) -> Result<NodeId, String> {
        let get = |key| metadata.get(key).and_then(|value| value.to_str().ok());
        let required = |key| get(key).ok_or_else(|| format!("the metadata {key} is missing"));
        let identity = self.identity.read();
        let from: u64 = required(FROM)?.parse().map_err(|_| format!("{FROM} is not a node ID"))?;
        let cluster = required(CLUSTER)?;
        if cluster != escape(identity.cluster.as_str()) {
            return Err(format!(
                "node {from} belongs to cluster {cluster}, but this node to {}",
                identity.cluster
            ));
        }
        // A node without a cluster ID has not applied the bootstrap of the cluster yet.
        if let (Some(theirs), Some(ours)) = (get(CLUSTER_ID), identity.cluster_id)
            && theirs != ours.to_string()
        {
            return Err(format!(
                "node {from} belongs to the cluster with ID {theirs}, but this node to {ours}"
            ));
        }
        // Each bootstrap chooses a new token base, so it identifies the incarnation.
        if let (Some(theirs), Some(ours)) = (get(TOKEN_BASE), identity.token_base)
            && theirs != ours.get().to_string()
        {
            return Err(format!("node {from} belongs to another incarnation of this cluster"));
        }
        let to = required(TO)?;
        if to != identity.node.to_string() {
            return Err(format!("node {from} called node {to}, but this is node {}", identity.node));
        }
        if from == identity.node.0 {
            return Err(format!("node {from} called itself, or two nodes have the same ID"));
        }
        Ok(NodeId(from))
    }
}

/// Replaces characters that gRPC metadata doesn't allow by %XX.
fn escape(name: &str) -> String {
    let mut text = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_graphic() && byte != b'%' {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{ClusterId, ClusterName, NodeName};
    use palisade_core::token::TokenBase;

    use super::*;
    use crate::MemoryEngine;

    fn credentials(node: u64, cluster: &str, id: Option<u8>) -> Credentials {
        let identity = Identity {
            node: NodeId(node),
            name: NodeName::new("a").expect("a valid name"),
            cluster: ClusterName::new(cluster).expect("a valid name"),
            cluster_id: id.map(|byte| ClusterId([byte; 16])),
            token_base: id.and(TokenBase::new(7)),
            has_joined: false,
        };
        Credentials::new(identity, Arc::new(MemoryEngine::new(Duration::ZERO)), None)
    }

    fn call(from: &Credentials, to: u64, at: &Credentials) -> Result<NodeId, String> {
        let mut metadata = MetadataMap::new();
        from.stamp(&mut metadata, NodeId(to));
        at.admit(&metadata).map_err(|status| status.message().to_owned())
    }

    #[test]
    fn only_calls_of_the_same_cluster_are_admitted() {
        // The name of the cluster has characters that must be escaped in gRPC metadata.
        let receiver = credentials(2, "häuser one", Some(1));
        assert_eq!(call(&credentials(1, "häuser one", Some(1)), 2, &receiver), Ok(NodeId(1)));
        assert_eq!(call(&credentials(1, "häuser one", None), 2, &receiver), Ok(NodeId(1)));
        let earlier_incarnation = credentials(1, "häuser one", Some(1));
        earlier_incarnation.identity.write().token_base = TokenBase::new(6);
        // In order: another incarnation, another cluster name, another cluster ID, a call that is meant for node 3, and
        // a caller with the receiver's own ID.
        for (from, to) in [
            (earlier_incarnation, 2),
            (credentials(1, "other", Some(1)), 2),
            (credentials(1, "häuser one", Some(9)), 2),
            (credentials(1, "häuser one", Some(1)), 3),
            (credentials(2, "häuser one", Some(1)), 2),
        ] {
            assert!(call(&from, to, &receiver).is_err());
        }
        let missing = receiver.admit(&MetadataMap::new()).expect_err("there are no credentials");
        assert_eq!(missing.code(), tonic::Code::FailedPrecondition);
    }
}
