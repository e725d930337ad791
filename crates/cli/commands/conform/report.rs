//! Formats the results of `palisade conform` as text and as JSON. That command tests whether a service rejects stale and
//! forged tokens.

use serde_json::{Value, json};

use super::scenarios::Scenario;
use crate::display::columns::{self, with_prose};
use crate::output::{Output, Tone};

/// The result of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// The text says what the service did wrong.
    Failed(String),
    /// The text says why the scenario didn't run, for example "no --claim".
    Skipped(&'static str),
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
        let [_, failed, _] = self.counts();
        failed == 0
    }

    /// Returns the numbers of passed, failed and skipped scenarios.
    fn counts(&self) -> [usize; 3] {
        let count = |which: fn(&Verdict) -> bool| self.verdicts.iter().filter(|(_, one)| which(one)).count();
        [
            count(|verdict| matches!(verdict, Verdict::Passed)),
            count(|verdict| matches!(verdict, Verdict::Failed(_))),
            count(|verdict| matches!(verdict, Verdict::Skipped(_))),
        ]
    }

    pub(super) fn to_text(&self, output: Output) -> String {
        let rows = self.verdicts.iter().map(|(scenario, verdict)| {
            let description = scenario.description();
            let (word, details) = match verdict {
                Verdict::Passed => ("passed", description.summary.to_owned()),
                Verdict::Failed(reason) => ("FAILED", reason.clone()),
                Verdict::Skipped(reason) => ("skipped", format!("{} ({reason})", description.summary)),
            };
            [word.to_owned(), description.name.to_owned(), details]
        });
        let table = with_prose(["RESULT", "SCENARIO", "DETAILS"], rows);
        // Add the color after the layout. The table would count the escape sequences as part of the column width.
        let mut text = table.replace("\nFAILED ", &format!("\n{} ", output.paint(Tone::Bad, "FAILED")));
        text.push('\n');
        for (scenario, verdict) in &self.verdicts {
            if matches!(verdict, Verdict::Failed(_)) {
                let description = scenario.description();
                let advice = format!("{}: {}", description.name, description.advice);
                text.push_str(&format!("\n{}", columns::sentence(advice)));
            }
        }
        let [passed, failed, skipped] = self.counts();
        let gap = if failed == 0 { "" } else { "\n" };
        format!(
            "{text}{gap}\n{}, lock {}: {passed} passed, {failed} failed, {skipped} skipped",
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
                Verdict::Failed(reason) => ("wrong", Some(reason.as_str()), Some(description.advice)),
                Verdict::Skipped(reason) => ("not_run", Some(*reason), None),
            };
            json!({
                "name": description.name,
                "says": description.summary,
                "is": result,
                "got": got,
                "advice": advice,
            })
        });
        let [passed, failed, skipped] = self.counts();
        json!({
            "url": self.url,
            "lock": self.lock,
            "ok": self.is_ok(),
            "right": passed,
            "wrong": failed,
            "not_run": skipped,
            "scenarios": scenarios.collect::<Vec<_>>(),
        })
    }
}
