//! Tests that the log survives a power failure during a write. Each sector of that write may be complete, partial or
//! missing.
//!
//! The tests copy the files before and after a write, mix the two copies, and open the result.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const SECTOR: usize = 512;

/// The expected contents of the log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    /// The index of the first entry in `entries`.
    first: u64,
    entries: Vec<Record>,
    purged: Option<LogPoint>,
    /// The term of the last vote.
    vote: Option<u64>,
}

impl Model {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn from_recovered(recovered: &Recovered) -> Self {
        let next = recovered.purged.map_or(1, |point| point.index + 1);
        Self {
            first: recovered.log.map_or(next, |(first, _)| first),
            entries: recovered.tail.clone(),
            purged: recovered.purged,
            vote: recovered.vote.map(|vote| vote.term),
        }
    }
}

/// Writes random operations to a log and to the model.
struct Workload {
    random: StdRng,
    engine: Arc<dyn Engine>,
    model: Model,
    term: u64,
}

impl Workload {
    fn begin(dir: &Path, seed: u64) -> Self {
        let (engine, _) = must_open(dir);
        let model = Model { first: 1, ..Model::default() };
        Self { random: StdRng::seed_from_u64(seed), engine, model, term: 1 }
    }

    /// Writes one group of operations: possibly a truncation and a purge, and then a vote or some entries. Returns all
    /// states in which a power failure may leave the log: the one before the group, and the one after each operation or
    /// single entry.
    fn write_group(&mut self) -> Vec<Model> {
        let mut states = vec![self.model.clone()];
        self.term += 1;
        if self.random.random_ratio(1, 6) && !self.model.entries.is_empty() {
            let keep = self.random.random_range(0..self.model.entries.len());
            self.engine.truncate_after(Some(self.model.first + keep as u64 - 1));
            self.model.entries.truncate(keep);
            states.push(self.model.clone());
        }
        if self.random.random_ratio(1, 5) && !self.model.entries.is_empty() {
            let count = self.random.random_range(1..=self.model.entries.len());
            let point = LogPoint { term: self.term, index: self.model.first + count as u64 - 1 };
            self.engine.purge_to(point);
            self.model.entries.drain(..count);
            self.model.first = point.index + 1;
            self.model.purged = Some(point);
            states.push(self.model.clone());
        }
        if self.random.random_ratio(1, 5) {
            vote(&*self.engine, self.term).expect("the vote is durable");
            self.model.vote = Some(self.term);
            states.push(self.model.clone());
            return states;
        }
        let count = self.random.random_range(1..=8);
        let bytes = self.random.random_range(0..1_200);
        let entries = vec![record(self.term, bytes); count];
        let first = self.model.end();
        for entry in &entries {
            self.model.entries.push(entry.clone());
            states.push(self.model.clone());
        }
        append(&*self.engine, first, entries).expect("the entries are durable");
        states
    }
}

/// Reads the number of a segment from its header.
fn segment_number(segment: &[u8]) -> u64 {
    u64::from_le_bytes(segment[16..24].try_into().expect("the slice has 8 bytes"))
}

/// Returns the files after a power failure. They contain a random part of the changes from `before` to `after`.
fn fail_power(
    before: &BTreeMap<String, Vec<u8>>,
    after: &BTreeMap<String, Vec<u8>>,
    random: &mut StdRng,
) -> BTreeMap<String, Vec<u8>> {
    let mut crashed_files = after.clone();
    // The engine updates the file `flushed` only after the write is durable, so that file still has its old contents.
    crashed_files.insert("flushed".into(), before["flushed"].clone());
    // Interrupt only the write to the newest changed segment. If a group needs two segments, its part in the older one
    // is already durable.
    let newest = after
        .iter()
        .filter(|(name, bytes)| name.starts_with("segment-") && before.get(*name) != Some(bytes))
        .max_by_key(|(_, bytes)| segment_number(bytes));
    let Some((name, _)) = newest else { return crashed_files };
    let zeros = vec![0; SMALL as usize];
    let old = before.get(name).unwrap_or(&zeros);
    let bytes = crashed_files.get_mut(name).expect("the file exists");
    for at in (0..bytes.len()).step_by(SECTOR) {
        let sector = at..at + SECTOR;
        // 0: the sector wasn't written. 1: only its first part was written. Otherwise it is complete.
        match random.random_range(0..4) {
            0 => bytes[sector.clone()].copy_from_slice(&old[sector]),
            1 if bytes[sector.clone()] != old[sector.clone()] => {
                // Only bytes that this group wrote can be missing.
                let mut torn = sector.clone().filter(|at| bytes[*at] != old[*at]);
                let from = torn.next().expect("the files differ");
                let from = random.random_range(from..sector.end);
                bytes[from..sector.end].copy_from_slice(&old[from..sector.end]);
            }
            _ => {}
        }
    }
    crashed_files
}

/// Writes random groups, and simulates 8 different power failures during the last one. Each time, the log must open
/// with all earlier groups and a prefix of the last group, and must then work normally.
#[test]
fn confirmed_data_survives_a_power_failure() {
    let crashed_dir = TempDir::new().expect("a temporary directory");
    for seed in 0..50 {
        let dir = TempDir::new().expect("a temporary directory");
        let mut workload = Workload::begin(dir.path(), seed);
        let rounds = workload.random.random_range(0..60);
        for _ in 0..rounds {
            workload.write_group();
        }
        let before = files(dir.path());
        let states = workload.write_group();
        let after = files(dir.path());
        for _ in 0..8 {
            put_files(crashed_dir.path(), &fail_power(&before, &after, &mut workload.random));
            let (engine, recovered) = must_open(crashed_dir.path());
            let found = Model::from_recovered(&recovered);
            assert!(states.contains(&found), "seed {seed}: found {found:?}, expected one of {states:?}");
            // Write more, and reopen the log. Leftovers of the interrupted write must not become part of it.
            let random = StdRng::seed_from_u64(seed + 1_000);
            let mut later = Workload { random, engine, model: found, term: workload.term + 100 };
            for _ in 0..3 {
                later.write_group();
            }
            let expected = later.model.clone();
            drop(later);
            let (_, recovered) = must_open(crashed_dir.path());
            assert_eq!(Model::from_recovered(&recovered), expected, "seed {seed}");
        }
    }
}

#[test]
fn an_interrupted_write_is_not_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    append(&*engine, 1, records(1, 10)).expect("the entries are durable");
    let before = files(dir.path());
    append(&*engine, 11, records(2, 10)).expect("the entries are durable");
    drop(engine);
    let after = files(dir.path());
    let crashed_dir = TempDir::new().expect("a temporary directory");
    let (old, new) = (&before["segment-000000"], &after["segment-000000"]);
    let first = old.iter().zip(new).position(|(old, new)| old != new).expect("the files differ");
    let last = old.iter().zip(new).rposition(|(old, new)| old != new).expect("the files differ");
    for at in first..=last {
        // The disk has written only the bytes before `at`, or only those after it.
        for (head, tail) in [(new, old), (old, new)] {
            let mut crashed_files = before.clone();
            crashed_files.insert("segment-000000".into(), [&head[..at], &tail[at..]].concat());
            put_files(crashed_dir.path(), &crashed_files);
            let (_, recovered) = must_open(crashed_dir.path());
            let log = recovered.log.expect("the log has entries");
            assert!(log == (1, 10) || (log == (1, 20) && at == first), "byte {at}: {log:?}");
        }
    }
}

/// A power failure can also interrupt the first write, which contains the header of the segment.
#[test]
fn an_interrupted_first_write_leaves_an_empty_log() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    let before = files(dir.path());
    append(&*engine, 1, records(1, 10)).expect("the entries are durable");
    drop(engine);
    let segment = files(dir.path())["segment-000000"].clone();
    // The write ends in the segment header (64 bytes), directly after it, in the frame header, or in the items.
    for kept in [1, 30, 63, 64, 80, 300] {
        let mut crashed_files = before.clone();
        crashed_files.get_mut("segment-000000").expect("the file exists")[..kept]
            .copy_from_slice(&segment[..kept]);
        let crashed_dir = with_files(&crashed_files);
        let (engine, recovered) = must_open(crashed_dir.path());
        assert_eq!(recovered.log, None, "{kept} bytes");
        append(&*engine, 1, records(2, 1)).expect("the entries are durable");
        drop(engine);
        assert_eq!(must_open(crashed_dir.path()).1.tail, records(2, 1));
    }
}
