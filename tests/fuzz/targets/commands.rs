//! Decodes commands and applies them. A panic in `LockTable::apply` would stop all nodes, and again at each restart.
//!
//! The first byte is the number of entries of the scenario that come first. Each part after it is an encoded command, which
//! replaces the next entry. The rest of the scenario follows, so that it ends the holds and sessions that the input has changed.

use palisade_core::command::{ClusterVersion, Command, Envelope};
use palisade_raft::codec::log::{decode_command, encode_command};
use palisade_raft::codec::{decode_table, encode_table};

use super::scenario::{self, LOG, TABLES};
use super::{Accepted, SEPARATOR, split_parts, with_first};

pub(super) fn run(input: &[u8]) -> Accepted {
    let (entries, rest) = input.split_first()?;
    let envelopes: Vec<_> = split_parts(rest).into_iter().filter_map(decode).collect();
    let (last, earlier) = envelopes.split_last()?;
    let entries = usize::from(*entries) % TABLES.len();
    let mut table = TABLES[entries].clone();
    // Checking a table takes milliseconds, so this doesn't happen after each command.
    for envelope in earlier {
        table.apply(scenario::next_index(&table), envelope);
    }
    // A node that has restarted from a snapshot must continue like the others.
    let mut restarted = decode_table(&encode_table(&table)).expect("a node can read its own snapshot");
    assert_eq!(restarted.apply(scenario::next_index(&table), last), scenario::apply(&mut table, last));
    for envelope in LOG.iter().skip(entries + envelopes.len()) {
        let index = scenario::next_index(&table);
        assert_eq!(restarted.apply(index, envelope), table.apply(index, envelope));
    }
    assert_eq!(table.check_invariants(), Ok(()), "at the end of the scenario");
    assert!(restarted == table, "the tables differ at the end of the scenario");
    Some(())
}

/// Returns `None` also for a command with a cluster version that this program doesn't have.
fn decode(bytes: &[u8]) -> Option<Envelope> {
    let envelope = decode_command(bytes).ok()?;
    let version = match &envelope.command {
        Command::Bootstrap(bootstrap) | Command::BootstrapClosed(bootstrap) => bootstrap.version,
        Command::SetVersion(set) => set.version,
        _ => ClusterVersion::CURRENT,
    };
    if !(1..=ClusterVersion::CURRENT.0).contains(&version.0) || version == ClusterVersion::UNUSED {
        return None;
    }
    assert_eq!(decode_command(&encode_command(&envelope)).as_ref(), Ok(&envelope));
    Some(envelope)
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let encoded: Vec<_> = LOG.iter().map(|envelope| encode_command(envelope).to_vec()).collect();
    let window = |(at, commands): (usize, &[Vec<u8>])| with_first(at as u8, commands.join(SEPARATOR));
    encoded.windows(2).enumerate().map(window).collect()
}
