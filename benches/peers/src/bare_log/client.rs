//! The client of the bare log, a minimal replicated log that shows how fast a lock service could be. `mod.rs` describes
//! the messages. Responses can arrive in any order, so each request has an ID that its response repeats.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};

use super::{ACQUIRE, CHECK, KEEPALIVE, RELEASE, REQUEST_BYTES, RESPONSE_BYTES, Request, read_u64};
use crate::backend::{Backend, Grant, IfHeld, LeaseGroup, Session};

const READ_BYTES: usize = 64 << 10;

static IDS: AtomicU64 = AtomicU64::new(1);

/// Returns a new ID for a request, a holder or a lease.
fn next_id() -> u64 {
    IDS.fetch_add(1, Ordering::Relaxed)
}

pub(crate) struct BareLog {
    /// The address of the leader. Followers accept no clients, so all connections go there.
    pub(crate) endpoint: String,
}

/// The requests without a response, by ID. The sender passes on the status and the token of the response.
type Pending = Arc<Mutex<HashMap<u64, oneshot::Sender<(u64, u64)>>>>;

struct Connection {
    requests: mpsc::UnboundedSender<Request>,
    pending: Pending,
}

impl Connection {
    async fn open(endpoint: &str) -> Result<Self> {
        let stream = TcpStream::connect(endpoint).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let (requests, outgoing) = mpsc::unbounded_channel();
        let pending = Pending::default();
        tokio::spawn(send_requests(writer, outgoing));
        tokio::spawn(receive_responses(reader, pending.clone()));
        Ok(Self { requests, pending })
    }

    /// Sends a request. Returns the status (0 means success) and the token of the response.
    async fn call(&self, operation: u8, holder: u64, token: u64, lock: &str) -> Result<(u64, u64)> {
        let id = next_id();
        let mut request = [0; REQUEST_BYTES];
        request[..8].copy_from_slice(&id.to_le_bytes());
        request[8] = operation;
        request[16..24].copy_from_slice(&holder.to_le_bytes());
        request[24..32].copy_from_slice(&token.to_le_bytes());
        // All requests have the same size, so a hash of 128 bits replaces the name of the lock. The left half is FNV-1a, and
        // the right half is a similar hash with other constants.
        let (mut left, mut right) = (0xcbf2_9ce4_8422_2325_u64, 0x9e37_79b9_7f4a_7c15_u64);
        for byte in lock.bytes() {
            left = (left ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            right = (right.rotate_left(7) ^ u64::from(byte)).wrapping_mul(0x2545_f491_4f6c_dd1d);
        }
        request[32..40].copy_from_slice(&left.to_le_bytes());
        request[40..48].copy_from_slice(&right.to_le_bytes());
        let (reply, response) = oneshot::channel();
        self.pending.lock().insert(id, reply);
        self.requests.send(request).map_err(|_| anyhow!("the connection was closed"))?;
        Ok(response.await?)
    }
}

/// Writes requests to the connection. All requests that are waiting go into one write.
async fn send_requests(mut writer: OwnedWriteHalf, mut requests: mpsc::UnboundedReceiver<Request>) {
    let mut bytes = Vec::new();
    while let Some(request) = requests.recv().await {
        bytes.clear();
        bytes.extend_from_slice(&request);
        while let Ok(request) = requests.try_recv() {
            bytes.extend_from_slice(&request);
        }
        if writer.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

async fn receive_responses(mut reader: OwnedReadHalf, pending: Pending) {
    let mut bytes = vec![0; READ_BYTES];
    let mut filled = 0;
    loop {
        match reader.read(&mut bytes[filled..]).await {
            Ok(0) | Err(_) => break,
            Ok(more) => filled += more,
        }
        // Handle the complete responses, and keep the bytes of an incomplete one for the next read.
        let whole = filled / RESPONSE_BYTES * RESPONSE_BYTES;
        let mut pending_now = pending.lock();
        for response in bytes[..whole].chunks(RESPONSE_BYTES) {
            if let Some(reply) = pending_now.remove(&read_u64(response, 0)) {
                let _ = reply.send((read_u64(response, 8), read_u64(response, 16)));
            }
        }
        drop(pending_now);
        bytes.copy_within(whole..filled, 0);
        filled -= whole;
    }
    // Dropping the senders lets all pending calls fail.
    pending.lock().clear();
}

#[async_trait]
impl Backend for BareLog {
    async fn open(&self, _node: usize) -> Result<Arc<dyn Session>> {
        Ok(Arc::new(BareLogSession { connection: Connection::open(&self.endpoint).await? }))
    }

    async fn open_leases(&self, _node: usize, count: usize, _ttl: Duration) -> Result<Box<dyn LeaseGroup>> {
        let connection = Connection::open(&self.endpoint).await?;
        Ok(Box::new(BareLogLeases { connection, leases: (0..count).map(|_| next_id()).collect() }))
    }
}

struct BareLogSession {
    connection: Connection,
}

#[async_trait]
impl Session for BareLogSession {
    /// Always waits if the lock is held. The grant's key is the ID of the holder, which the release request needs.
    async fn acquire(&self, lock: &str, _if_held: IfHeld) -> Result<Grant> {
        let holder = next_id();
        let (_, token) = self.connection.call(ACQUIRE, holder, 0, lock).await?;
        Ok(Grant { lock: lock.to_owned(), key: holder.to_le_bytes().to_vec(), token, ..Grant::default() })
    }

    async fn release(&self, grant: Grant) -> Result<()> {
        let holder = read_u64(&grant.key, 0);
        let (status, _) = self.connection.call(RELEASE, holder, grant.token, &grant.lock).await?;
        ensure!(status == 0, "the lock isn't held with this token");
        Ok(())
    }

    async fn check(&self, grant: &Grant) -> Result<bool> {
        let (status, _) = self.connection.call(CHECK, 0, grant.token, &grant.lock).await?;
        Ok(status == 0)
    }
}

struct BareLogLeases {
    connection: Connection,
    leases: Vec<u64>,
}

#[async_trait]
impl LeaseGroup for BareLogLeases {
    fn len(&self) -> usize {
        self.leases.len()
    }

    fn needs_open_request(&self) -> bool {
        false
    }

    async fn renew(&mut self, from: usize, to: usize) -> Result<u64> {
        let renewals =
            self.leases[from..to].iter().map(|lease| self.connection.call(KEEPALIVE, *lease, 0, ""));
        let mut renewed = 0;
        for renewal in join_all(renewals).await {
            renewed += u64::from(renewal?.0 == 0);
        }
        Ok(renewed)
    }
}
