//! The results of a benchmark, and what follows from them: its warnings and its exit code.

use std::time::Duration;

use super::args::BenchArgs;
use super::fleet::Endings;
use super::tally::{Tally, Totals};
use super::target::Target;
use crate::exit::Exit;
use crate::output::span;

/// From this share of a core on, the generator's thread probably limits the result.
const SATURATED: f64 = 0.9;
/// Throughput above `--rate` by this factor needs an explanation.
const CATCH_UP_FACTOR: f64 = 1.05;

/// One measurement.
pub(super) struct Row {
    pub(super) tasks: u32,
    pub(super) connections: usize,
    /// The share of one core that the generator's thread has used.
    pub(super) generator_cpu: f64,
    pub(super) tally: Tally,
}

pub(super) struct Report<'a> {
    pub(super) arguments: &'a BenchArgs,
    pub(super) target: Target,
    pub(super) timeout: Duration,
    pub(super) rows: Vec<Row>,
    pub(super) sessions: Endings,
    /// The limits that the cluster was close to.
    pub(super) limits: Vec<String>,
    /// The exit code for the signal that has ended the benchmark, if any.
    pub(super) interrupted: Option<Exit>,
}

impl<'a> Report<'a> {
    pub(super) fn new(arguments: &'a BenchArgs, target: Target, timeout: Duration) -> Self {
        Self {
            arguments,
            target,
            timeout,
            rows: Vec::new(),
            sessions: Endings::default(),
            limits: Vec::new(),
            interrupted: None,
        }
    }

    pub(super) fn totals(&self) -> Totals {
        self.rows.iter().fold(Totals::default(), |sum, row| sum.plus(row.tally.totals))
    }

    pub(super) fn exit(&self) -> Exit {
        let totals = self.totals();
        if totals.wrong > 0 {
            return Exit::NO;
        }
        if totals.timeouts > 0 {
            return Exit::UNAVAILABLE;
        }
        let is_unavailable =
            self.sessions.unclosed > 0 || self.rows.iter().any(|row| row.tally.operations == 0);
        self.interrupted.unwrap_or(if is_unavailable { Exit::UNAVAILABLE } else { Exit::OK })
    }

    /// Returns everything that a reader must know to judge the figures, the most severe first.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.failures();
        for row in &self.rows {
            warnings
                .extend(self.caveats(row).iter().map(|text| format!("With --tasks {}, {text}.", row.tasks)));
        }
        warnings.extend(self.limits.iter().cloned());
        if self.target.in_memory == Some(true) {
            warnings.push("This cluster keeps its log in memory. One with disks is slower.".to_owned());
        }
        warnings
    }

    fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        if let Some(first) = self.rows.iter().find_map(|row| row.tally.first_wrong.as_ref()) {
            failures.push(format!("WRONG RESULT: {first}."));
        }
        if let count @ 1.. = self.totals().timeouts {
            failures.push(format!("{count} of the requests got no response within {}.", span(self.timeout)));
        }
        if let Some(first) = self.rows.iter().find_map(|row| row.tally.first_error.as_ref()) {
            failures.push(format!("The first error was: {first}."));
        }
        if let count @ 1.. = self.sessions.lost {
            failures.push(format!("{count} of the sessions had been lost by the end."));
        }
        if let count @ 1.. = self.sessions.unclosed {
            failures.push(format!(
                "The cluster didn't confirm closing {count} of the sessions, so their locks may expire."
            ));
        }
        if let Some(last) = self.rows.last().filter(|_| self.interrupted.is_some()) {
            failures.push(format!("Interrupted. The last row covers {}.", span(last.tally.duration())));
        }
        failures
    }

    fn caveats(&self, Row { tally, generator_cpu, .. }: &Row) -> Vec<String> {
        let unit = self.arguments.workload.unit();
        let mut caveats = Vec::new();
        let whole_seconds = tally.duration().as_secs() as usize;
        if let idle @ 1.. =
            tally.seconds().take(whole_seconds).filter(|second| second.operations == 0).count()
        {
            caveats.push(format!("no {unit} completed in {idle} of the {whole_seconds} seconds"));
        }
        if let count @ 1.. = tally.totals.not_started {
            caveats.push(format!(
                "{count} due {unit} never started, because all tasks were busy; unless the cluster stalled, lower --rate or raise --tasks"
            ));
        }
        let due = self.arguments.rate.map(|rate| (f64::from(rate) * tally.duration().as_secs_f64()).ceil());
        if due.is_some_and(|due| tally.operations as f64 > due * CATCH_UP_FACTOR) {
            caveats.push(
                "the throughput exceeds --rate, because the cluster caught up on a stall in the warm-up"
                    .to_owned(),
            );
        }
        if *generator_cpu >= SATURATED {
            let percent = generator_cpu * 100.0;
            caveats.push(format!(
                "the generator's thread was saturated ({percent:.0}% of a core), so the cluster may be faster; run several generators"
            ));
        }
        caveats
    }
}
