//! The result of a drill: whether the resource rejected the late write.
//!
//! A drill runs the user's command twice. The *first run* is frozen until it has lost the lock. The *second run* gets the lock
//! and writes. Then the first run continues and makes its *late write*. If the drill can't see the resource, `RejectionRule`
//! derives a `Verdict` from the exit code and the output of the first run. `Report` joins the verdicts of all resources, and prints them.

use std::process::ExitStatus;

use palisade_core::ids::LockName;
use serde_json::{Value, json};

use super::run::{Ended, StopReason};
use crate::exit::Exit;
use crate::output::{Output, Tone};

/// How to distinguish a rejected write from other failures of the command.
#[derive(Clone, Debug, Default)]
pub(super) struct RejectionRule {
    /// The exit code of the command after a rejection. `None` means any code except 0.
    pub(super) code: Option<u8>,
    /// Text that the command prints after a rejection.
    pub(super) output: Option<String>,
}

/// The result, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The resource rejected the late write.
    Rejected(String),
    /// The resource accepted the late write.
    Accepted(String),
    /// The job doesn't use the fence, so nothing can reject its late write.
    Unfenced(String),
    /// The drill couldn't determine whether the resource rejects a late write.
    Inconclusive(String),
}

impl Verdict {
    /// Returns its name in JSON, and its reason. Programs depend on these names, although the text says REJECTED and INCONCLUSIVE.
    fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Rejected(reason) => ("refused", reason),
            Self::Accepted(reason) | Self::Unfenced(reason) => ("accepted", reason),
            Self::Inconclusive(reason) => ("not_shown", reason),
        }
    }
}

/// What a verdict is about.
#[derive(Clone, Copy)]
pub(super) enum Resource {
    /// The resource whose rejection only the command can report.
    Command,
    Database,
    Bucket,
}

impl Resource {
    fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Database => "database",
            Self::Bucket => "bucket",
        }
    }
}

impl RejectionRule {
    pub(super) fn is_given(&self) -> bool {
        self.code.is_some() || self.output.is_some()
    }

    /// Returns the verdict for the first run, which continued after the second run had ended.
    pub(super) fn judge_run(&self, first: &Ended) -> Verdict {
        if first.status.success() && first.end.has_stopped_unfinished {
            let reason = "processes of the first run had to be stopped, perhaps before their write. Wait for them, or raise --kill-after";
            return Verdict::Inconclusive(reason.to_owned());
        }
        self.judge(first.status, |text| first.printed.contains(text))
    }

    fn judge(&self, status: ExitStatus, has_printed: impl Fn(&str) -> bool) -> Verdict {
        let Some(code) = status.code() else {
            return Verdict::Inconclusive(format!("a signal ended the first run ({status})"));
        };
        if code == 0 {
            let reason = "the first run continued after the second one and ended with 0, which counts as an accepted write. \
                If it had no write left, freeze it earlier";
            return Verdict::Accepted(reason.to_owned());
        }
        if !self.is_given() && is_accident(status) {
            return Verdict::Inconclusive(format!(
                "the first run ended with {code}, so a program in it was missing or was killed"
            ));
        }
        if self.code.is_some_and(|rejected| i32::from(rejected) != code) {
            return Verdict::Inconclusive(format!(
                "the first run ended with {code}, which isn't the exit code of a rejection"
            ));
        }
        match &self.output {
            Some(text) if !has_printed(text) => {
                Verdict::Inconclusive(format!("the first run ended with {code}, but didn't print {text:?}"))
            }
            Some(text) => Verdict::Rejected(format!("the first run printed {text:?} and ended with {code}")),
            None if self.code.is_some() => Verdict::Rejected(format!("the first run ended with {code}")),
            None => Verdict::Rejected(format!(
                "the first run ended with {code}. Any failure counts as a rejection here; use --rejected-exit-code, \
                 --rejected-output or --verify to be sure"
            )),
        }
    }
}

/// Returns whether a command was killed, or has the exit code of a shell whose program couldn't start or was killed.
pub(super) fn is_accident(status: ExitStatus) -> bool {
    status.code().is_none_or(|code| matches!(code, 126 | 127 | 129..=159))
}

/// Everything that the drill prints at its end.
pub(super) struct Report {
    pub(super) lock: String,
    /// Token of the first holder. 0 if a command that takes its own lock had none when it was frozen.
    pub(super) first: u64,
    /// Token of the second holder. `None` if the drill ended before there was one.
    pub(super) second: Option<u64>,
    /// The reason why the first run was frozen. `None` if this run ended before it could be frozen.
    pub(super) stopped: Option<StopReason>,
    /// Whether `--verify` succeeded. `None` if it didn't run.
    pub(super) verified: Option<bool>,
    pub(super) verdict: Verdict,
    /// The verdict of each resource, without the result of `--verify`. Empty if the first run didn't get to its late write.
    findings: Vec<(Resource, Verdict)>,
    /// The URL of the lock's timeline in the web console. `None` if the drill found no console, or ended before there was a
    /// second holder.
    pub(super) console: Option<String>,
}

impl Report {
    /// Returns a report whose verdict is still open.
    pub(super) fn new(lock: &LockName, first: u64) -> Self {
        let verdict = Verdict::Inconclusive(String::new());
        Self {
            lock: lock.to_string(),
            first,
            second: None,
            stopped: None,
            verified: None,
            verdict,
            findings: Vec::new(),
            console: None,
        }
    }

    pub(super) fn inconclusive(self, reason: String) -> Self {
        Self { verdict: Verdict::Inconclusive(reason), ..self }
    }

    /// Takes the worst of the findings as the verdict. The late write counts as rejected only if each resource has rejected it.
    pub(super) fn conclude(&mut self, findings: Vec<(Resource, Verdict)>) {
        let line = |(resource, verdict): &(Resource, Verdict)| {
            let word = match verdict {
                _ if findings.len() == 1 => return verdict.parts().1.to_owned(),
                Verdict::Rejected(_) => "rejected",
                Verdict::Accepted(_) => "accepted",
                Verdict::Unfenced(_) => "not fenced",
                Verdict::Inconclusive(_) => "unknown",
            };
            format!("{} ({word}): {}", resource.name(), verdict.parts().1)
        };
        let reason = findings.iter().map(line).collect::<Vec<_>>().join("\n");
        let any = |is_wanted: fn(&Verdict) -> bool| findings.iter().any(|(_, verdict)| is_wanted(verdict));
        self.verdict = if any(|verdict| matches!(verdict, Verdict::Accepted(_))) {
            Verdict::Accepted(reason)
        } else if any(|verdict| matches!(verdict, Verdict::Unfenced(_))) {
            Verdict::Unfenced(reason)
        } else if any(|verdict| matches!(verdict, Verdict::Inconclusive(_))) {
            Verdict::Inconclusive(reason)
        } else {
            Verdict::Rejected(reason)
        };
        self.findings = findings;
    }

    /// Returns whether the first run has continued to its end, so that its damage can be looked for.
    pub(super) fn has_late_run(&self) -> bool {
        !self.findings.is_empty()
    }

    pub(super) fn exit(&self) -> Exit {
        match &self.verdict {
            Verdict::Rejected(_) => Exit::OK,
            Verdict::Accepted(_) | Verdict::Unfenced(_) => Exit::NO,
            // `palisade drill` uses exit code 2 for an inconclusive result as well as for invalid arguments.
            Verdict::Inconclusive(_) => Exit::USAGE,
        }
    }

    pub(super) fn to_text(&self, output: Output) -> String {
        let timeline = self.console.as_ref().map(|address| format!("\ntimeline: {address}"));
        self.verdict_text(output) + &timeline.unwrap_or_default()
    }

    fn verdict_text(&self, output: Output) -> String {
        let first = self.first;
        match (&self.verdict, self.second) {
            (Verdict::Rejected(reason), Some(second)) => format!(
                "{}   {}: the resource rejected the late write with token {first}, after a write with token {second}\n{reason}",
                output.paint(Tone::Good, "REJECTED"),
                self.lock,
            ),
            (Verdict::Accepted(reason), Some(second)) => format!(
                "{}   {}: the resource accepted the late write with token {first}, after a write with token {second}. \
                 Old data has replaced newer data\n{reason}\nLet the resource compare tokens at each write: palisade \
                 help fencing",
                output.paint(Tone::Bad, "ACCEPTED"),
                self.lock,
            ),
            (Verdict::Unfenced(reason), _) => format!(
                "{}   {}: nothing rejects a late write of this job\n{reason}",
                output.paint(Tone::Bad, "ACCEPTED"),
                self.lock,
            ),
            (Verdict::Rejected(reason) | Verdict::Accepted(reason) | Verdict::Inconclusive(reason), _) => {
                format!("{}   {}: {reason}", output.paint(Tone::Doubt, "INCONCLUSIVE"), self.lock)
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let (verdict, reason) = self.verdict.parts();
        let resources = self.findings.iter().map(|(resource, verdict)| {
            let (verdict, reason) = verdict.parts();
            json!({ "resource": resource.name(), "verdict": verdict, "why": reason })
        });
        let stopped = self.stopped.map(|stopped| match stopped {
            StopReason::Time => "after",
            StopReason::Output => "when",
            StopReason::Itself => "itself",
        });
        json!({
            "lock": self.lock,
            "verdict": verdict,
            "why": reason,
            "first_token": self.first,
            "second_token": self.second,
            "stopped": stopped,
            "verified": self.verified,
            "console": self.console,
            "resources": resources.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    /// `raw` is the status as `wait` returns it: the number of a signal, or `code << 8` for an exit code.
    fn judge(rule: &RejectionRule, raw: i32, output: &str) -> &'static str {
        match rule.judge(ExitStatus::from_raw(raw), |text| output.contains(text)) {
            Verdict::Rejected(_) => "rejected",
            Verdict::Accepted(_) | Verdict::Unfenced(_) => "accepted",
            Verdict::Inconclusive(_) => "inconclusive",
        }
    }

    #[test]
    fn only_matching_failures_count_as_rejections() {
        let any = RejectionRule::default();
        let code = RejectionRule { code: Some(4), output: None };
        let output = RejectionRule { code: None, output: Some("STALE".to_owned()) };
        for rule in [&any, &code, &output] {
            assert_eq!(judge(rule, 0, "STALE"), "accepted");
            assert_eq!(judge(rule, 9, "STALE"), "inconclusive", "killed");
            assert_eq!(judge(rule, 4 << 8, "STALE"), "rejected");
        }
        assert_eq!(judge(&any, 1 << 8, ""), "rejected");
        assert_eq!(judge(&code, 1 << 8, ""), "inconclusive");
        assert_eq!(judge(&output, 4 << 8, "connection refused"), "inconclusive");
    }
}
