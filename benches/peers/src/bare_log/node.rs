//! The nodes of the bare log, the minimal replicated log that the parent module describes together with its message format.
//!
//! Followers use blocking I/O. The leader has one thread for the network and one for the disk, so it writes a batch to its
//! disk while the followers write it to theirs. Only the leader keeps the state of the locks.

use std::collections::{HashMap, VecDeque};
use std::io::{Read, Write};
use std::net::TcpListener as BlockingListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc as blocking;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};

use super::log::Log;
use super::{ACQUIRE, CHECK, KEEPALIVE, REQUEST_BYTES, Request, Response, read_u64, response};

const READ_BYTES: usize = 64 << 10;
/// Size of the header of a batch: the number of the batch (8 bytes), and the size of its requests (8).
const HEADER: usize = 16;
/// Number of nodes that must have a batch before it is committed.
const MAJORITY: usize = 2;

/// Runs one of the three nodes until it is killed. Node 0 is the leader.
pub(crate) fn run(node: usize, folder: PathBuf, ports: [u16; 3]) -> Result<()> {
    if node > 0 {
        let port = ports.get(node).ok_or_else(|| anyhow!("the node must be 0, 1 or 2"))?;
        return follow(*port, &folder);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(lead(ports, folder))
}

/// Runs a follower: writes each batch to disk, and then acknowledges it with its number.
fn follow(port: u16, folder: &std::path::Path) -> Result<()> {
    let mut log = Log::open(folder)?;
    let listener = BlockingListener::bind(("127.0.0.1", port))?;
    loop {
        let (mut leader, _) = listener.accept()?;
        leader.set_nodelay(true)?;
        let mut requests = Vec::new();
        let mut header = [0; HEADER];
        while leader.read_exact(&mut header).is_ok() {
            requests.resize(usize::try_from(read_u64(&header, 8))?, 0);
            leader.read_exact(&mut requests)?;
            log.append(&requests)?;
            leader.write_all(&header[..8])?;
        }
    }
}

type Responses = mpsc::UnboundedSender<Response>;

/// A request that waits until its log entry is committed.
struct Pending {
    request: Request,
    responses: Responses,
}

#[derive(Default)]
struct Lock {
    /// The ID that the holder chose in its acquire request. 0 if the lock is free.
    holder: u64,
    token: u64,
    /// The waiters: the ID of the request, the ID of the future holder, and the connection for the response.
    queue: VecDeque<(u64, u64, Responses)>,
}

#[derive(Default)]
struct State {
    locks: HashMap<u128, Lock>,
    /// The last keepalive of each lease. Leases never expire here.
    leases: HashMap<u64, Instant>,
    /// Index of the last applied entry. It becomes the token of a grant.
    index: u64,
}

/// The state that the tasks of the leader share.
#[derive(Default)]
struct Leader {
    /// Requests for the next batch.
    pending: Mutex<Vec<Pending>>,
    /// Notified when there are new pending requests.
    arrived: Notify,
    state: Mutex<State>,
}

/// Runs the leader.
async fn lead(ports: [u16; 3], folder: PathBuf) -> Result<()> {
    let (acknowledge, mut acknowledged) = mpsc::unbounded_channel();
    let disk = start_disk_thread(Log::open(&folder)?, acknowledge.clone());
    let mut followers = Vec::new();
    for port in &ports[1..] {
        followers.push(connect_to_follower(*port, acknowledge.clone()).await?);
    }
    let leader = Arc::new(Leader::default());
    let listener = TcpListener::bind(("127.0.0.1", ports[0])).await?;
    tokio::spawn(accept(listener, leader.clone()));
    // Only one batch is replicated at a time. New requests wait for the next one.
    for number in 1u64.. {
        let mut batch = std::mem::take(&mut *leader.pending.lock());
        while batch.is_empty() {
            leader.arrived.notified().await;
            batch = std::mem::take(&mut *leader.pending.lock());
        }
        let bytes = Arc::new(encode(number, &batch));
        disk.send((number, bytes.clone()))?;
        for follower in &mut followers {
            follower.write_all(&bytes).await?;
        }
        // Wait until a majority has this batch on disk. The slowest node may still acknowledge earlier batches, so compare
        // the numbers.
        let mut copies = 0;
        while copies < MAJORITY {
            let written =
                acknowledged.recv().await.ok_or_else(|| anyhow!("the disk and all followers have failed"))?;
            copies += usize::from(written == number);
        }
        let mut state = leader.state.lock();
        batch.into_iter().for_each(|pending| state.apply(pending));
    }
    Ok(())
}

/// Encodes a batch with its header.
fn encode(number: u64, batch: &[Pending]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER + batch.len() * REQUEST_BYTES);
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(&[0; 8]);
    batch.iter().for_each(|pending| bytes.extend_from_slice(&pending.request));
    let length = (bytes.len() - HEADER) as u64;
    bytes[8..HEADER].copy_from_slice(&length.to_le_bytes());
    bytes
}

/// Starts the thread that writes batches to the leader's disk. It sends the number of each written batch to
/// `acknowledge`.
fn start_disk_thread(
    mut log: Log,
    acknowledge: mpsc::UnboundedSender<u64>,
) -> blocking::Sender<(u64, Arc<Vec<u8>>)> {
    let (batches, incoming) = blocking::channel::<(u64, Arc<Vec<u8>>)>();
    std::thread::spawn(move || {
        for (number, batch) in incoming {
            if let Err(error) = log.append(&batch[HEADER..]) {
                eprintln!("the disk failed: {error:#}");
                return;
            }
            let _ = acknowledge.send(number);
        }
    });
    batches
}

/// Connects to a follower. The numbers of the batches that it acknowledges go to `acknowledge`.
async fn connect_to_follower(port: u16, acknowledge: mpsc::UnboundedSender<u64>) -> Result<OwnedWriteHalf> {
    let stream = loop {
        match TcpStream::connect(("127.0.0.1", port)).await {
            Ok(stream) => break stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    stream.set_nodelay(true)?;
    let (mut reader, writer) = stream.into_split();
    tokio::spawn(async move {
        let mut batch = [0; 8];
        while reader.read_exact(&mut batch).await.is_ok() {
            let _ = acknowledge.send(u64::from_le_bytes(batch));
        }
    });
    Ok(writer)
}

async fn accept(listener: TcpListener, leader: Arc<Leader>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let _ = stream.set_nodelay(true);
        let (reader, writer) = stream.into_split();
        let (responses, outgoing) = mpsc::unbounded_channel();
        tokio::spawn(send_responses(writer, outgoing));
        tokio::spawn(receive_requests(reader, responses, leader.clone()));
    }
}

/// Writes responses to a client. All responses that are waiting go into one write.
async fn send_responses(mut writer: OwnedWriteHalf, mut responses: mpsc::UnboundedReceiver<Response>) {
    let mut bytes = Vec::new();
    while let Some(response) = responses.recv().await {
        bytes.clear();
        bytes.extend_from_slice(&response);
        while let Ok(response) = responses.try_recv() {
            bytes.extend_from_slice(&response);
        }
        if writer.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

async fn receive_requests(mut reader: OwnedReadHalf, responses: Responses, leader: Arc<Leader>) {
    let mut bytes = vec![0; READ_BYTES];
    let mut filled = 0;
    loop {
        match reader.read(&mut bytes[filled..]).await {
            Ok(0) | Err(_) => return,
            Ok(more) => filled += more,
        }
        // Handle the complete requests, and keep the bytes of an incomplete one for the next read.
        let whole = filled / REQUEST_BYTES * REQUEST_BYTES;
        let requests = bytes[..whole].chunks(REQUEST_BYTES).filter_map(|bytes| bytes.first_chunk());
        let mut needs_batch = false;
        for request in requests {
            needs_batch |= leader.handle_request(*request, &responses);
        }
        bytes.copy_within(whole..filled, 0);
        filled -= whole;
        if needs_batch {
            leader.arrived.notify_one();
        }
    }
}

impl Leader {
    /// Answers a keepalive or a check immediately, and returns false. Other requests need a log entry, so this queues them
    /// for the next batch and returns true.
    fn handle_request(&self, request: Request, responses: &Responses) -> bool {
        let id = read_u64(&request, 0);
        match request[8] {
            KEEPALIVE => {
                self.state.lock().leases.insert(read_u64(&request, 16), Instant::now());
                let _ = responses.send(response(id, 0, 0));
                false
            }
            CHECK => {
                let current = self.state.lock().is_current(&request);
                let _ = responses.send(response(id, u64::from(!current), 0));
                false
            }
            _ => {
                self.pending.lock().push(Pending { request, responses: responses.clone() });
                true
            }
        }
    }
}

/// Returns the hash of the lock name.
fn lock_of(request: &Request) -> u128 {
    request[32..].first_chunk().map_or(0, |bytes| u128::from_le_bytes(*bytes))
}

impl State {
    fn is_current(&self, request: &Request) -> bool {
        let lock = self.locks.get(&lock_of(request));
        lock.is_some_and(|lock| lock.holder != 0 && lock.token == read_u64(request, 24))
    }

    /// Applies the log entry of an acquire or release request, and sends the responses.
    fn apply(&mut self, Pending { request, responses }: Pending) {
        let (id, holder, token) = (read_u64(&request, 0), read_u64(&request, 16), read_u64(&request, 24));
        self.index += 1;
        let lock = self.locks.entry(lock_of(&request)).or_default();
        if request[8] == ACQUIRE && lock.holder == 0 {
            (lock.holder, lock.token) = (holder, self.index);
            let _ = responses.send(response(id, 0, self.index));
        } else if request[8] == ACQUIRE {
            lock.queue.push_back((id, holder, responses));
        } else if lock.holder == holder && lock.token == token {
            let _ = responses.send(response(id, 0, 0));
            // The same log entry grants the lock to the next waiter, so its index is the new token.
            match lock.queue.pop_front() {
                Some((id, holder, responses)) => {
                    (lock.holder, lock.token) = (holder, self.index);
                    let _ = responses.send(response(id, 0, self.index));
                }
                None => {
                    self.locks.remove(&lock_of(&request));
                }
            }
        } else {
            let _ = responses.send(response(id, 1, 0));
        }
    }
}
