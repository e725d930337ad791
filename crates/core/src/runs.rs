//! Remembers the runs of jobs that must succeed once for each key (docs/internals/spec.md, section 10). No decision depends on them.
//!
//! A client names the key in a [`Label`] at the end of its metadata, and adds the key to the checkpoint after a success. When the
//! hold ends, the table derives the outcome from both. So a crashed client's run is known too, and a run costs no further request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::history::EndedHold;
use crate::ids::LockName;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::payload::Checkpoint;

/// Maximum number of remembered runs of all locks. They use about 5 MB.
const RUNS_MAX: usize = 10_000;
/// Maximum size of a key, and of the detail of a label, in bytes.
const TEXT_BYTES_MAX: usize = 100;
const LABEL_START: &str = "\npalisade-once: ";
/// The detail of a run that has recorded its key, although processes of it had to be stopped. It is stored, so it must never change.
pub const CUT_SHORT: &str = "unfinished processes were stopped";
/// The detail of an invocation that `--skip-overtaken` has skipped. The table compares it, so it must never change.
pub const OVERTAKEN: &str = "overtaken by a later scheduled time";

/// The last line of a job's metadata: `palisade-once: KEY`, and optionally a tab and a detail. The API hides it from readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label<'a> {
    pub key: &'a str,
    /// Why the run has failed, such as `exit code 3`. Empty if the client doesn't say it.
    pub detail: &'a str,
}

impl<'a> Label<'a> {
    /// Returns the user's part of the metadata, and the label if there is one.
    pub fn split(metadata: &'a [u8]) -> (&'a [u8], Option<Self>) {
        // Each release comes here, and most have no metadata. Preparing the search would take longer than this check.
        if metadata.is_empty() {
            return (metadata, None);
        }
        let split = || {
            let (own, line) = str::from_utf8(metadata).ok()?.rsplit_once(LABEL_START)?;
            let (key, detail) = line.split_once('\t').unwrap_or((line, ""));
            (!key.is_empty() && is_short_line(key) && is_short_line(detail))
                .then_some((own.as_bytes(), Some(Self { key, detail })))
        };
        split().unwrap_or((metadata, None))
    }

    /// Returns the metadata with this label. If both don't fit, the label is left out, so that the job still runs.
    pub fn append_to(self, metadata: &str) -> String {
        let separator = if self.detail.is_empty() { "" } else { "\t" };
        let labeled = format!("{metadata}{LABEL_START}{}{separator}{}", self.key, self.detail);
        if labeled.len() <= PAYLOAD_BYTES_MAX { labeled } else { metadata.to_owned() }
    }
}

/// Returns whether a text can be a key or the detail of a label.
pub fn is_short_line(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control)
}

/// Returns the keys that have succeeded, the oldest first. The list is empty if the checkpoint isn't the record of a job.
pub fn recorded_keys(checkpoint: &[u8]) -> Vec<String> {
    parse_record(checkpoint).unwrap_or_default()
}

/// Like [`recorded_keys`], but tells an empty record from another checkpoint.
pub fn parse_record(checkpoint: &[u8]) -> Option<Vec<String>> {
    let keys: Vec<String> = serde_json::from_slice(checkpoint).ok()?;
    keys.iter().all(|key| is_short_line(key)).then_some(keys)
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The run has recorded its key.
    Done,
    /// An earlier run had recorded the key, or the invocation was [`OVERTAKEN`].
    Skipped,
    /// The run has released the lock without recording its key.
    Failed,
    /// The run has lost the lock before it recorded its key.
    Lost,
}

/// An ended hold of a job's lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub hold: EndedHold,
    pub key: String,
    pub outcome: Outcome,
    /// See [`Label::detail`].
    pub detail: String,
}

impl Run {
    /// Returns whether the run has recorded its key, and wasn't cut short.
    pub fn is_success(&self) -> bool {
        self.outcome == Outcome::Done && self.detail != CUT_SHORT
    }

    /// Returns the run of a hold, given the checkpoint at its end. `None` if the hold wasn't a run.
    ///
    /// Clients of the release b73de67 send no label, so only their successes are known.
    pub fn of(hold: &EndedHold, label: Option<Label<'_>>, checkpoint: Option<&Checkpoint>) -> Option<Self> {
        let keys = checkpoint.map(|checkpoint| recorded_keys(checkpoint.data.as_bytes())).unwrap_or_default();
        let has_saved = checkpoint.is_some_and(|checkpoint| checkpoint.token == hold.token);
        let saved = keys.last().filter(|_| has_saved).map(|key| Label { key, detail: "" });
        let Label { key, detail } = label.or(saved)?;
        let outcome = match (keys.iter().any(|recorded| recorded == key), has_saved) {
            (true, true) => Outcome::Done,
            (true, false) => Outcome::Skipped,
            (false, _) if hold.ended.starts_lock_delay() => Outcome::Lost,
            (false, _) => Outcome::Failed,
        };
        Some(Self { hold: hold.clone(), key: key.to_owned(), outcome, detail: detail.to_owned() })
    }
}

/// The last runs. They are separate from the history, where a busy lock would push out last night's job within seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRuns")]
pub struct Runs {
    /// The oldest run of each lock comes first. Invariant: no list is empty.
    by_lock: BTreeMap<LockName, VecDeque<Run>>,
    count: u64,
    /// The last of these locks loses the next run.
    #[serde(skip)]
    by_rank: BTreeSet<Rank>,
}

/// The number of a lock's runs, the age of its oldest, and its name.
type Rank = (usize, Reverse<u64>, LockName);

fn rank(lock: &LockName, runs: &VecDeque<Run>) -> Option<Rank> {
    Some((runs.len(), Reverse(runs.front()?.hold.number), lock.clone()))
}

#[derive(Deserialize)]
struct StoredRuns {
    by_lock: BTreeMap<LockName, VecDeque<Run>>,
    count: u64,
}

impl From<StoredRuns> for Runs {
    fn from(StoredRuns { by_lock, count }: StoredRuns) -> Self {
        let by_rank = by_lock.iter().filter_map(|(lock, runs)| rank(lock, runs)).collect();
        Self { by_lock, count, by_rank }
    }
}

impl Runs {
    /// Returns the runs of a lock, the latest first.
    pub fn of_lock(&self, lock: &LockName) -> impl Iterator<Item = &Run> {
        self.by_lock.get(lock).into_iter().flatten().rev()
    }

    /// Adds a run. At the limit, the lock with the most runs loses its oldest, so a frequent job can't push out a rare one.
    pub(crate) fn remember(&mut self, run: Run) {
        self.change(&run.hold.lock.clone(), |runs| runs.push_back(run));
        if self.count > RUNS_MAX as u64
            && let Some((_, _, longest)) = self.by_rank.last().cloned()
        {
            self.change(&longest, |runs| drop(runs.pop_front()));
        }
    }

    pub(crate) fn forget(&mut self, lock: &LockName) {
        self.change(lock, VecDeque::clear);
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = &LockName> {
        self.by_lock.keys()
    }

    fn change(&mut self, lock: &LockName, change: impl FnOnce(&mut VecDeque<Run>)) {
        let mut runs = self.by_lock.remove(lock).unwrap_or_default();
        if let Some(rank) = rank(lock, &runs) {
            self.by_rank.remove(&rank);
        }
        let others = self.count.saturating_sub(runs.len() as u64);
        change(&mut runs);
        self.count = others.saturating_add(runs.len() as u64);
        if let Some(rank) = rank(lock, &runs) {
            self.by_rank.insert(rank);
            self.by_lock.insert(lock.clone(), runs);
        }
    }
}
