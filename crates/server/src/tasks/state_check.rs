//! Compares this node's lock table with those of the voters, and makes the node exit if it differs (`docs/internals/spec.md`, section 11).
//!
//! All nodes apply the same log, so their tables can differ only because of a bug or damaged data. To detect that, all nodes hash
//! their tables at the same Raft indexes. Each node then asks the voters for their hashes.
//!
//! A node exits if a majority of the voters agree on another hash, or if all voters have responded and no hash has a majority. It
//! never stops another node, and it never exits because a response is missing. Start reading at `StateCheck::run`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use palisade_core::ids::{NodeId, RaftIndex};
use palisade_core::table::LockTable;
use palisade_proto::raft::v1::state_client::StateClient;
use palisade_proto::raft::v1::state_server::{State, StateServer};
use palisade_proto::raft::v1::{GetHashRequest, GetHashResponse};
use palisade_raft::{PeerNode, Replica, SnapshotStore, StateHash};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::Failure;

/// A table of up to this size is hashed every `interval_min` log entries. The interval doubles whenever the size doubles, so that
/// the cost of hashing per log entry stays the same.
const SMALL_TABLE_BYTES: u64 = 64 << 10;
/// The interval grows by at most this factor. A node learns the size of its table only by hashing it, so with a huge interval it
/// would take very long to notice that the table has shrunk.
const FACTOR_MAX: u64 = 256;
/// Number of hashes that a node keeps for nodes that are behind.
const HASHES_MAX: usize = 256;
/// A node waits this long before it first asks for hashes, so that the other nodes can compute theirs.
const ASK_AFTER: Duration = Duration::from_secs(1);
/// How many times a node asks for the hashes of one index. Other nodes can take seconds to hash a large table, so the pause
/// doubles each time. The last attempt comes after 15 s.
const ATTEMPTS_MAX: u32 = 4;
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// If no hash has a majority, a node keeps running for this time before it exits. The other nodes need its hash to find out that
/// there is no majority.
const EXIT_AFTER: Duration = Duration::from_secs(3);

/// Hashes this node's lock table from time to time, and compares the hashes with those of the voters.
pub(crate) struct StateCheck {
    snapshots: Arc<dyn SnapshotStore>,
    /// The configured number of log entries between two hashes.
    interval_min: u64,
    /// The table is hashed whenever the log index is a multiple of this number. It is `interval_min` times a power of 2, so nodes
    /// with different intervals still have indexes in common.
    interval: AtomicU64,
    /// The next table to hash.
    pending: Mutex<Option<LockTable>>,
    has_pending: Notify,
    /// The latest hashes of this node's table.
    hashes: watch::Sender<BTreeMap<RaftIndex, StateHash>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// A majority of the voters have the same hash as this node.
    Majority,
    /// A majority of the voters agree on another hash.
    Minority,
    /// All voters have responded, and no hash has a majority.
    NoMajority,
    /// Too few voters have responded.
    Unknown,
}

impl StateCheck {
    pub(crate) fn new(interval: u64, snapshots: Arc<dyn SnapshotStore>) -> Arc<Self> {
        Arc::new(Self {
            snapshots,
            interval_min: interval,
            interval: AtomicU64::new(interval),
            pending: Mutex::default(),
            has_pending: Notify::new(),
            hashes: watch::Sender::default(),
        })
    }

    /// Takes a copy-on-write view of the table if a hash is due. The apply loop calls this for each command.
    pub(crate) fn applied(&self, table: &LockTable) {
        if table.raft_index().0.is_multiple_of(self.interval.load(Ordering::Relaxed)) {
            *self.pending.lock() = Some(table.clone());
            self.has_pending.notify_one();
        }
    }

    pub(crate) fn server(self: &Arc<Self>, replica: Replica) -> StateServer<StateService> {
        StateServer::new(StateService { check: self.clone(), replica })
    }

    /// Hashes and compares tables. Returns only if this node must exit, with the reason.
    pub(crate) async fn run(&self, replica: &Replica, node: NodeId) -> Failure {
        tokio::select! {
            biased;
            never = self.hash_tables() => match never {},
            failure = self.compare_hashes(replica, node) => failure,
        }
    }

    async fn hash_tables(&self) -> Infallible {
        loop {
            self.has_pending.notified().await;
            let Some(table) = self.pending.lock().take() else { continue };
            let index = table.raft_index();
            match StateHash::of(table, &*self.snapshots).await {
                Ok(hash) => self.record(index, hash),
                Err(why) => tracing::warn!(%why, "could not hash the lock table"),
            }
        }
    }

    fn record(&self, index: RaftIndex, hash: StateHash) {
        let factor = hash.bytes.div_ceil(SMALL_TABLE_BYTES).next_power_of_two().min(FACTOR_MAX);
        self.interval.store(self.interval_min.saturating_mul(factor), Ordering::Relaxed);
        self.hashes.send_modify(|hashes| {
            hashes.insert(index, hash);
            if hashes.len() > HASHES_MAX {
                hashes.pop_first();
            }
        });
    }

    async fn compare_hashes(&self, replica: &Replica, node: NodeId) -> Failure {
        let mut hashes = self.hashes.subscribe();
        loop {
            let newest = hashes.borrow_and_update().last_key_value().map(|(index, hash)| (*index, *hash));
            if let Some((index, own)) = newest {
                match compare(replica, node, index, own).await {
                    Verdict::Majority | Verdict::Unknown => {}
                    Verdict::Minority => return Failure::StateDiffers(index),
                    Verdict::NoMajority => {
                        sleep(EXIT_AFTER).await;
                        return Failure::NoCommonState(index);
                    }
                }
            }
            // This can't fail, because `self` owns the sender.
            let _ = hashes.changed().await;
        }
    }
}

/// Asks the voters for their hashes at `index`, until enough of them have responded.
async fn compare(replica: &Replica, node: NodeId, index: RaftIndex, own: StateHash) -> Verdict {
    for attempt in 0..ATTEMPTS_MAX {
        sleep(ASK_AFTER * (1 << attempt)).await;
        let voters = replica.members().into_iter().filter(|(_, _, votes)| *votes);
        let calls = voters.map(|(id, peer, _)| async move {
            let hash = if id == node { Some(own) } else { ask(replica, id, &peer, index).await };
            if let Some(other) = hash.filter(|hash| *hash != own) {
                tracing::error!(
                    peer = peer.name,
                    index = index.0,
                    ?own,
                    ?other,
                    "another node has a different lock table"
                );
            }
            hash
        });
        let verdict = judge(own, &join_all(calls).await);
        if verdict != Verdict::Unknown {
            return verdict;
        }
    }
    Verdict::Unknown
}

async fn ask(replica: &Replica, id: NodeId, peer: &PeerNode, index: RaftIndex) -> Option<StateHash> {
    let wait = replica.stretch(RESPONSE_WAIT);
    let channel = palisade_host::channel(replica.net_to(Some(&peer.name)), &peer.peer_address, wait);
    let mut client = StateClient::new(channel.ok()?);
    let mut request = Request::new(GetHashRequest { index: index.0 });
    replica.credentials().stamp(request.metadata_mut(), id);
    let response = timeout(wait, client.get_hash(request)).await.ok()?.ok()?.into_inner();
    Some(StateHash { bytes: response.bytes, checksum: response.checksum })
}

/// Compares this node's hash with that of each voter. `None` stands for a voter that hasn't sent one.
fn judge(own: StateHash, voters: &[Option<StateHash>]) -> Verdict {
    let has_majority = |hash| voters.iter().filter(|other| **other == Some(hash)).count() * 2 > voters.len();
    match voters.iter().flatten().find(|hash| has_majority(**hash)) {
        Some(hash) if *hash == own => Verdict::Majority,
        Some(_) => Verdict::Minority,
        None if voters.is_empty() || voters.contains(&None) => Verdict::Unknown,
        None => Verdict::NoMajority,
    }
}

/// The gRPC service from which other nodes get the hashes of this node.
pub(crate) struct StateService {
    check: Arc<StateCheck>,
    replica: Replica,
}

#[tonic::async_trait]
impl State for StateService {
    async fn get_hash(&self, request: Request<GetHashRequest>) -> Result<Response<GetHashResponse>, Status> {
        self.replica.admit(&request)?;
        match self.check.hashes.borrow().get(&RaftIndex(request.get_ref().index)) {
            Some(&StateHash { bytes, checksum }) => Ok(Response::new(GetHashResponse { bytes, checksum })),
            None => Err(Status::not_found("this node has no hash for this entry")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_needs_a_majority_or_responses_of_all_voters() {
        let [own, second, third] = [1, 2, 3].map(|checksum| StateHash { bytes: 9, checksum });
        assert_eq!(judge(own, &[Some(own), Some(second), Some(own)]), Verdict::Majority);
        assert_eq!(judge(own, &[Some(own), Some(second), Some(second)]), Verdict::Minority);
        assert_eq!(judge(own, &[Some(own), Some(second), Some(third)]), Verdict::NoMajority);
        assert_eq!(judge(own, &[Some(own), Some(second), None]), Verdict::Unknown);
        assert_eq!(judge(own, &[]), Verdict::Unknown);
    }
}
