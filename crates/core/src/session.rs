//! Sessions and their acquisitions.
//!
//! A session remembers the results of its requests, so that a repeated request takes effect only once
//! (docs/internals/spec.md, section 6).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::acquisitions::Acquisitions;
use crate::command::{Acquire, AcquirePart, HoldOptions, LockDelay, Wait};
use crate::ids::{
    ClientName, KeyHash, LockName, LogIndex, Millis, Principal, RequestNumber, SessionId, Slot, TaskName,
    WallTime,
};
use crate::mode::Mode;
use crate::reply::{EndReason, Refusal};
use crate::token::Token;

/// A client process's registration with the cluster. It owns the locks of that process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Hash of the secret that the client opened the session with.
    pub key: KeyHash,
    /// True if the session key can't open another session after this one has ended. It is set when the session first
    /// holds a lock, or by the command `RetireKey`. Otherwise a delayed copy of an old request could open a new
    /// session, and acquire the lock for a client that has finished.
    pub key_is_retired: bool,
    pub principal: Principal,
    /// The name of the client, which is shown to people.
    pub client: ClientName,
    pub ttl: Millis,
    /// The entry that opened the session.
    pub opened: LogIndex,
    /// The wall clock time of that entry.
    pub opened_at: WallTime,
    /// The entry of the session's last command. When the leader proposes to expire the session, it names the value that
    /// it knows. If another command of the session is applied first and renews the lease, the values differ, and the
    /// expiry has no effect.
    pub last_command: LogIndex,
    /// The client won't repeat requests with lower numbers, so their results are forgotten.
    pub first_incomplete: RequestNumber,
    /// The highest request number used so far.
    pub highest: RequestNumber,
    /// All acquisitions that wait or hold, including those with a number below `first_incomplete`.
    pub acquisitions: Acquisitions,
    /// Results of ended requests, from `first_incomplete` on.
    pub outcomes: BTreeMap<RequestNumber, RequestOutcome>,
    /// The value of `Ticks::count`, the number of minutes that leaders have counted, at the session's last command or
    /// recorded keepalive. If the TTL is longer than a minute, a new leader uses the difference to find out how much of
    /// the lease has passed.
    pub ticks: u64,
}

/// An acquisition that waits or holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquisition {
    /// Hash of the request. If a request with the same number arrives, the hash shows whether it is a repetition or a
    /// different request.
    pub content: RequestHash,
    pub parts: Vec<AcquirePart>,
    pub wait: Wait,
    pub task: Option<TaskName>,
    pub options: HoldOptions,
    /// The revision of the metadata. Each change increases it.
    pub metadata_revision: u64,
    /// The entry with the acquire request. It determines the position in the queues.
    pub arrived: LogIndex,
    /// The wall clock time of that entry.
    pub arrived_at: WallTime,
    pub state: AcquisitionState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcquisitionState {
    /// It is in the queues of all its locks.
    Waiting,
    /// It holds at least one slot.
    Holding {
        /// The entry that granted the locks.
        grant: LogIndex,
        held: Vec<HeldPart>,
        reports: ProgressReports,
    },
}

/// The progress reports of a holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressReports {
    /// The entry of the first report. The maximum hold time starts when this report is received.
    pub first: Option<LogIndex>,
    /// The entry of the last report.
    pub last: Option<LogIndex>,
    /// The number that the holder gave to the last report. 0 before the first one.
    pub number: u64,
}

/// One slot held by an acquisition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldPart {
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub token: Token,
    /// The lock-delay that starts if this hold is lost.
    pub delay: Millis,
    /// The revision of the last checkpoint that the holder saved. 0 if it has saved none.
    pub checkpoint_revision: u64,
}

/// The result of a request that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestOutcome {
    /// Hash of the request. `None` if only a cancel request was received for this number.
    pub content: Option<RequestHash>,
    pub how: OutcomeKind,
}

/// How a request ended, which determines the response to a repeated request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutcomeKind {
    /// The acquisition waited or held, and has ended.
    Ended {
        ended: EndReason,
        /// The slots and tokens that it held at the end. Repeated releases and token checks
        /// are compared with them.
        held: Vec<(LockName, Slot, Token)>,
    },
    /// The request was refused. A repeated request gets the same refusal.
    Refused(Box<Refusal>),
}

impl Acquisition {
    pub(crate) fn held(&self) -> &[HeldPart] {
        match &self.state {
            AcquisitionState::Holding { held, .. } => held,
            AcquisitionState::Waiting => &[],
        }
    }
}

/// A 64-bit hash of an acquire request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestHash(pub u64);

impl RequestHash {
    /// Hashes all fields except the request number and `first_incomplete`, which can be higher in a repeated request.
    ///
    /// The hash is replicated, so it must be the same in every version: it is 64-bit FNV-1a over a fixed
    /// order of fields.
    pub fn of(request: &Acquire) -> Self {
        let mut hasher = Fnv(FNV_OFFSET_BASIS);
        for part in &request.parts {
            hasher.bytes(part.lock.as_str().as_bytes());
            hasher.number(match part.mode {
                Mode::Exclusive => 1,
                Mode::Shared => 2,
            });
            hasher.number(part.capacity.into());
            hasher.number(part.slots.into());
            match part.delay {
                LockDelay::Explicit(delay) => {
                    hasher.number(1);
                    hasher.number(delay.0);
                }
                // Leave out the value of the default: it can change before the request is repeated.
                LockDelay::Default(_) => hasher.number(2),
            }
            for resource in &part.fenced_by {
                hasher.bytes(resource.as_str().as_bytes());
            }
        }
        match request.wait {
            Wait::Try => hasher.number(1),
            Wait::Timeout(timeout) => {
                hasher.number(2);
                hasher.number(timeout.0);
            }
            Wait::Unlimited => hasher.number(3),
        }
        if let Some(task) = &request.task {
            hasher.bytes(task.as_str().as_bytes());
        }
        let options = &request.options;
        for deadline in [options.hold_max, options.progress_timeout] {
            hasher.number(deadline.map_or(0, |deadline| deadline.0));
        }
        hasher.bytes(options.metadata.as_bytes());
        Self(hasher.0)
    }
}

/// The FNV-1a hash function.
pub(crate) struct Fnv(u64);

/// The initial value of a hash.
const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// `ZEROS[n]` is `FNV_PRIME` to the power of `n`. Hashing a zero byte only multiplies the hash by `FNV_PRIME`, so one
/// multiplication by `ZEROS[n]` hashes `n` zero bytes.
const ZEROS: [u64; 9] = {
    let mut powers = [1_u64; 9];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1].wrapping_mul(FNV_PRIME);
        at += 1;
    }
    powers
};

impl Fnv {
    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.write(bytes);
    }

    /// Hashes the eight bytes of a number, lowest byte first. Most numbers are small, so all leading zero
    /// bytes are hashed in one step.
    fn number(&mut self, number: u64) {
        let (mut rest, mut zeros) = (number, 8);
        while rest != 0 {
            self.0 = (self.0 ^ (rest & 0xff)).wrapping_mul(FNV_PRIME);
            rest >>= 8;
            zeros -= 1;
        }
        self.0 = self.0.wrapping_mul(ZEROS[zeros]);
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    }
}

/// A key of a `Sharded` map. The shards determine the map's order, so a key's hash must be the same on every replica and in
/// every version. The trait `Hash` of the standard library doesn't promise that.
pub(crate) trait ShardKey {
    fn add_to(&self, hash: &mut Fnv);
}

impl ShardKey for SessionId {
    fn add_to(&self, hash: &mut Fnv) {
        hash.number(self.0);
    }
}

impl ShardKey for KeyHash {
    fn add_to(&self, hash: &mut Fnv) {
        hash.bytes(&self.0);
    }
}

impl ShardKey for LockName {
    fn add_to(&self, hash: &mut Fnv) {
        hash.write(self.as_str().as_bytes());
        hash.write(&[0xff]);
    }
}

/// Returns the number of the shard in which a `Sharded` map stores a key.
pub(crate) fn shard_of(key: &impl ShardKey, shards: usize) -> usize {
    let mut hash = Fnv(FNV_OFFSET_BASIS);
    key.add_to(&mut hash);
    (hash.0 % shards as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_never_change() {
        let name = LockName::new("jobs/ü").unwrap();
        let shards =
            (shard_of(&SessionId(300), 4_096), shard_of(&KeyHash([7; 32]), 4_096), shard_of(&name, 4_096));
        assert_eq!(shards, (2894, 3397, 354));
    }

    #[test]
    fn number_hashes_like_its_eight_bytes() {
        for number in (0..64).map(|bit| 1_u64 << bit).chain([0, 0xff, 0x1234_0000_5600, u64::MAX]) {
            let (mut whole, mut bytes) = (Fnv(7), Fnv(7));
            whole.number(number);
            bytes.write(&number.to_le_bytes());
            assert_eq!(whole.0, bytes.0, "{number:#x}");
        }
    }
}
