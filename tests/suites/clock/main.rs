//! Runs one node and a client of a secure cluster with clocks that are 20 years off. Also checks that `palisade doctor` finds a
//! wrong clock, a slow disk and a low limit of open files.
//!
//! Needs: faketime, strace.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use palisade_testkit::cluster::ProcessCluster;

const PALISADE: &str = env!("CARGO_BIN_EXE_palisade");

/// Returns a prefix for a command line that shifts the program's wall clock, for example by `+20y`. The prefix preloads the
/// library of `faketime` instead of running that command. The command would start the node as its child, so killing it would
/// leave the node running.
fn shifted(offset: &str) -> Vec<String> {
    let library = Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]).output().unwrap();
    vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", String::from_utf8(library.stdout).unwrap().trim()),
        format!("FAKETIME={offset}"),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
    ]
}

/// Runs the program in the directory of the cluster, with a clock that is off by some years.
fn run(cluster: &ProcessCluster, years: i32, line: &str) -> String {
    let mut command = Command::new("env");
    command
        .args(shifted(&format!("{years:+}y")))
        .arg(PALISADE)
        .args(line.split(' '))
        .current_dir(cluster.directory());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Writes `all.json`, the context of root with all nodes.
fn write_context(cluster: &ProcessCluster) {
    cluster.root_context().write(cluster.directory().join("all.json")).unwrap();
}

/// Returns the year in the last line of a node's log.
fn logged_year(cluster: &ProcessCluster, node: usize) -> i32 {
    cluster.log(node).lines().rev().find_map(|line| line.get(..4)?.parse().ok()).unwrap()
}

#[test]
fn peers_and_clients_continue_with_a_wrong_clock() {
    let mut cluster = ProcessCluster::new(Path::new(PALISADE), 3).unwrap();
    cluster.start_all().unwrap();
    write_context(&cluster);
    run(&cluster, 0, "--context all.json init");
    for (node, endpoint) in cluster.endpoints().iter().enumerate() {
        run(&cluster, 0, &format!("context new ./{node}.json --key cluster.key --endpoints {endpoint}"));
        run(&cluster, 0, &format!("--context {node}.json status --wait-ready --timeout 30s"));
    }
    // Without the third node, the majority for each grant includes the first node, which gets the wrong clock.
    cluster.kill(2);
    let mut tokens = Vec::new();
    for years in [20, -20] {
        cluster.kill(0);
        cluster.wrap(0, shifted(&format!("{years:+}y")));
        cluster.start_node(0).unwrap();
        run(&cluster, 0, "--context 0.json status --local --wait-ready --timeout 30s");
        // The years of faketime have 365 days, so the difference can be 19.
        assert!((logged_year(&cluster, 0) - logged_year(&cluster, 1) - years).abs() <= 1);
        for (node, client_years) in [(0, 0), (1, years)] {
            let token =
                run(&cluster, client_years, &format!("--context {node}.json lock x printenv PALISADE_TOKEN"));
            tokens.push(token.trim().parse::<u64>().unwrap());
        }
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[test]
fn doctor_names_each_problem_of_a_machine_with_its_fix() {
    let mut cluster = ProcessCluster::new(Path::new(PALISADE), 3).unwrap();
    // strace delays each sync by 180 ms. With -D, the node and not strace is the test's child process, so the test can kill it.
    let slow_disk = "strace -D -f --seccomp-bpf -o /dev/null -e trace=fdatasync,pwritev2 -e inject=fdatasync,pwritev2:delay_exit=180000";
    cluster.wrap(0, shifted("+2"));
    cluster.wrap(1, slow_disk.split(' ').map(str::to_owned).collect());
    cluster.wrap(2, ["sh", "-c", r#"ulimit -n 1024; exec "$@""#, "sh"].map(str::to_owned).into());
    cluster.start_all().unwrap();
    write_context(&cluster);
    run(&cluster, 0, "--context all.json init");
    assert!(run(&cluster, 0, "--context all.json status --wait-ready --timeout 60s").starts_with("Healthy"));

    let expected = [
        ("fail  [clock_offset] n1: ", "NTP"),
        ("fail  [slow_disk] n2: ", "faster disk"),
        ("fail  [open_files] n3: ", "LimitNOFILE=65536"),
    ];
    // Repeat the command, because on a busy machine a node can respond too late to be checked.
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let mut doctor = Command::new(PALISADE);
        let output = doctor
            .args(["--context", "all.json", "doctor"])
            .current_dir(cluster.directory())
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        eprintln!("{text}");
        if expected
            .iter()
            .all(|(start, fix)| text.lines().any(|line| line.starts_with(start) && line.contains(fix)))
        {
            assert_eq!(output.status.code(), Some(1));
            break;
        }
        assert!(Instant::now() < deadline, "the doctor must report {expected:?}");
    }
}

#[test]
fn a_wrong_clock_makes_init_fail() {
    let mut cluster = ProcessCluster::new(Path::new(PALISADE), 3).unwrap();
    cluster.wrap(0, shifted("@2020-06-15 12:00:00"));
    (0..3).for_each(|node| cluster.start_node(node).unwrap());
    write_context(&cluster);
    let mut init = Command::new(PALISADE);
    let output =
        init.args(["--context", "all.json", "init"]).current_dir(cluster.directory()).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("clocks differ") && said.contains("n1 shows 2020-06-1"), "{said}");
    assert!((0..3).all(|node| cluster.ended(node).is_none()), "the nodes must keep waiting");
}
