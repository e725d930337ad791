//! Interrupts the log engine and the snapshot files thousands of times, without a cluster. A simulated cluster has too few crashes
//! for the bugs that need two in a row, such as a kill and then a power failure.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use palisade_raft::engine::{Done, LogPoint, Record, RecordKind, SavedVote, open_segments_on};
use palisade_raft::{Engine, FileSnapshots, SnapshotStore};
use tokio::sync::oneshot;

use super::dice::Dice;
use super::lasting_fault::INTERRUPTIONS;
use super::machine::{SimDisk, Stop};

/// Each seed uses this many disks, and starts the storage this often on each.
const DISKS: usize = 25;
const STARTS: usize = 40;

/// What a node relies on, because the storage has confirmed it or returned it at a start.
#[derive(Default)]
struct Promised {
    term: u64,
    /// The term of each entry.
    entries: BTreeMap<u64, u64>,
    snapshot: u64,
}

fn record(index: u64, term: u64) -> Record {
    Record {
        term,
        kind: RecordKind::Command,
        body: vec![(index + term) as u8; (index * 977 % 3_000) as usize].into(),
    }
}

fn snapshot(index: u64) -> Bytes {
    index.to_le_bytes().repeat(200).into()
}

async fn durably(operation: impl FnOnce(Done)) -> Result<(), Box<dyn Error>> {
    let (sender, receiver) = oneshot::channel();
    operation(Box::new(move |result| drop(sender.send(result))));
    Ok(receiver.await??)
}

impl Promised {
    /// Compares the storage with the promises, and adopts what it has beyond them.
    fn recover(&mut self, engine: &dyn Engine, snapshots: &FileSnapshots) -> Result<(), Box<dyn Error>> {
        let (found, newest) = (engine.load()?, snapshots.newest()?.unwrap_or_else(|| snapshot(0)));
        let (term, covered) =
            (found.vote.map_or(0, |vote| vote.term), u64::from_le_bytes(newest[..8].try_into()?));
        assert!(term >= self.term, "a vote is lost");
        assert!(covered >= self.snapshot && newest == snapshot(covered), "a snapshot is lost");
        assert!(
            found.purged.is_none_or(|purged| purged.index <= covered),
            "purged entries are in no snapshot"
        );
        let mut entries = BTreeMap::new();
        if let Some((first, last)) = found.log {
            for (index, stored) in (first..).zip(engine.read(first..last + 1, usize::MAX)?) {
                assert!(stored == record(index, stored.term), "entry {index} has changed");
                entries.insert(index, stored.term);
            }
        }
        for (index, term) in self.entries.range(covered + 1..) {
            assert_eq!(entries.get(index), Some(term), "entry {index} is lost");
        }
        *self = Self { term, entries, snapshot: covered };
        Ok(())
    }

    /// Does one random thing that Raft does.
    async fn step(
        &mut self,
        dice: &Dice,
        engine: &dyn Engine,
        snapshots: &FileSnapshots,
    ) -> Result<(), Box<dyn Error>> {
        let last = self.entries.keys().next_back().map_or(0, |last| *last).max(self.snapshot);
        match dice.below(8) {
            0 => {
                let vote = SavedVote { term: self.term + 1, node: 1, granted: true };
                durably(|done| engine.save_vote(vote, done)).await?;
                self.term = vote.term;
                let kept = last.saturating_sub(dice.below(3)).max(self.snapshot);
                self.entries.retain(|index, _| *index <= kept);
                engine.truncate_after(Some(kept));
            }
            1 if last > self.snapshot + 2 => {
                let index = last - 2;
                snapshots.save(index, &mut |to: &mut dyn io::Write| to.write_all(&snapshot(index)))?;
                self.snapshot = index;
            }
            2 if self.snapshot > 0 => engine.purge_to(LogPoint { term: 0, index: self.snapshot }),
            _ => {
                let indexes = last + 1..last + 2 + dice.below(3);
                let records = indexes.clone().map(|index| record(index, self.term)).collect();
                durably(|done| engine.append(last + 1, records, done)).await?;
                self.entries.extend(indexes.map(|index| (index, self.term)));
            }
        }
        Ok(())
    }

    async fn live(&mut self, dice: &Dice, disk: &SimDisk) -> Result<(), Box<dyn Error>> {
        let engine = open_segments_on(Arc::new(disk.clone()), Path::new("/log"), 16 << 10)?;
        let snapshots = FileSnapshots::open_on(Arc::new(disk.clone()), Path::new("/snapshots"))?;
        self.recover(&*engine, &snapshots)?;
        for _ in 0..dice.below(12) {
            if dice.one_in(4) {
                disk.plan(Some(dice.pick(&INTERRUPTIONS)));
            }
            self.step(dice, &*engine, &snapshots).await?;
        }
        Ok(())
    }
}

/// Crashes the storage 1,000 times.
///
/// # Panics
///
/// Panics if it has lost something that it had promised, or refuses to open.
pub fn crash_storage(seed: u64) {
    palisade_raft::seed_randomness(seed);
    let dice = Dice::new(seed, "storage");
    (0..DISKS).for_each(|_| use_one_disk(&dice));
}

fn use_one_disk(dice: &Dice) {
    let (disk, mut promised) =
        (SimDisk::new(Dice::new(dice.next(), "disk"), Duration::ZERO), Promised::default());
    for start in 0..STARTS {
        disk.plan(dice.one_in(3).then(|| dice.pick(&INTERRUPTIONS)));
        // Dropping the runtime ends the flusher without a last flush, as a crash does.
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        if let Err(why) = runtime.block_on(promised.live(dice, &disk)) {
            assert!(disk.struck().is_some() && !why.to_string().contains("damaged"), "start {start}: {why}");
        }
        drop(runtime);
        disk.restart(dice.pick(&[Stop::Kill, Stop::PowerFailure]));
    }
}
