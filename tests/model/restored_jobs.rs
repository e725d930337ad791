//! Checks that a restored cluster decides the next invocations of a job as the original does. The backup passes through its text form.

use palisade_core::command::{
    Acquire, Bootstrap, CloseSession, ClusterVersion, Command, Envelope, HoldOptions, OpenSession,
    SetCheckpoint, Wait,
};
use palisade_core::ids::{KeyHash, LogIndex, Millis, Principal, SessionId, Slot, WallTime};
use palisade_core::job_details::{JobOptions, Schedule};
use palisade_core::limits::Limits;
use palisade_core::reply::{Reply, RestoreResult};
use palisade_core::runs::{Label, recorded_keys};
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;
use palisade_proto::convert::backup::{self, Line};
use palisade_proto::v1;
use palisade_raft::codec::log::{decode_command, encode_command};
use palisade_server::backup_page;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::formats::samples::{acquire, bootstrap, envelope, id, lock, open, payload};

const MINUTE: u64 = 60_000_000;
const HOUR: u64 = 60 * MINUTE;
/// 2027-01-01
const START: u64 = 1_798_761_600_000_000;

#[derive(Clone, Debug)]
enum Step {
    /// A loop of `--once`. The number replaces `#` in the key.
    Backfill {
        key: &'static str,
        first: u64,
        count: u64,
    },
    /// An invocation of an hourly job, on a machine whose clock is off by this many hours.
    Scheduled {
        error: i64,
        succeeds: bool,
    },
    KeepKeys,
    /// A holder without a label saves this checkpoint.
    Save(&'static str),
    Minutes(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let keys = proptest::sample::select(&["2027-#", "shop#-202701", "shop#-202701", "#.csv", "19#00"][..]);
    prop_oneof![
        12 => (keys, 0..15_u64, 1..45_u64).prop_map(|(key, first, count)| Step::Backfill { key, first, count }),
        8 => (-2..3_i64, any::<bool>()).prop_map(|(error, succeeds)| Step::Scheduled { error, succeeds }),
        1 => Just(Step::KeepKeys),
        2 => proptest::sample::select(&["", "[]", r#"["x","y"]"#, "row 7"][..]).prop_map(Step::Save),
        8 => prop_oneof![1..20_u64, 1..300_u64].prop_map(Step::Minutes),
    ]
}

struct Cluster {
    table: LockTable,
    now: u64,
}

impl Cluster {
    fn new(incarnation: u64, now: u64) -> Self {
        let mut cluster = Self { table: LockTable::default(), now };
        let token_base = TokenBase::new(incarnation << 30).unwrap();
        let (version, limits) = (ClusterVersion::CURRENT, Limits::default());
        cluster.apply(Command::Bootstrap(Bootstrap { version, limits, token_base, ..bootstrap() }));
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        let entry = encode_command(&Envelope { wall: WallTime(self.now), ..envelope(command) });
        let index = LogIndex(self.table.header().applied.0 + 1);
        let reply = self.table.apply(index, &decode_command(&entry).unwrap()).reply;
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        reply
    }

    fn record(&self) -> Vec<String> {
        let saved =
            self.table.slot_memory(&lock("job"), Slot(0)).and_then(|memory| memory.checkpoint.as_ref());
        recorded_keys(saved.map_or(&[], |saved| saved.data.as_bytes()))
    }

    /// Holds the lock, and returns whether `work` has returned a checkpoint to save.
    fn hold(&mut self, metadata: &str, work: impl FnOnce(Vec<String>) -> Option<String>) -> bool {
        let key = KeyHash(self.table.header().applied.0.to_le_bytes().repeat(4).try_into().unwrap());
        self.apply(Command::OpenSession(OpenSession { key, ..open(0, "machine") }));
        let base = self.table.header().token_base;
        let session = SessionId(base.at(self.table.header().applied));
        let options = HoldOptions { metadata: payload(metadata), ..HoldOptions::default() };
        self.apply(Command::Acquire(Acquire { options, ..acquire(session.0, Some(1), "job", Wait::Try) }));
        let token = base.token(self.table.header().applied);
        let saved = work(self.record());
        if let Some(text) = &saved {
            let (acquisition, checkpoint) = (id(session.0, 1), payload(text));
            self.apply(Command::SetCheckpoint(SetCheckpoint {
                acquisition,
                lock: lock("job"),
                slot: Slot(0),
                token,
                revision: 1,
                checkpoint,
            }));
        }
        self.apply(Command::CloseSession(CloseSession { session, if_unused: false }));
        saved.is_some()
    }

    fn invoke(&mut self, key: &str, options: &JobOptions, succeeds: bool) -> bool {
        self.hold(&Label { key, detail: "" }.append_to(&options.append_to("")), |mut keys| {
            let is_new = keys.iter().all(|done| done != key);
            keys.push(key.to_owned());
            (is_new && succeeds).then(|| serde_json::json!(keys[keys.len().saturating_sub(32)..]).to_string())
        })
    }

    /// Returns whether each invocation has run.
    fn take(&mut self, step: &Step) -> Vec<bool> {
        let mut options = JobOptions::default();
        match *step {
            Step::Backfill { key, first, count } => {
                let keys = (first..first + count).map(|number| key.replace('#', &format!("{number:02}")));
                keys.map(|key| self.invoke(&key, &options, true)).collect()
            }
            Step::Scheduled { error, succeeds } => {
                let tick = WallTime((self.now / HOUR).saturating_add_signed(error) * HOUR);
                let (due, grace) = (WallTime(tick.0 + HOUR), Millis(420_000));
                options.schedule =
                    Some(Schedule { expression: "@hourly".into(), zone: "UTC".into(), tick, due, grace });
                vec![self.invoke(&tick.0.to_string(), &options, succeeds)]
            }
            Step::KeepKeys => {
                options.keeps_keys = true;
                vec![self.invoke("setup", &options, true)]
            }
            Step::Save(text) => vec![self.hold("", |_| Some(text.to_owned()))],
            Step::Minutes(minutes) => {
                self.now += minutes * MINUTE;
                Vec::new()
            }
        }
    }

    /// Returns what the CLI and the alerts base their decisions on.
    fn view(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        let (table, job) = (&self.table, lock("job"));
        let (details, timeline) = (table.job_details(&job), table.job_timeline(&job));
        let lateness = (table.is_job_late(&job, WallTime(self.now)), details.missed, timeline.gaps);
        (self.record(), table.has_plain_list(&job), details.options, lateness, timeline.early_keys)
    }

    fn backup(&self) -> Vec<String> {
        let page = backup_page(&self.table, "").unwrap();
        assert!(page.lines.iter().all(|line| !matches!(Line::parse(line).unwrap(), Line::EndedHold(_))));
        page.lines
    }

    fn restore(&mut self, mut lines: &[String]) -> Vec<RestoreResult> {
        let mut results = Vec::new();
        while !lines.is_empty() {
            let request = v1::RestoreRequest { lines: backup::first_batch(lines).to_vec(), finishes: false };
            let command = backup::restore(Principal::root(), &request, WallTime(self.now)).unwrap();
            let Reply::Restored(batch) = self.apply(command) else { panic!("no results") };
            lines = &lines[batch.len()..];
            results.extend(batch);
        }
        results
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_restored_cluster_decides_like_the_original(past in vec(step(), 1..14), future in vec(step(), 1..8)) {
        let mut original = Cluster::new(1, START);
        past.iter().for_each(|step| drop(original.take(step)));
        // The second restore shows that a backup of a restored job is whole too.
        let mut between = Cluster::new(2, original.now);
        between.restore(&original.backup());
        let mut restored = Cluster::new(3, original.now);
        restored.restore(&between.backup());
        prop_assert!(restored.restore(&between.backup()).iter().all(|result| *result == RestoreResult::Unchanged));
        prop_assert_eq!(restored.view(), original.view());
        for step in &future {
            prop_assert_eq!(restored.take(step), original.take(step), "{:?}", step);
            prop_assert_eq!(restored.view(), original.view());
        }
    }
}

#[test]
fn a_job_with_the_most_keys_fits_into_one_page_and_into_log_entries() {
    let mut original = Cluster::new(1, START);
    original.take(&Step::Backfill { key: "2027-#", first: 0, count: 10_032 });
    let mut restored = Cluster::new(2, START);
    restored.restore(&original.backup());
    assert_eq!(restored.backup(), original.backup());
    for first in [0, 1_999, 9_999] {
        assert_eq!(restored.take(&Step::Backfill { key: "2027-#", first, count: 2 }), [false; 2]);
    }
}

#[test]
fn a_job_that_ran_before_the_restore_repeats_no_key() {
    let backfill = |first, count| Step::Backfill { key: "2027-#", first, count };
    let mut original = Cluster::new(1, START);
    original.take(&backfill(0, 2_100));
    let mut restored = Cluster::new(2, START + HOUR);
    restored.take(&backfill(2_100, 40));
    restored.restore(&original.backup());
    for first in [0, 1_980, 2_060, 2_100] {
        assert_eq!(restored.take(&backfill(first, 40)), [false; 40]);
    }
}

#[test]
fn a_restore_undoes_neither_a_later_invocation_nor_a_deletion() {
    let backfill = Step::Backfill { key: "#.csv", first: 0, count: 40 };
    let failure = Step::Scheduled { error: 0, succeeds: false };
    let mut original = Cluster::new(1, START);
    for step in [&Step::KeepKeys, &backfill, &failure] {
        original.take(step);
    }
    let lines = original.backup();
    // The restore is interrupted after the settings and the checkpoint.
    let mut restored = Cluster::new(2, START + 5 * HOUR);
    restored.restore(&lines[..2]);
    restored.take(&failure);
    restored.restore(&lines);
    assert!(!restored.table.is_job_late(&lock("job"), WallTime(restored.now)));
    assert_eq!(restored.take(&backfill), [false; 40]);

    restored.take(&Step::Save(""));
    assert!(restored.restore(&lines[1..]).iter().all(|result| *result == RestoreResult::NewerKept));
    assert_eq!(restored.take(&backfill), [true; 40]);
}
