//! Runs complete nodes and clients on a simulated network, clock and disk, with random faults.
//!
//! `PALISADE_SIM_SEEDS` sets the number of fixed seeds. `PALISADE_SIM_SEED` runs a single one and prints what happens.
//! With `PALISADE_SIM_LOG=info`, it also prints the logs of the nodes.
//! `PALISADE_SIM_COMMIT` adds seeds that come from the hash of a commit, so that CI tries new ones with each change.
//!
//! Seeds run in parallel, each in its own process. The course of a run depends on the IDs of its tasks, and tokio takes them from
//! one counter per process. So parallel runs in one process would change each other's IDs, and a seed couldn't be replayed.

#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

// Without this flag, tokio's random number generator can't be seeded, so two runs with the same seed would differ.
#[cfg(not(tokio_unstable))]
compile_error!(
    "this test needs `--cfg tokio_unstable`, which .cargo/config.toml sets. A RUSTFLAGS variable replaces that \
     setting: unset it, or add the flag to it, as in RUSTFLAGS=\"--cfg tokio_unstable\""
);

use std::fmt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use palisade_testkit::sim::{Report, Scenario, now, run};
use tempfile::TempDir;
use tracing_subscriber::fmt::format::Writer;

/// Number of seeds of `cargo test`. `just nightly` sets a higher one.
const SEEDS: u64 = 4;
/// Number of seeds that come from `PALISADE_SIM_COMMIT`.
const COMMIT_SEEDS: u64 = 4;
/// Seeds that are a multiple of this number run twice, and both runs must give the same history.
const REPLAY_EVERY: u64 = 4;
/// Only these systems can load the library of [`build_frozen_clock`]. On others, a replay can differ.
const CAN_FREEZE_CLOCK: bool = cfg!(all(target_os = "linux", target_env = "gnu"));
/// This variable tells a child process its seed.
const CHILD_SEED: &str = "PALISADE_SIM_CHILD_SEED";

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a seed on its own thread, so that thread-local state of earlier runs has no influence.
fn simulate(scenario: Scenario) -> Report {
    thread::spawn(move || run(scenario)).join().unwrap()
}

/// Prints the logs of all hosts with their simulated times, if the variable with the filter is set.
fn print_logs() {
    let Ok(filter) = std::env::var("PALISADE_SIM_LOG") else { return };
    let time: fn(&mut Writer<'_>) -> fmt::Result = |to| write!(to, "{:.3}s", now().as_secs_f64());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(time)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
}

fn check(scenario: Scenario) {
    print_logs();
    let (seed, report) = (scenario.seed, simulate(scenario));
    assert!(report.violations.is_empty(), "{report:#?}");
    if CAN_FREEZE_CLOCK && seed.is_multiple_of(REPLAY_EVERY) {
        assert_eq!(report, simulate(scenario), "the same seed must give the same history");
    }
    let Report { trace, entries, grants, rejected, faults, changes, timeline, .. } = report;
    println!("\n{}", timeline.join("\n"));
    println!(
        "seed {seed}: trace {trace:016x}, {entries} entries, {grants} grants, {rejected} stale writes rejected, {faults} faults, \
         {changes} changes of members"
    );
}

/// Builds a library for `LD_PRELOAD` that stops the real clock. The crate `h2` forgets a canceled stream after one real second,
/// and then answers late frames differently. So with a running clock, a run would depend on the speed of the machine.
fn build_frozen_clock() -> TempDir {
    let folder = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (source, library) = (
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulation/frozen_clock.c"),
        folder.path().join("frozen_clock.so"),
    );
    assert!(
        Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success()
    );
    folder
}

/// Runs [`check`] in a new process, and returns whether it passed.
fn passes(test: &str, seed: u64, frozen_clock: Option<&TempDir>) -> bool {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture", "--test-threads=1"]).env(CHILD_SEED, seed.to_string());
    // The name is relative, because LD_PRELOAD can't contain a path with spaces.
    if let Some(folder) = frozen_clock {
        command.current_dir(folder).env("LD_PRELOAD", "./frozen_clock.so");
    }
    let output = command.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let summary = stdout.lines().find(|line| line.starts_with("seed ")).filter(|_| output.status.success());
    match summary {
        Some(_) if number_from_env("PALISADE_SIM_SEED").is_some() => println!("{stderr}{stdout}"),
        Some(summary) => println!("{summary}"),
        None => println!("PALISADE_SIM_SEED={seed} cargo test --test simulation {test}\n{stderr}"),
    }
    summary.is_some()
}

fn seeds() -> Vec<u64> {
    if let Some(seed) = number_from_env("PALISADE_SIM_SEED") {
        return vec![seed];
    }
    let commit = std::env::var("PALISADE_SIM_COMMIT").ok().filter(|commit| !commit.is_empty());
    let first = commit.map(|commit| u64::from_str_radix(&commit[..8], 16).expect("the hash of a commit"));
    let of_commit = first.into_iter().flat_map(|first| first..first + COMMIT_SEEDS);
    (0..number_from_env("PALISADE_SIM_SEEDS").unwrap_or(SEEDS)).chain(of_commit).collect()
}

#[test]
fn faults_cause_no_conflicts_and_lose_nothing() {
    check_all("faults_cause_no_conflicts_and_lose_nothing", Scenario::new);
}

#[test]
fn a_majority_makes_progress_despite_lasting_faults() {
    check_all("a_majority_makes_progress_despite_lasting_faults", Scenario::lasting);
}

/// Checks the scenario of each seed. `test` is the name of the calling test, which each child process runs again.
fn check_all(test: &str, scenario: fn(u64) -> Scenario) {
    if let Some(seed) = number_from_env(CHILD_SEED) {
        return check(scenario(seed));
    }
    let (seeds, next, frozen_clock) =
        (seeds(), AtomicUsize::new(0), CAN_FREEZE_CLOCK.then(build_frozen_clock));
    let work = || {
        let mine = std::iter::from_fn(|| seeds.get(next.fetch_add(1, Ordering::Relaxed)));
        mine.filter(|seed| !passes(test, **seed, frozen_clock.as_ref())).collect::<Vec<_>>()
    };
    let failed: Vec<_> = thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}
