//! The options of `palisade bench`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::args::values::count_in;

/// Time for which the tasks run before each measurement starts.
pub(super) const WARMUP: Duration = Duration::from_secs(1);
/// Longer measurements are cut to this, so that their end is within the range of the clock.
const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

/// `palisade bench`
#[derive(Debug, Args)]
#[command(after_help = "\
A task is one concurrent benchmark worker. Unfinished requests count with their age. Ctrl-C releases the locks and prints \
the results so far.

Exit codes: 0 all responses were correct, 1 a fencing token didn't increase, two tasks held a lock at the same time, or a \
current sequencer was reported as stale, 3 a request got no response within --timeout. Code 1 takes precedence.")]
pub(crate) struct BenchArgs {
    /// Workload to measure
    #[arg(value_enum)]
    pub(super) workload: Workload,
    /// Comma-separated numbers of concurrent tasks; each is measured separately [default: 1,64,256, or 256 with --rate]
    #[arg(long, value_delimiter = ',', value_parser = count_in::<u32>(1..=10_000))]
    tasks: Vec<u32>,
    /// Duration of each measurement, such as 10s
    #[arg(long, value_parser = measured_duration, default_value = "3s")]
    pub(super) duration: Duration,
    /// Start this many operations per second, and measure each from when it was due [default: as fast as possible]
    #[arg(long, value_name = "PER-SECOND", value_parser = count_in::<u32>(1..=1_000_000))]
    pub(super) rate: Option<u32>,
    /// Number of connections with one session each, up to 10000; those without a task only renew [default: one per 16 tasks, from 3 to 66]
    #[arg(long, value_name = "COUNT", value_parser = count_in::<u32>(1..=10_000))]
    pub(super) connections: Option<u32>,
    /// Use a new lock for every cycle, and a new sequencer for every check
    #[arg(long)]
    pub(super) unique_names: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Workload {
    /// Each task acquires and releases its own lock
    Grant,
    /// All tasks queue for one lock
    Contend,
    /// Each task verifies its lock's sequencer by RPC
    Check,
}

impl Workload {
    /// Returns what the workload counts as its operations.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Grant => "cycles",
            Self::Contend => "handovers",
            Self::Check => "checks",
        }
    }
}

impl BenchArgs {
    pub(super) fn validate(&self) -> anyhow::Result<()> {
        if self.workload == Workload::Contend {
            anyhow::ensure!(
                self.rate.is_none(),
                "--rate doesn't apply to contend, whose queue sets the pace; use it with grant or check"
            );
            anyhow::ensure!(
                !self.unique_names,
                "--unique-names doesn't apply to contend, which has one lock; use it with grant or check"
            );
        }
        Ok(())
    }

    /// Returns the number of tasks of each measurement.
    pub(super) fn task_counts(&self) -> &[u32] {
        match (self.tasks.is_empty(), self.rate) {
            (false, _) => &self.tasks,
            (true, None) => &[1, 64, 256],
            (true, Some(_)) => &[256],
        }
    }

    /// Returns the number of connections for this many tasks. By default, 16 tasks share one, but there are at most 66. A few
    /// tasks use 3, one for each node of a usual cluster.
    pub(super) fn connections_for(&self, tasks: u32) -> usize {
        self.connections.unwrap_or((tasks / 16).clamp(3.min(tasks), 66)) as usize
    }
}

fn measured_duration(text: &str) -> Result<Duration, String> {
    match crate::args::duration(text)? {
        Duration::ZERO => Err("the duration must be above 0, such as 10s".to_owned()),
        duration => Ok(duration.min(DURATION_MAX)),
    }
}
