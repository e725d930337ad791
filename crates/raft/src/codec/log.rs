//! Encodes commands, log entries, and rows of log entries.
//!
//! An entry is `[length u32][term u64][kind u8][body]`, in all engines on disk and in messages between nodes. `Record`
//! is its decoded form.
//!
//! The sled engine stores several consecutive entries as one value, a *row*. A row is `[version][checksum][first index
//! u64][count u32]`, followed by the entries.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use palisade_core::command::{ClusterVersion, Command, Envelope};
use serde::{Deserialize, Serialize};

use super::{
    DecodeError, FIRST_VERSION, decode, decode_body, encode, encode_as, get_u32, get_u64, strip_version,
    strip_version_and_checksum,
};
use crate::types::{EncodedCommand, Entry, Membership, log_id};

/// Maximum size of an encoded command in bytes.
///
/// The limit comes from the sled engine. sled stores up to 17 rows together in one node of its tree. If that node
/// exceeds 2 MiB, sled puts it into a separate file, which the engine's fsync doesn't cover. 17 rows with one command
/// of this size each stay below 2 MiB.
pub const COMMAND_BYTES_MAX: usize = 96 << 10;

/// Maximum size of a row with more than one entry. A single entry can be larger.
pub(crate) const ROW_BYTES_MAX: usize = 64 << 10;

/// Size of the term and the kind of an entry. The length in front of them isn't included.
const ENTRY_HEAD: usize = 8 + 1;
/// Size of the version, the checksum, the first index and the count of a row.
const ROW_HEAD: usize = 1 + 4 + 8 + 4;

/// Maximum size of an encoded membership. Fifty nodes need far less.
const MEMBERSHIP_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// Encodes a command for the log. The result is copied into a buffer without spare capacity, because a node keeps its
/// newest entries in memory.
pub fn encode_command(envelope: &Envelope) -> Bytes {
    // A command that sets the cluster version gets that version as its version byte. So a program that doesn't support
    // the version can't decode the command, and stops at this log entry.
    let version = match &envelope.command {
        Command::SetVersion(set) => set.version.0.max(FIRST_VERSION),
        Command::Bootstrap(bootstrap) => bootstrap.version.0.max(FIRST_VERSION),
        Command::BootstrapClosed(bootstrap) => bootstrap.version.max(ClusterVersion::HAS_EPOCHS).0,
        Command::StartEpoch(_) | Command::FinishRestore => ClusterVersion::HAS_EPOCHS.0,
        Command::ReopenSession(_) => ClusterVersion::REOPENS_SESSIONS.0,
        Command::Restore(restore) if restore.has_jobs() => ClusterVersion::HAS_JOB_TIMELINES.0,
        _ => FIRST_VERSION,
    };
    Bytes::copy_from_slice(&encode_as(version, envelope))
}

/// Decodes the result of [`encode_command`].
pub fn decode_command(bytes: &[u8]) -> Result<Envelope, DecodeError> {
    const ITEM: &str = "a command";
    if bytes.len() > COMMAND_BYTES_MAX {
        return Err(DecodeError::TooLarge { item: ITEM, bytes: bytes.len(), max: COMMAND_BYTES_MAX });
    }
    decode_body(strip_version(bytes, ITEM)?, ITEM)
}

/// A log entry without its index, as engines store it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub term: u64,
    pub kind: RecordKind,
    /// The encoded command or membership. Empty for a blank entry.
    pub body: Bytes,
}

/// The content of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// No content. A new leader begins with such an entry.
    Blank,
    Command,
    Membership,
}

impl Record {
    pub(crate) fn from_entry(entry: &Entry) -> Self {
        let term = entry.log_id.leader_id.term;
        let (kind, body) = match &entry.payload {
            EntryPayload::Blank => (RecordKind::Blank, Bytes::new()),
            EntryPayload::Normal(command) => (RecordKind::Command, command.bytes.clone()),
            EntryPayload::Membership(members) => {
                (RecordKind::Membership, encode(&EncodedMembership::from(members)).into())
            }
        };
        Self { term, kind, body }
    }

    pub(crate) fn to_entry(&self, index: u64) -> Result<Entry, DecodeError> {
        let payload = match self.kind {
            RecordKind::Blank => EntryPayload::Blank,
            RecordKind::Command => EntryPayload::Normal(EncodedCommand { bytes: self.body.clone() }),
            RecordKind::Membership => {
                let members: EncodedMembership = decode(&self.body, "a membership", MEMBERSHIP_BYTES_MAX)?;
                EntryPayload::Membership(members.into_membership()?)
            }
        };
        Ok(Entry { log_id: log_id(self.term, index), payload })
    }

    /// Returns the size of the encoded entry in bytes, including the length in front of it.
    pub(crate) fn stored_bytes(&self) -> usize {
        4 + ENTRY_HEAD + self.body.len()
    }

    /// Appends the encoded entry to `out`.
    pub(crate) fn put(&self, out: &mut impl BufMut) {
        // The length fits into 32 bits, because a body has at most COMMAND_BYTES_MAX bytes.
        out.put_u32_le((ENTRY_HEAD + self.body.len()) as u32);
        out.put_u64_le(self.term);
        out.put_u8(match self.kind {
            RecordKind::Blank => 0,
            RecordKind::Command => 1,
            RecordKind::Membership => 2,
        });
        out.put_slice(&self.body);
    }

    /// Decodes the entry at the start of `bytes`, and advances `bytes` past it. The body isn't copied.
    pub(crate) fn get(bytes: &mut Bytes) -> Result<Self, DecodeError> {
        const ITEM: &str = "a log entry";
        let len = get_u32(bytes, ITEM)? as usize;
        if len < ENTRY_HEAD || len > bytes.len() {
            return Err(DecodeError::damaged(ITEM, "its length is wrong"));
        }
        let mut entry = bytes.split_to(len);
        let term = get_u64(&mut entry, ITEM)?;
        let kind = match entry.get_u8() {
            0 => RecordKind::Blank,
            1 => RecordKind::Command,
            2 => RecordKind::Membership,
            kind => return Err(DecodeError::damaged(ITEM, format!("its kind is {kind}"))),
        };
        if entry.len() > COMMAND_BYTES_MAX {
            return Err(DecodeError::TooLarge { item: ITEM, bytes: entry.len(), max: COMMAND_BYTES_MAX });
        }
        Ok(Self { term, kind, body: entry })
    }
}

/// The stored form of a membership, which doesn't depend on openraft's types.
#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedMembership {
    /// The voters. There are two sets while the membership changes.
    configs: Vec<std::collections::BTreeSet<u64>>,
    nodes: std::collections::BTreeMap<u64, crate::replica::PeerNode>,
}

impl From<&Membership> for EncodedMembership {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }
}

impl EncodedMembership {
    /// Converts to openraft's type. Fails if openraft considers the membership invalid.
    pub(crate) fn into_membership(self) -> Result<Membership, DecodeError> {
        // Before the bootstrap, there are no members.
        if self.configs.is_empty() && self.nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(self.configs, self.nodes).map_err(|why| DecodeError::damaged("a membership", why))
    }
}

/// Encodes one row from the start of `records`: as many entries as fit, but at least one. `first` is the log index of
/// `records[0]`. Returns the row and the number of entries in it.
pub(crate) fn encode_row(first: u64, records: &[Record]) -> (Vec<u8>, usize) {
    let mut bytes = ROW_HEAD;
    let mut count = 0;
    for record in records {
        if count > 0 && bytes + record.stored_bytes() > ROW_BYTES_MAX {
            break;
        }
        bytes += record.stored_bytes();
        count += 1;
    }
    let mut row = Vec::with_capacity(bytes);
    row.put_u8(FIRST_VERSION);
    // This is a placeholder for the checksum, which covers everything after it.
    row.put_u32_le(0);
    row.put_u64_le(first);
    row.put_u32_le(count as u32);
    records[..count].iter().for_each(|record| record.put(&mut row));
    let checksum = crc32fast::hash(&row[5..]);
    row[1..5].copy_from_slice(&checksum.to_le_bytes());
    (row, count)
}

/// Decodes the result of [`encode_row`]. Returns the index of the first entry, and the entries.
pub(crate) fn decode_row(row: &[u8]) -> Result<(u64, Vec<Record>), DecodeError> {
    const ITEM: &str = "a row of the log";
    let mut body = Bytes::copy_from_slice(strip_version_and_checksum(row, ITEM)?);
    let first = get_u64(&mut body, ITEM)?;
    let count = get_u32(&mut body, ITEM)?;
    let mut records = Vec::with_capacity((count as usize).min(ROW_BYTES_MAX / ENTRY_HEAD));
    for _ in 0..count {
        records.push(Record::get(&mut body)?);
    }
    if !body.is_empty() || records.is_empty() {
        return Err(DecodeError::damaged(ITEM, "its count does not match"));
    }
    Ok((first, records))
}

/// Encodes `entries` at the end of a message.
pub(crate) fn put_entries(entries: &[Entry], out: &mut BytesMut) {
    for entry in entries {
        Record::from_entry(entry).put(out);
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::command::CloseSession;
    use palisade_core::ids::{NodeId, SessionId, WallTime};

    use super::*;

    fn record(term: u64, bytes: usize) -> Record {
        Record { term, kind: RecordKind::Command, body: vec![7; bytes].into() }
    }

    #[test]
    fn a_truncated_command_is_rejected() {
        let envelope = Envelope {
            caller: None,
            wall: WallTime(1),
            node: NodeId(2),
            command: Command::CloseSession(CloseSession { session: SessionId(3), if_unused: false }),
        };
        let bytes = encode_command(&envelope);
        assert_eq!(decode_command(&bytes), Ok(envelope));
        for len in 0..bytes.len() {
            assert!(decode_command(&bytes[..len]).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn a_row_has_at_least_one_entry_and_a_maximum_size() {
        let records: Vec<_> = (1..=10).map(|term| record(term, 20_000)).collect();
        let (row, count) = encode_row(5, &records);
        assert!((1..10).contains(&count) && row.len() <= ROW_BYTES_MAX);
        assert_eq!(decode_row(&row), Ok((5, records[..count].to_vec())));
        let large = [record(1, COMMAND_BYTES_MAX), record(1, 1)];
        let (row, count) = encode_row(5, &large);
        assert_eq!((decode_row(&row), count), (Ok((5, large[..1].to_vec())), 1));
    }

    #[test]
    fn a_row_with_a_changed_bit_is_rejected() {
        let (row, _) = encode_row(5, &[record(1, 100), record(2, 100)]);
        for at in 0..row.len() {
            let mut damaged = row.clone();
            damaged[at] ^= 0x10;
            assert!(decode_row(&damaged).is_err(), "byte {at}");
        }
        assert!(decode_row(&row[..row.len() - 1]).is_err());
    }

    #[test]
    fn all_kinds_of_entries_can_be_decoded() {
        let nodes = std::collections::BTreeMap::from([(1, crate::replica::PeerNode::default())]);
        let members = Membership::new(vec![[1].into()], nodes).expect("node 1 is a member");
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(EncodedCommand { bytes: Bytes::from_static(b"command") }),
            EntryPayload::Membership(members),
        ];
        for payload in payloads {
            let entry = Entry { log_id: log_id(3, 9), payload };
            let mut bytes = BytesMut::new();
            put_entries(std::slice::from_ref(&entry), &mut bytes);
            let read = Record::get(&mut bytes.freeze()).and_then(|record| record.to_entry(9));
            assert_eq!(read, Ok(entry));
        }
    }
}
