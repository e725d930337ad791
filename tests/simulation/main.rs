//! Runs complete nodes and clients on a simulated network, clock and disk, with random faults.
//!
//! `PALISADE_SIM_SEEDS` sets the number of fixed seeds, which begin at `PALISADE_SIM_FIRST`.
//! `PALISADE_SIM_SEED` runs a single one and prints what happens.
//! With `PALISADE_SIM_LOG=info`, it also prints the logs of the nodes.
//! `PALISADE_SIM_COMMIT` adds seeds that come from the hash of a commit, so that CI tries new ones with each change. It
//! also adds the seeds that have found a bug.
//!
//! Seeds run in parallel, each in its own process. The course of a run depends on the IDs of its tasks, and tokio takes them from
//! one counter per process. So parallel runs in one process would change each other's IDs, and a seed couldn't be replayed.

#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

use std::collections::BTreeMap;
use std::fmt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use palisade_testkit::sim::{
    Cuts, DNS_CASES, ROLLBACK_CASES, Report, SLOW_CASES, Scenario, crash_storage, now, run,
};
use parking_lot::Mutex;
use tempfile::TempDir;
use tracing_subscriber::fmt::format::Writer;

/// Number of seeds of `cargo test`. `.ci/run --long random` sets a higher one.
const SEEDS: u64 = 1;
/// Number of seeds that come from `PALISADE_SIM_COMMIT`.
const COMMIT_SEEDS: u64 = 2;
/// The seeds that have found a bug, with short and with lasting faults. A change of the product can give them another course, so
/// each of these bugs also has a test of its own, which names its seed.
const SHORT_FINDS: [u64; 1] = [6_102];
const LASTING_FINDS: [u64; 7] = [57, 64, 779, 1_708, 2_679, 3_019, 4_017];
/// Seeds that are a multiple of this number run twice, and both runs must give the same history.
const REPLAY_EVERY: u64 = 16;
/// Only these systems can load the library of [`build_frozen_clock`]. On others, a replay can differ.
const CAN_FREEZE_CLOCK: bool = cfg!(all(target_os = "linux", target_env = "gnu"));
/// This variable tells a child process its seed.
const CHILD_SEED: &str = "PALISADE_SIM_CHILD_SEED";

/// From this number of seeds on, each of the events that a test lists must have happened.
const SEEDS_FOR_ALL_EVENTS: usize = 200;
/// The runs would prove little if one of these never happened.
const EVENTS: [&str; 25] = [
    "client: a copy arrived after the release",
    "client: got a shard",
    "command: end_lock_delay",
    "command: end_wait",
    "hold ended: Broken",
    "hold ended: Expired",
    "hold ended: Overdue",
    "node: ended after an error of its disk",
    "node: got a snapshot",
    "node: lost power during a write",
    "node: was killed during a write",
    "told: busy",
    "told: current",
    "told: granted, shared",
    "told: granted, with a checkpoint",
    "told: holders",
    "told: not current",
    "told: released",
    "told: renewed",
    "told: saved",
    "told: snapshot",
    "told: unknown",
    "told: used",
    "told: watched",
    "told: write rejected",
];

type Counts = BTreeMap<String, usize>;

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
    // The audit log has a task with timers of its own, which would change the course of the run.
    tracing_subscriber::fmt()
        .with_env_filter(format!("{filter},audit=off"))
        .with_timer(time)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
}

fn check(scenario: Scenario) {
    print_logs();
    let (seed, report) = (scenario.seed, simulate(scenario));
    println!("\n{}", report.timeline.join("\n"));
    assert!(report.violations.is_empty(), "{}", report.violations.join("\n"));
    if CAN_FREEZE_CLOCK && cfg!(tokio_unstable) && seed.is_multiple_of(REPLAY_EVERY) {
        assert_eq!(report, simulate(scenario), "the same seed must give the same history");
    }
    let Report { trace, entries, calls, counts, .. } = report;
    println!("counts {}", serde_json::json!(counts));
    println!("seed {seed}: trace {trace:016x}, {entries} entries, {calls} calls");
}

/// Builds a library for `LD_PRELOAD` that stops the real clock. The crate `h2` forgets a canceled stream after one real second,
/// and then answers late frames differently. So with a running clock, a run would depend on the speed of the machine.
fn build_frozen_clock() -> TempDir {
    let folder = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (source, library) = (
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/simulation/frozen_clock.c"),
        folder.path().join("frozen_clock.so"),
    );
    assert!(
        Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success()
    );
    folder
}

/// Runs [`check`] in a new process, and returns whether it passed. Adds its events to `total`.
fn passes(test: &str, seed: u64, frozen_clock: Option<&TempDir>, total: &Mutex<Counts>) -> bool {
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
        _ if number_from_env("PALISADE_SIM_SEED").is_some() => println!("{stdout}{stderr}"),
        Some(summary) => println!("{summary}"),
        None => println!("{stderr}"),
    }
    if summary.is_none() {
        println!("replay it with: PALISADE_SIM_SEED={seed} cargo test --test simulation {test}");
    }
    for counts in stdout.lines().filter_map(|line| line.strip_prefix("counts ")) {
        for (event, count) in serde_json::from_str::<Counts>(counts).unwrap() {
            *total.lock().entry(event).or_default() += count;
        }
    }
    summary.is_some()
}

fn seeds(finds: &[u64]) -> Vec<u64> {
    if let Some(seed) = number_from_env("PALISADE_SIM_SEED") {
        return vec![seed];
    }
    let commit = std::env::var("PALISADE_SIM_COMMIT").ok().filter(|commit| !commit.is_empty());
    let first = commit.map(|commit| u64::from_str_radix(&commit[..8], 16).expect("the hash of a commit"));
    let of_commit =
        first.into_iter().flat_map(|first| (first..first + COMMIT_SEEDS).chain(finds.iter().copied()));
    let start = number_from_env("PALISADE_SIM_FIRST").unwrap_or(0);
    (start..start + number_from_env("PALISADE_SIM_SEEDS").unwrap_or(SEEDS)).chain(of_commit).collect()
}

/// `.cargo/config.toml` sets `--cfg tokio_unstable`, but a `RUSTFLAGS` variable replaces that setting. Then tokio's scheduler
/// can't be seeded, and the tests skip their replays, both here and in `crates/raft`. `.ci/run` must not skip them.
#[test]
fn ci_replays_seeds() {
    let is_required = std::env::var_os("PALISADE_REQUIRE_REPLAY").is_some();
    assert!(cfg!(tokio_unstable) || !is_required, "unset RUSTFLAGS, or add `--cfg tokio_unstable` to it");
}

#[test]
fn faults_cause_no_conflicts_and_lose_nothing() {
    check_all(
        "faults_cause_no_conflicts_and_lose_nothing",
        Scenario::new,
        &seeds(&SHORT_FINDS),
        &[&EVENTS[..], &["command: tick", "command: record_keepalives", "admin: Shrink"]].concat(),
    );
}

#[test]
fn a_majority_makes_progress_despite_lasting_faults() {
    check_all(
        "a_majority_makes_progress_despite_lasting_faults",
        Scenario::lasting,
        &seeds(&LASTING_FINDS),
        &[&EVENTS[..], &["node: refused its damaged data", "status: disk_full"]].concat(),
    );
}

/// Plays each case once, unless the environment chooses the seeds.
fn seeds_for_cases(cases: u64) -> Vec<u64> {
    match number_from_env("PALISADE_SIM_SEEDS").or(number_from_env("PALISADE_SIM_SEED")) {
        Some(_) => seeds(&[]),
        None => (0..cases).collect(),
    }
}

#[test]
fn slow_failed_or_changing_dns_takes_nothing_away() {
    check_all(
        "slow_failed_or_changing_dns_takes_nothing_away",
        Scenario::dns,
        &seeds_for_cases(DNS_CASES),
        &[],
    );
}

#[test]
fn restored_disks_and_wrong_clocks_repeat_no_token() {
    let seeds = seeds_for_cases(ROLLBACK_CASES);
    check_all("restored_disks_and_wrong_clocks_repeat_no_token", Scenario::rollback, &seeds, &[]);
}

/// Each run replicates megabytes, so even a long search plays only a few seeds.
#[test]
fn a_lagging_follower_does_not_prevent_an_election() {
    let mut seeds = seeds_for_cases(1);
    seeds.truncate(20);
    check_all("a_lagging_follower_does_not_prevent_an_election", Scenario::lagging, &seeds, &[]);
}

#[test]
fn a_slow_cluster_loses_no_lock_in_a_failover() {
    let seeds = seeds_for_cases(SLOW_CASES);
    check_all("a_slow_cluster_loses_no_lock_in_a_failover", Scenario::slow, &seeds, &["told: renewed"]);
}

/// Plays each pattern at least once. Further seeds repeat the patterns with other timings.
fn seeds_for(patterns: &[Cuts]) -> Vec<u64> {
    let mut seeds = seeds(&[]);
    if number_from_env("PALISADE_SIM_SEED").is_none() {
        let patterns = patterns.len() as u64;
        seeds.retain(|seed| *seed >= patterns);
        seeds.extend(0..patterns);
    }
    seeds
}

#[test]
fn a_connected_majority_grants_in_every_pattern_of_cut_links() {
    let seeds = seeds_for(&Cuts::all());
    check_all("a_connected_majority_grants_in_every_pattern_of_cut_links", Scenario::partition, &seeds, &[]);
}

/// Slow runs take long, so by default this plays only the patterns that need an election. `.ci/run random` plays them all.
#[test]
fn a_distant_majority_grants_in_every_partition() {
    let patterns = Cuts::with_a_majority();
    let mut seeds = seeds_for(&patterns);
    if number_from_env("PALISADE_SIM_SEEDS").or(number_from_env("PALISADE_SIM_SEED")).is_none() {
        seeds.retain(|seed| patterns[*seed as usize % patterns.len()].needs_election());
    }
    check_all("a_distant_majority_grants_in_every_partition", Scenario::slow_partition, &seeds, &[]);
}

#[test]
fn crashes_in_a_row_lose_nothing_that_the_storage_promised() {
    let failed: Vec<u64> = seeds(&[])
        .into_iter()
        .filter(|seed| std::panic::catch_unwind(|| crash_storage(*seed)).is_err())
        .collect();
    for seed in &failed {
        println!("replay it with: PALISADE_SIM_SEED={seed} cargo test --test simulation crashes_in_a_row");
    }
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// This is the control for the checks of leases. Tokens don't depend on clocks, so the resources must stay safe.
#[test]
fn far_too_much_drift_lets_holders_overlap_but_not_write() {
    let overlaps = (0..10).any(|seed| {
        let violations = simulate(Scenario::with_broken_clocks(seed)).violations;
        let is_about_time = |text: &String| {
            ["overlap", "(invariant 5)", "(invariant 6)"].iter().any(|part| text.contains(part))
        };
        assert!(violations.iter().all(is_about_time), "{violations:#?}");
        violations.iter().any(|violation| violation.starts_with("two holders overlap"))
    });
    assert!(overlaps);
}

/// Checks the scenario of each seed. `test` is the name of the calling test, which each child process runs again.
/// Each of `events` must happen in some run.
fn check_all(test: &str, scenario: fn(u64) -> Scenario, seeds: &[u64], events: &[&str]) {
    if let Some(seed) = number_from_env(CHILD_SEED) {
        return check(scenario(seed));
    }
    let (next, frozen_clock) = (AtomicUsize::new(0), CAN_FREEZE_CLOCK.then(build_frozen_clock));
    let total = Mutex::default();
    let work = || {
        let mine = std::iter::from_fn(|| seeds.get(next.fetch_add(1, Ordering::Relaxed)));
        mine.filter(|seed| !passes(test, **seed, frozen_clock.as_ref(), &total)).collect::<Vec<_>>()
    };
    let failed: Vec<_> = thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let total = total.into_inner();
    total.iter().for_each(|(event, count)| println!("{count:>9} {event}"));
    let missing: Vec<_> = events.iter().filter(|event| !total.contains_key(**event)).collect();
    assert!(missing.is_empty() || seeds.len() < SEEDS_FOR_ALL_EVENTS, "this never happened: {missing:?}");
}
