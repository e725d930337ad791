//! The backend `zk`: ZooKeeper with its standard lock recipe. To acquire, a client creates an ephemeral sequential znode below
//! the lock's znode, and waits until all earlier znodes there are gone. To release, it deletes its znode.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error};

use crate::backend::{Backend, Grant, IfHeld, LeaseGroup, Session, add_to_counter};

/// Number of lock znodes that are created at the same time.
const PARALLEL_CREATES: usize = 128;
/// Number of connections that are opened at the same time.
const PARALLEL_CONNECTS: usize = 64;
/// The metrics to read from each server, and their names in the results.
const METRICS: [(&str, &str); 4] = [
    ("zk_cnt_fsynctime\t", "fsyncs"),
    ("zk_sum_fsynctime\t", "fsync_ms"),
    ("zk_cnt_proposal_latency\t", "proposals"),
    ("zk_sync_processor_batch_size\t", "batch"),
];

pub(crate) struct ZooKeeper {
    pub(crate) endpoints: Vec<String>,
    pub(crate) ttl: Duration,
}

fn persistent() -> CreateOptions<'static> {
    CreateMode::Persistent.with_acls(Acls::anyone_all())
}

/// Returns all parent znodes of these locks, without duplicates.
fn folders(locks: &[String]) -> Vec<String> {
    let mut folders: Vec<String> = locks
        .iter()
        .flat_map(|lock| lock.match_indices('/').map(move |(at, _)| format!("/{}", &lock[..at])))
        .collect();
    folders.sort();
    folders.dedup();
    folders
}

#[async_trait]
impl Backend for ZooKeeper {
    async fn open(&self, node: usize) -> Result<Arc<dyn Session>> {
        let endpoint = &self.endpoints[node % self.endpoints.len()];
        let client = Client::connector().with_session_timeout(self.ttl).connect(endpoint).await?;
        Ok(Arc::new(ZooKeeperSession { client }))
    }

    async fn prepare(&self, locks: &[String]) -> Result<()> {
        let client = Client::connect(&self.endpoints[0]).await?;
        let options = persistent();
        let ignore_existing = |created: Result<(), Error>| match created {
            Ok(()) | Err(Error::NodeExists) => Ok(()),
            Err(error) => Err(error),
        };
        for folder in folders(locks) {
            ignore_existing(client.mkdir(&folder, &options).await)?;
        }
        for chunk in locks.chunks(PARALLEL_CREATES) {
            let (client, options) = (&client, &options);
            let creating = chunk.iter().map(|lock| async move {
                client.create(&format!("/{lock}"), b"", options).await.map(|_| ())
            });
            for created in join_all(creating).await {
                ignore_existing(created)?;
            }
        }
        Ok(())
    }

    /// Each ZooKeeper session has its own connection. These sessions use plain sockets instead of the client library, to
    /// save CPU time in the load generator.
    async fn open_leases(&self, node: usize, count: usize, ttl: Duration) -> Result<Box<dyn LeaseGroup>> {
        let endpoint = &self.endpoints[node % self.endpoints.len()];
        let mut sockets = Vec::new();
        while sockets.len() < count {
            let openings =
                (0..(count - sockets.len()).min(PARALLEL_CONNECTS)).map(|_| open_raw_session(endpoint, ttl));
            for socket in join_all(openings).await {
                sockets.push(socket?);
            }
        }
        Ok(Box::new(ZooKeeperLeases { sockets }))
    }

    async fn counters(&self) -> Vec<(String, f64)> {
        let mut counters = Vec::new();
        for endpoint in &self.endpoints {
            let body = four_letter_command(endpoint, "mntr").await.unwrap_or_default();
            for (metric, name) in METRICS {
                let value = body.lines().find_map(|line| line.strip_prefix(metric)?.trim().parse().ok());
                if let Some(value) = value {
                    add_to_counter(&mut counters, name, value);
                }
            }
        }
        counters
    }
}

/// Opens a session with a connect request of ZooKeeper's protocol, and returns its connection.
async fn open_raw_session(endpoint: &str, ttl: Duration) -> Result<TcpStream> {
    let mut socket = TcpStream::connect(endpoint).await?;
    socket.set_nodelay(true)?;
    let mut connect = Vec::new();
    connect.extend_from_slice(&44i32.to_be_bytes()); // length of the rest
    connect.extend_from_slice(&0i32.to_be_bytes()); // protocol
    connect.extend_from_slice(&0i64.to_be_bytes()); // last zxid
    connect.extend_from_slice(&i32::try_from(ttl.as_millis())?.to_be_bytes());
    connect.extend_from_slice(&0i64.to_be_bytes()); // session
    connect.extend_from_slice(&16i32.to_be_bytes()); // length of the password
    connect.extend_from_slice(&[0u8; 16]); // password
    socket.write_all(&connect).await?;
    let length = usize::try_from(socket.read_i32().await?)?;
    let mut response = vec![0u8; length];
    socket.read_exact(&mut response).await?;
    // The response contains the protocol version and then the TTL, which is 0 if the session was rejected.
    let granted = response.get(4..8).and_then(|bytes| bytes.try_into().ok()).map_or(0, i32::from_be_bytes);
    ensure!(granted > 0, "ZooKeeper rejected the session");
    Ok(socket)
}

/// Sends one of ZooKeeper's four-letter admin commands, such as `mntr`, and returns the response.
async fn four_letter_command(endpoint: &str, command: &str) -> Result<String> {
    let response = async {
        let mut socket = TcpStream::connect(endpoint).await?;
        socket.write_all(command.as_bytes()).await?;
        let mut response = String::new();
        socket.read_to_string(&mut response).await?;
        Ok::<_, anyhow::Error>(response)
    };
    tokio::time::timeout(Duration::from_secs(2), response).await?
}

/// Returns the index of the leader in `endpoints`.
pub(crate) async fn leader(endpoints: &[String]) -> Result<usize> {
    for (node, endpoint) in endpoints.iter().enumerate() {
        if four_letter_command(endpoint, "srvr").await.is_ok_and(|response| response.contains("Mode: leader"))
        {
            return Ok(node);
        }
    }
    Err(anyhow!("there is no leader"))
}

/// Returns the number of nodes that are the leader or a follower.
pub(crate) async fn serving(endpoints: &[String]) -> usize {
    let mut serving = 0;
    for endpoint in endpoints {
        let response = four_letter_command(endpoint, "srvr").await.unwrap_or_default();
        serving += usize::from(response.contains("Mode: leader") || response.contains("Mode: follower"));
    }
    serving
}

struct ZooKeeperSession {
    client: Client,
}

#[async_trait]
impl Session for ZooKeeperSession {
    async fn acquire(&self, lock: &str, _if_held: IfHeld) -> Result<Grant> {
        let folder = format!("/{lock}");
        let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
        let prefix = format!("{folder}/l-");
        let (stat, sequence) = self.client.create(&prefix, b"", &options).await?;
        let path = format!("{prefix}{sequence}");
        let own = &path[folder.len() + 1..];
        loop {
            let mut children = self.client.list_children(&folder).await?;
            children.sort();
            let position = children.iter().position(|child| child == own);
            match position.ok_or_else(|| anyhow!("the znode of this request was deleted"))? {
                0 => break,
                position => {
                    let before = format!("{folder}/{}", children[position - 1]);
                    let (stat, watch) = self.client.check_and_watch_stat(&before).await?;
                    if stat.is_some() {
                        watch.changed().await;
                    }
                }
            }
        }
        let token = stat.czxid.unsigned_abs();
        Ok(Grant { lock: lock.to_owned(), key: path.into_bytes(), token, ..Grant::default() })
    }

    async fn release(&self, grant: Grant) -> Result<()> {
        self.client.delete(std::str::from_utf8(&grant.key)?, None).await?;
        Ok(())
    }

    async fn check(&self, grant: &Grant) -> Result<bool> {
        let path = std::str::from_utf8(&grant.key)?;
        // A follower can answer a read from outdated state, so `sync` makes it catch up first. Both requests can be sent
        // without waiting in between, because ZooKeeper keeps their order.
        let (synced, found) = tokio::join!(self.client.sync(path), self.client.check_stat(path));
        synced?;
        Ok(found?.is_some_and(|stat| stat.czxid.unsigned_abs() == grant.token))
    }
}

struct ZooKeeperLeases {
    sockets: Vec<TcpStream>,
}

#[async_trait]
impl LeaseGroup for ZooKeeperLeases {
    fn len(&self) -> usize {
        self.sockets.len()
    }

    async fn renew(&mut self, from: usize, to: usize) -> Result<u64> {
        // A ping renews the session. It consists of its length (8), the request number -2 and the type 11.
        const PING: [u8; 12] = [0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11];
        for socket in &mut self.sockets[from..to] {
            socket.write_all(&PING).await?;
        }
        let mut renewed = 0;
        for socket in &mut self.sockets[from..to] {
            let length = usize::try_from(socket.read_i32().await?)?;
            let mut response = vec![0u8; length];
            socket.read_exact(&mut response).await?;
            renewed += 1;
        }
        Ok(renewed)
    }
}
