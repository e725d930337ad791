//! Checks that the formats of the log and of snapshots haven't changed.
//!
//! Each file in `tests/formats/v1` has the encoded bytes of one sample in format version 1. The tests encode the same samples
//! again and compare the bytes. If they differ, an upgraded node would misread the existing log or snapshots. In that case, add
//! a new format version, and don't change the files. `PALISADE_WRITE_FIXTURES=1` writes missing files, and replaces none.
//!
//! Version 3 has the same layouts. `v3` has the only kinds of data that begin with its number. In version 4, the
//! runs of jobs follow the other fields of the table, and in version 5 the jobs follow these. Version 6 adds the
//! older holds and the next holders of the history, version 7 the timelines of jobs, and version 8 the skipped indexes.
//!
//! The folders that are named after a commit have what that release stored. `tests/suites/compatibility` opens them.

mod access;
mod reports;
pub(crate) mod samples;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use palisade_core::command::{Bootstrap, ClusterVersion, Command, ItemName, Restore, SetVersion, StartEpoch};
use palisade_core::ids::{LogIndex, RaftIndex, Slot, WallTime};
use palisade_core::table::LockTable;
use palisade_raft::codec::log::{decode_command, encode_command};
use palisade_raft::codec::{VERSION, decode_table, encode_table};

/// Returns the bytes of a sample that are stored in the repository.
fn fixture(name: &str, written_now: &[u8]) -> Vec<u8> {
    let version = written_now[0];
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/formats/v{version}/{name}.bin"));
    if std::env::var_os("PALISADE_WRITE_FIXTURES").is_some() {
        write_if_missing(&path, written_now);
    }
    fs::read(&path).unwrap_or_else(|why| panic!("{}: {why}", path.display()))
}

/// Never replaces a file, because a release may have written it.
fn write_if_missing(path: &Path, bytes: &[u8]) {
    if !path.exists() {
        fs::create_dir_all(path.parent().expect("a folder")).expect("the folder can be made");
        fs::write(path, bytes).expect("the file can be written");
    }
}

#[test]
fn writing_fixtures_keeps_existing_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("v9/table.bin");
    write_if_missing(&path, b"released");
    write_if_missing(&path, b"changed");
    assert_eq!(fs::read(&path).unwrap(), b"released");
}

#[test]
fn the_format_of_commands_is_unchanged() {
    let bootstrap = Command::Bootstrap(Bootstrap { version: ClusterVersion(3), ..samples::bootstrap() });
    let of_version_3 = [("bootstrap", bootstrap), ("set_version", raise_to(3))];
    let of_version_3 = of_version_3.map(|(name, command)| (name.into(), samples::envelope(command)));
    for (name, envelope) in samples::commands().into_iter().chain(of_version_3) {
        let written = encode_command(&envelope);
        let known = fixture(&name, &written);
        assert_eq!(decode_command(&known), Ok(envelope), "reading {name} gives a different command");
        assert_eq!(written.as_ref(), known, "writing {name} gives different bytes");
    }
}

#[test]
fn the_format_of_a_restored_job_is_unchanged() {
    let items = table::with_timeline().job_backup_items(&ItemName::Checkpoint(samples::lock("job"), Slot(0)));
    assert_eq!(items.len(), 2);
    let envelope = samples::envelope(Command::Restore(Restore { items, by: samples::admin() }));
    let written = encode_command(&envelope);
    let known = fixture("restore_job", &written);
    assert_eq!(written[0], 7);
    assert_eq!(decode_command(&known), Ok(envelope));
    assert_eq!(written.as_ref(), known);
}

#[test]
fn every_kind_of_command_has_a_sample() {
    let mut kinds: Vec<_> = samples::commands().iter().map(|(_, envelope)| samples::kind(envelope)).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, (0..samples::KINDS).collect::<Vec<_>>());
}

#[test]
fn the_format_of_the_table_is_unchanged() {
    let mut raised = table::table();
    raised.apply(LogIndex(raised.header().applied.0 + 1), &samples::envelope(raise_to(3)));
    for table in [
        table::table(),
        raised,
        table::with_runs(4),
        table::with_runs(5),
        table::with_older_holds(),
        table::with_timeline(),
        with_epoch(),
    ] {
        let written = encode_table(&table);
        let known = fixture("table", &written);
        let read = decode_table(&known).expect("the table can be read");
        assert!(read == table, "reading the table gives a different one");
        assert_eq!(read.check_invariants(), Ok(()));
        assert!(written.as_ref() == known, "writing the table gives different bytes");
    }
}

fn with_epoch() -> LockTable {
    let mut table = table::with_timeline();
    let time = WallTime(table.header().token_base.get() + 3_600_000_000);
    for command in [raise_to(8), Command::StartEpoch(StartEpoch { time })] {
        table.apply_entry(RaftIndex(table.raft_index().0 + 1), &samples::envelope(command));
    }
    assert_eq!(table.header().applied, LogIndex(3_600_000_000));
    table
}

fn raise_to(version: u8) -> Command {
    Command::SetVersion(SetVersion { version: ClusterVersion(version) })
}

#[test]
fn version_2_is_never_read() {
    let why =
        decode_command(&encode_command(&samples::envelope(raise_to(2)))).expect_err("there is no version 2");
    assert!(why.to_string().contains("6f68d71"), "{why}");
}

#[test]
fn entries_after_a_newer_cluster_version_are_not_read() {
    let later = VERSION + 1;
    let raise = samples::envelope(raise_to(later));
    let why = decode_command(&encode_command(&raise))
        .expect_err("the entry that raises the version must be refused");
    assert!(why.to_string().contains(&format!("format version {later}")), "{why}");

    let mut table = table::table();
    assert_eq!(encode_table(&table)[0], 1);
    let index = LogIndex(table.header().applied.0 + 1);
    table.apply(index, &raise);
    let why = decode_table(&encode_table(&table)).expect_err("a table with a newer version must be refused");
    assert!(why.to_string().contains(&format!("format version {later}")), "{why}");
}
