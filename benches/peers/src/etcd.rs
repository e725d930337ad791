//! The backend `etcd-lock`: etcd with the `Lock` and `Unlock` calls of its v3lock API.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use async_trait::async_trait;
use etcd_client::{Client, ConnectOptions, LeaseKeepAliveStream, LeaseKeeper, LockOptions};
use futures::future::join_all;

use crate::backend::{Backend, Grant, IfHeld, LeaseGroup, Session, add_to_counter};
use crate::http;

/// Number of leases that are opened at the same time.
const OPENINGS: usize = 64;

pub(crate) struct Etcd {
    pub(crate) endpoints: Vec<String>,
    pub(crate) ttl: Duration,
}

struct EtcdSession {
    client: Client,
    lease: i64,
}

async fn connect(endpoint: &str) -> Result<Client> {
    let options = ConnectOptions::new().with_connect_timeout(Duration::from_secs(3));
    Ok(Client::connect([format!("http://{endpoint}")], Some(options)).await?)
}

fn seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX)
}

/// The metrics to read from each node, and their names in the results. Lines are matched by prefix, so a trailing space
/// excludes metrics with longer names. The last metric has no such space, because labels follow its name.
const METRICS: [(&str, &str); 6] = [
    ("etcd_disk_wal_fsync_duration_seconds_count ", "wal_fsyncs"),
    ("etcd_disk_wal_fsync_duration_seconds_sum ", "wal_fsync_s"),
    ("etcd_disk_backend_commit_duration_seconds_count ", "bolt_commits"),
    ("etcd_disk_backend_commit_duration_seconds_sum ", "bolt_commit_s"),
    ("etcd_server_proposals_committed_total ", "proposals_applied_nodes"),
    ("etcd_network_peer_sent_bytes_total", "peer_bytes"),
];

#[async_trait]
impl Backend for Etcd {
    async fn open(&self, node: usize) -> Result<Arc<dyn Session>> {
        let mut client = connect(&self.endpoints[node % self.endpoints.len()]).await?;
        let lease = client.lease_grant(seconds(self.ttl), None).await?.id();
        // The Rust library doesn't send keepalives by itself, unlike etcd's Go client.
        let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
        let period = self.ttl / 3;
        tokio::spawn(async move {
            while keeper.keep_alive().await.is_ok() && matches!(responses.message().await, Ok(Some(_))) {
                tokio::time::sleep(period).await;
            }
        });
        Ok(Arc::new(EtcdSession { client, lease }))
    }

    async fn open_leases(&self, node: usize, count: usize, ttl: Duration) -> Result<Box<dyn LeaseGroup>> {
        let client = connect(&self.endpoints[node % self.endpoints.len()]).await?;
        let mut leases = Vec::new();
        while leases.len() < count {
            let openings = (0..(count - leases.len()).min(OPENINGS)).map(|_| {
                let mut client = client.lease_client();
                async move { client.grant(seconds(ttl), None).await.map(|response| response.id()) }
            });
            for lease in join_all(openings).await {
                leases.push(lease?);
            }
        }
        // Like etcd's Go client, use one stream for all leases of the connection.
        let (keeper, responses) = client.lease_client().keep_alive(leases[0]).await?;
        Ok(Box::new(EtcdLeases { keeper, responses, leases, _client: client }))
    }

    async fn counters(&self) -> Vec<(String, f64)> {
        let mut counters = Vec::new();
        for endpoint in &self.endpoints {
            let body = http::get(endpoint, "/metrics").await.unwrap_or_default();
            for (metric, name) in METRICS {
                let values = body.lines().filter(|line| line.starts_with(metric));
                for value in values.filter_map(|line| line.rsplit(' ').next()?.parse().ok()) {
                    add_to_counter(&mut counters, name, value);
                }
            }
        }
        counters
    }
}

/// Returns the index of the leader in `endpoints`.
pub(crate) async fn leader(endpoints: &[String]) -> Result<usize> {
    for (node, endpoint) in endpoints.iter().enumerate() {
        let status = async {
            let status = connect(endpoint).await?.status().await?;
            Ok::<_, anyhow::Error>((status.leader(), status.header().map_or(0, |header| header.member_id())))
        };
        if let Ok(Ok((leader, own))) = tokio::time::timeout(Duration::from_secs(2), status).await
            && leader != 0
            && leader == own
        {
            return Ok(node);
        }
    }
    Err(anyhow!("there is no leader"))
}

/// Returns the number of healthy nodes.
pub(crate) async fn healthy(endpoints: &[String]) -> usize {
    let mut healthy = 0;
    for endpoint in endpoints {
        let response = tokio::time::timeout(Duration::from_secs(1), http::get(endpoint, "/health")).await;
        healthy += usize::from(matches!(response, Ok(Ok(body)) if body.contains("true")));
    }
    healthy
}

#[async_trait]
impl Session for EtcdSession {
    async fn acquire(&self, lock: &str, _if_held: IfHeld) -> Result<Grant> {
        let options = LockOptions::new().with_lease(self.lease);
        let response = self.client.lock_client().lock(lock, Some(options)).await?;
        let token = response.header().map_or(0, |header| header.revision()).unsigned_abs();
        Ok(Grant { lock: lock.to_owned(), key: response.key().to_vec(), token, ..Grant::default() })
    }

    async fn release(&self, grant: Grant) -> Result<()> {
        self.client.lock_client().unlock(grant.key).await?;
        Ok(())
    }

    async fn check(&self, grant: &Grant) -> Result<bool> {
        // The key exists as long as the lock is held, and etcd's reads are linearizable by default. The comparison
        // is `<=` because the token is the revision of the lock response, which can be later than the creation of the key.
        let found = self.client.kv_client().get(grant.key.clone(), None).await?;
        Ok(found.kvs().first().is_some_and(|pair| pair.create_revision().unsigned_abs() <= grant.token))
    }
}

struct EtcdLeases {
    keeper: LeaseKeeper,
    responses: LeaseKeepAliveStream,
    leases: Vec<i64>,
    _client: Client,
}

#[async_trait]
impl LeaseGroup for EtcdLeases {
    fn len(&self) -> usize {
        self.leases.len()
    }

    async fn renew(&mut self, from: usize, to: usize) -> Result<u64> {
        let leases = self.leases[from..to].to_vec();
        let count = leases.len();
        let sender = self.keeper.sender.clone();
        let send = async move {
            for id in leases {
                LeaseKeeper { id, sender: sender.clone() }.keep_alive().await?;
            }
            Ok::<_, anyhow::Error>(())
        };
        let responses = &mut self.responses;
        let receive = async move {
            let mut renewed = 0;
            for _ in 0..count {
                let response = responses.message().await?.ok_or_else(|| anyhow!("the stream was closed"))?;
                renewed += u64::from(response.ttl() > 0);
            }
            Ok::<u64, anyhow::Error>(renewed)
        };
        let (sent, renewed) = tokio::join!(send, receive);
        sent?;
        renewed
    }
}
