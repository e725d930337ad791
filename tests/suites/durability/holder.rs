//! A test client that sends one unary call at a time. So the system calls that a node makes between a request and its response
//! belong to that request.

use std::time::Duration;

use palisade_proto::v1::{self, lock_service_client::LockServiceClient};
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::{Channel, root_channel};

use super::with_timeout;

/// After this time, a call counts as lost.
const RESPONSE_WAIT: Duration = Duration::from_secs(5);

/// A session that uses one node.
pub(crate) struct Holder {
    channel: Channel,
    /// The secret key that proves ownership of the session.
    key: String,
    /// The request number of the next acquire request.
    next_number: u64,
}

impl Holder {
    /// Opens a session, and retries until the cluster is ready. The TTL is an hour, so the session needs no keepalives.
    pub(crate) async fn open(cluster: &ProcessCluster, node: usize) -> Self {
        let channel = root_channel(cluster, node);
        let key = format!("the holder of process {}", std::process::id());
        let opened = with_timeout("a session is opened", async {
            loop {
                match open(&channel, &key).await {
                    Ok(()) => return,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        });
        opened.await;
        Self { channel, key, next_number: 1 }
    }

    /// Uses another node from now on.
    pub(crate) fn use_node(&mut self, cluster: &ProcessCluster, node: usize) {
        self.channel = root_channel(cluster, node);
    }

    /// Acquires a free lock, and returns its token. After an error, the outcome is unknown.
    pub(crate) async fn acquire(&mut self, lock: &str) -> Result<u64, String> {
        let part = v1::LockPart { lock: lock.to_owned(), ..v1::LockPart::default() };
        let acquire = v1::AcquireRequest {
            key: self.key.clone(),
            number: self.next_number,
            locks: vec![part],
            ..v1::AcquireRequest::default()
        };
        self.next_number += 1;
        let call = async {
            let mut service = LockServiceClient::new(self.channel.clone());
            Ok(service.acquire(acquire).await.map_err(|status| status.to_string())?.into_inner().token)
        };
        tokio::time::timeout(RESPONSE_WAIT, call).await.unwrap_or_else(|_| Err("no response".to_owned()))
    }

    /// Acquires a free lock, and repeats the request until it has the token.
    pub(crate) async fn acquire_with_retries(&mut self, lock: &str) -> u64 {
        let number = self.next_number;
        with_timeout("a free lock is granted", async {
            loop {
                // Retry with the same request number, because the failed request may have taken effect. A request with a new
                // number would be a new acquisition, and would find the lock held.
                self.next_number = number;
                match self.acquire(lock).await {
                    Ok(token) => return token,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        })
        .await
    }

    /// Acquires `count` locks, one after the other. Returns their names and tokens.
    pub(crate) async fn acquire_many(&mut self, prefix: &str, count: usize) -> Vec<(String, u64)> {
        let mut held = Vec::new();
        for number in 0..count {
            let lock = format!("{prefix}-{number:04}");
            let token = self.acquire_with_retries(&lock).await;
            held.push((lock, token));
        }
        held
    }

    /// Returns the token of the current holder, or `None` if the lock is not held.
    pub(crate) async fn token(&self, lock: &str) -> Option<u64> {
        with_timeout("the lock can be read", async {
            loop {
                if let Some(lock) = get_lock(&self.channel, lock).await {
                    return lock.held.then_some(lock.token);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
        .await
    }
}

async fn open(channel: &Channel, key: &str) -> Result<(), String> {
    let mut service = LockServiceClient::new(channel.clone());
    let open = v1::OpenSessionRequest { key: key.to_owned(), client: "a test".to_owned(), ttl_ms: 3_600_000 };
    let opened = tokio::time::timeout(RESPONSE_WAIT, service.open_session(open)).await;
    opened.map_err(|_| "no response".to_owned())?.map(drop).map_err(|status| status.to_string())
}

async fn get_lock(channel: &Channel, lock: &str) -> Option<v1::Lock> {
    let mut service = LockServiceClient::new(channel.clone());
    let call = service.get_lock(v1::GetLockRequest { lock: lock.to_owned() });
    tokio::time::timeout(RESPONSE_WAIT, call).await.ok()?.ok()?.into_inner().lock
}

/// Returns the index of the leader that `node` reports, or `None` if it knows no leader or doesn't respond.
pub(crate) async fn leader(cluster: &ProcessCluster, node: usize) -> Option<usize> {
    let channel = root_channel(cluster, node);
    let mut service = LockServiceClient::new(channel);
    let call = service.get_status(v1::GetStatusRequest { local: true });
    let response = tokio::time::timeout(RESPONSE_WAIT, call).await.ok()?.ok()?.into_inner();
    cluster.nodes().iter().position(|node| node.name == response.leader)
}
