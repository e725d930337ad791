//! Tells the command about its lock, through environment variables, a private file and a pipe.
//!
//! The command is the one that `palisade lock` or `palisade drill` runs. The private file contains the sequencer. The pipe
//! carries no data. When the lock is lost, `palisade lock` removes the file and closes the pipe, so the command can notice
//! the loss either way. `LockEnv` has the values of the variables, and `ExposedLock` owns the file and the pipe.

use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use palisade_client::{CallError, ContextInUse, LockGuard};
use palisade_core::ids::SessionId;
use palisade_host::Moment;
use palisade_proto::convert::ErrorName;
use rustix::io::{FdFlags, fcntl_setfd};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::private_file::private_file;
use super::sequencer_file::SequencerFile;

/// The values of the environment variables for one command.
#[derive(Clone, Debug)]
pub(crate) struct LockEnv {
    pub(crate) lock: String,
    pub(crate) token: u64,
    pub(crate) slot: u32,
    /// All held slots as a JSON array. It includes the [inherited locks](inherited_locks), so that the command knows
    /// the locks of all its parent processes.
    pub(crate) held: String,
    /// Token and end reason of the previous hold. `None` if the cluster doesn't remember it.
    pub(crate) previous: Option<(u64, &'static str)>,
    /// The variables that only some commands get, such as the path of the checkpoint file.
    pub(crate) optional: Vec<(&'static str, OsString)>,
    pub(crate) session: u64,
    /// Empty if the cluster has no key.
    pub(crate) sequencer: String,
    pub(crate) endpoints: Vec<String>,
    /// The file of the context. The command only gets its path, because environments end up in logs and crash reports.
    pub(crate) context: Option<PathBuf>,
    /// End of the local lease when the command started, in nanoseconds of CLOCK_BOOTTIME.
    pub(crate) safe_until_boottime_ns: u64,
}

impl LockEnv {
    /// Returns the values for these locks. If there are several, only `held` describes all of them. Fields such as `lock` and
    /// `token` describe the first one.
    pub(crate) async fn of<'a>(
        guards: impl Iterator<Item = &'a LockGuard>,
        session: SessionId,
        in_use: &ContextInUse,
        safe_until: Moment,
    ) -> anyhow::Result<Self> {
        let (mut held, mut first) = (Vec::new(), None);
        for guard in guards {
            let sequencer = match guard.sequencer().await {
                Err(CallError::Refused { name, .. }) if name == ErrorName::NoClusterKey.as_str() => {
                    String::new()
                }
                result => {
                    result.with_context(|| format!("could not get a sequencer for {}", guard.lock()))?
                }
            };
            held.push(json!({
                "lock": guard.lock().as_str(),
                "slot": guard.slot().0,
                "token": guard.token().get(),
                "sequencer": sequencer,
            }));
            first.get_or_insert((guard, sequencer));
        }
        held.extend(inherited_locks().into_iter().map(|inherited| inherited.entry));
        let (guard, sequencer) = first.context("the cluster granted no lock")?;
        Ok(Self {
            lock: guard.lock().to_string(),
            token: guard.token().get(),
            slot: guard.slot().0,
            held: Value::from(held).to_string(),
            previous: guard.previous().map(|previous| (previous.token.get(), previous.ended.words())),
            optional: Vec::new(),
            session: session.0,
            sequencer,
            endpoints: in_use.context.endpoints.clone(),
            context: in_use.path.clone(),
            safe_until_boottime_ns: safe_until.as_nanos(),
        })
    }

    #[cfg(test)]
    pub(super) fn example() -> Self {
        Self {
            lock: "nightly".into(),
            token: 8,
            slot: 0,
            held: "[]".into(),
            previous: Some((5, "expired")),
            optional: Vec::new(),
            session: 800,
            sequencer: "a.b.c".into(),
            endpoints: vec!["127.0.0.1:7170".into()],
            context: Some("/etc/palisade/context.json".into()),
            safe_until_boottime_ns: 1,
        }
    }
}

/// The private file and the pipe for a command. Dropping this value removes the file and closes the pipe, which tells the
/// command that the lock is lost.
pub(crate) struct ExposedLock {
    values: LockEnv,
    /// Few commands need the file, and one may be the job that cleans up a full disk. So an error doesn't stop it.
    file: io::Result<NamedTempFile>,
    /// `None` once the command has inherited it.
    reader: Option<PipeReader>,
    _writer: PipeWriter,
}

impl ExposedLock {
    /// Writes the private file and opens the pipe.
    pub(crate) fn new(values: LockEnv) -> io::Result<Self> {
        let file = private_file("sequencer", format!("{}\n", values.sequencer).as_bytes());
        let (reader, writer) = io::pipe()?;
        Ok(Self { values, file, reader: Some(reader), _writer: writer })
    }

    /// The command inherits only the reading end of the pipe.
    pub(super) fn let_next_command_inherit(&self) -> io::Result<()> {
        Ok(self.reader.iter().try_for_each(|reader| fcntl_setfd(reader, FdFlags::empty()))?)
    }

    /// Keeps further commands of this process from inheriting the pipe.
    pub(super) fn hide_from_later_commands(&mut self) {
        self.reader = None;
    }

    /// Returns why the command gets no file with the sequencer.
    pub(crate) fn file_error(&self) -> Option<&io::Error> {
        self.file.as_ref().err()
    }

    pub(crate) fn sequencer_file(&self) -> SequencerFile {
        let sequencer = self.values.sequencer.clone();
        let file = self.file.as_ref().ok().filter(|_| !sequencer.is_empty());
        SequencerFile { file: file.and_then(|file| file.as_file().try_clone().ok()), sequencer }
    }

    /// Gives the command its variables.
    pub(crate) fn tell(&self, command: &mut Command) {
        // These variables are optional, so the command could otherwise inherit those of an outer `palisade lock`.
        for variable in ["PALISADE_SEQUENCER_FILE", "PALISADE_PREVIOUS_TOKEN", "PALISADE_PREVIOUS_ENDED"] {
            command.env_remove(variable);
        }
        command.envs(self.environment());
    }

    /// Returns the environment variables for the command. `palisade lock --help` explains them.
    fn environment(&self) -> Vec<(&'static str, OsString)> {
        let values = &self.values;
        let mut environment: Vec<(&'static str, OsString)> = vec![
            ("PALISADE_LOCK", values.lock.clone().into()),
            ("PALISADE_TOKEN", values.token.to_string().into()),
            ("PALISADE_SLOT", values.slot.to_string().into()),
            ("PALISADE_HELD", values.held.clone().into()),
            ("PALISADE_SEQUENCER", values.sequencer.clone().into()),
            ("PALISADE_SESSION", values.session.to_string().into()),
            ("PALISADE_SAFE_UNTIL_BOOTTIME_NS", values.safe_until_boottime_ns.to_string().into()),
        ];
        environment
            .extend(self.reader.iter().map(|pipe| ("PALISADE_LOST_FD", pipe.as_raw_fd().to_string().into())));
        if let Some((token, ended)) = values.previous {
            environment.push(("PALISADE_PREVIOUS_TOKEN", token.to_string().into()));
            environment.push(("PALISADE_PREVIOUS_ENDED", ended.into()));
        }
        environment.extend(self.file.iter().map(|file| ("PALISADE_SEQUENCER_FILE", file.path().into())));
        environment.extend(cluster_variables(&values.endpoints, values.context.as_deref()));
        environment.extend(values.optional.iter().cloned());
        environment
    }
}

/// Returns the variables with which a command finds the same cluster.
pub(crate) fn cluster_variables(
    endpoints: &[String],
    context: Option<&Path>,
) -> Vec<(&'static str, OsString)> {
    let mut variables = vec![("PALISADE_ENDPOINTS", endpoints.join(",").into())];
    variables.extend(context.map(|path| ("PALISADE_CONTEXT", path.into())));
    variables
}

/// A lock of an outer `palisade lock`. In `palisade lock a -- palisade lock b -- ./job`, the inner process inherits `a`.
pub(crate) struct InheritedLock {
    pub(crate) lock: String,
    pub(crate) sequencer: String,
    /// The element of the array in `PALISADE_HELD`.
    entry: Value,
}

impl InheritedLock {
    pub(crate) fn token(&self) -> Option<u64> {
        self.entry["token"].as_u64()
    }
}

/// Returns the locks in `PALISADE_HELD`. Some may have been released, because a process can outlive its lock.
pub(crate) fn inherited_locks() -> Vec<InheritedLock> {
    parse_held(&std::env::var("PALISADE_HELD").unwrap_or_default())
}

/// Parses the value of `PALISADE_HELD`. Skips entries without a lock or a sequencer, and returns none for invalid JSON.
fn parse_held(text: &str) -> Vec<InheritedLock> {
    let entries: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    let inherited = entries.into_iter().filter_map(|entry| {
        let text = |key: &str| Some(entry.get(key)?.as_str()?.to_owned());
        Some(InheritedLock { lock: text("lock")?, sequencer: text("sequencer")?, entry: entry.clone() })
    });
    inherited.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_variable_is_documented() {
        let files = super::super::CommandFiles::new(Some(b""), true).unwrap();
        let values = LockEnv { optional: files.environment(), ..LockEnv::example() };
        for (variable, _) in ExposedLock::new(values).unwrap().environment() {
            let mut lines = include_str!("../../commands/lock.rs").lines();
            assert!(lines.any(|line| line.split_whitespace().next() == Some(variable)), "{variable}");
        }
    }

    #[test]
    fn invalid_entries_of_held_locks_are_skipped() {
        let locks = |text| parse_held(text).into_iter().map(|held| held.lock).collect::<Vec<_>>();
        assert_eq!(locks(r#"[{"lock": "a", "sequencer": "x.y.z"}, {"lock": "b"}, 7]"#), ["a"]);
        assert!(locks("").is_empty());
        assert!(locks("nonsense").is_empty());
    }
}
