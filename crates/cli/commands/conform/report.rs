//! Formats the results of `palisade conform` as text and as JSON. That command tests whether a service rejects stale and
//! forged tokens.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::scenarios::Scenario;
use crate::display::columns::{self, with_prose};
use crate::output::{Output, Tone};

const UNPROVEN: &str = "This run doesn't show whether the service compares the token in the same transaction as the write. To find \
    out, run it with at least two threads or workers, and add two pauses of 25 ms to writes but not to claims: one right after the \
    sequencer is verified, and one right before the statement that stores the data.";

/// The result of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed {
        /// What the service did wrong.
        reason: String,
        advice: &'static str,
    },
    /// The text says why the scenario couldn't cause the situation that it tests.
    Unproven(&'static str),
    /// The text says why the scenario didn't run, for example "no --claim".
    Skipped(&'static str),
}

#[derive(Default)]
struct Counts {
    passed: usize,
    failed: usize,
    skipped: usize,
    unproven: usize,
}

/// Everything that the command prints.
pub(super) struct Report {
    pub(super) url: String,
    pub(super) lock: String,
    pub(super) verdicts: Vec<(Scenario, Verdict)>,
}

impl Report {
    /// Returns whether no scenario failed.
    pub(super) fn is_ok(&self) -> bool {
        self.counts().failed == 0
    }

    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for (_, verdict) in &self.verdicts {
            match verdict {
                Verdict::Passed => counts.passed += 1,
                Verdict::Failed { .. } => counts.failed += 1,
                Verdict::Skipped(_) => counts.skipped += 1,
                Verdict::Unproven(_) => counts.unproven += 1,
            }
        }
        counts
    }

    /// Returns a paragraph for each scenario that needs the user's attention.
    fn advice(&self) -> Vec<String> {
        let mut first_with = HashMap::new();
        let mut paragraphs = Vec::new();
        for (scenario, verdict) in &self.verdicts {
            let name = scenario.description().name;
            let advice = match verdict {
                Verdict::Failed { advice, .. } => *advice,
                Verdict::Unproven(_) => UNPROVEN,
                Verdict::Passed | Verdict::Skipped(_) => continue,
            };
            let first = *first_with.entry(advice).or_insert(name);
            let paragraph =
                if first == name { format!("{name}: {advice}") } else { format!("{name}: See {first}.") };
            paragraphs.push(columns::sentence(paragraph));
        }
        paragraphs
    }

    pub(super) fn to_text(&self, output: Output) -> String {
        let rows = self.verdicts.iter().map(|(scenario, verdict)| {
            let description = scenario.description();
            let (word, details) = match verdict {
                Verdict::Passed => ("passed", description.summary.to_owned()),
                Verdict::Failed { reason, .. } => ("FAILED", reason.clone()),
                Verdict::Unproven(reason) => ("unproven", format!("{} ({reason})", description.summary)),
                Verdict::Skipped(reason) => ("skipped", format!("{} ({reason})", description.summary)),
            };
            [word.to_owned(), description.name.to_owned(), details]
        });
        let table = with_prose(["RESULT", "SCENARIO", "DETAILS"], rows);
        // Add the color after the layout. The table would count the escape sequences as part of the column width.
        let mut text = table.replace("\nFAILED ", &format!("\n{} ", output.paint(Tone::Bad, "FAILED")));
        text.push_str("\n\n");
        let advice = self.advice();
        if !advice.is_empty() {
            text.push_str(&format!("{}\n\n", advice.join("\n")));
        }
        let Counts { passed, failed, skipped, unproven } = self.counts();
        let unproven = if unproven == 0 { String::new() } else { format!(", {unproven} unproven") };
        format!(
            "{text}{}, lock {}: {passed} passed, {failed} failed, {skipped} skipped{unproven}",
            self.url, self.lock
        )
    }

    /// Returns the output of `-o json`. Programs depend on its keys and values, so don't change them to match the text
    /// output. For example, a scenario that "passed" is "right" here.
    pub(super) fn to_json(&self) -> Value {
        let scenarios = self.verdicts.iter().map(|(scenario, verdict)| {
            let description = scenario.description();
            let (result, got, advice) = match verdict {
                Verdict::Passed => ("right", None, None),
                Verdict::Failed { reason, advice } => ("wrong", Some(reason.clone()), Some(*advice)),
                Verdict::Skipped(reason) => ("not_run", Some((*reason).to_owned()), None),
                Verdict::Unproven(reason) => ("not_run", Some(format!("unproven: {reason}")), Some(UNPROVEN)),
            };
            json!({
                "name": description.name,
                "says": description.summary,
                "is": result,
                "got": got,
                "advice": advice,
            })
        });
        let Counts { passed, failed, skipped, unproven } = self.counts();
        json!({
            "url": self.url,
            "lock": self.lock,
            "ok": self.is_ok(),
            "right": passed,
            "wrong": failed,
            "not_run": skipped + unproven,
            "scenarios": scenarios.collect::<Vec<_>>(),
        })
    }
}
