//! Tests which cluster state and which problems are derived from a `Survey`, the status of all members as one node sees it.

use palisade_proto::raft::v1::Silence;

use super::*;

/// Returns a cluster without problems that n1 leads. The first `voters` members vote.
fn cluster(voters: usize, learners: usize) -> Survey {
    let member = |number: usize| Member {
        node: v1::Node {
            id: number as u64,
            name: format!("n{number}"),
            role: if number == 1 { Role::Leader } else { Role::Follower }.into(),
            votes: number <= voters,
            ready: true,
            newest_version: 1,
            ..v1::Node::default()
        },
        report: NodeStatusResponse {
            open_files_max: 65_536,
            replace_after_s: 600,
            ..NodeStatusResponse::default()
        },
        ..Member::default()
    };
    let members = (1..=voters + learners).map(member).collect();
    Survey { members, voters, reaches_leader: true, version: 1, ..Survey::default() }
}

/// Makes a member unreachable. `at` counts from 0, so 1 is n2.
fn kill(survey: &mut Survey, at: usize) {
    let node = &mut survey.members[at].node;
    (node.role, node.ready, node.newest_version, node.uptime_s) = (Role::Unreachable.into(), false, 0, 0);
}

/// Asserts the state and the problems. Each problem is written as its code, followed by its node if it has one.
#[track_caller]
fn expect(survey: &Survey, state: State, problems: &[&str]) {
    let found = survey.problems().into_iter().map(|problem| format!("{} {}", problem.code, problem.node));
    assert_eq!(found.map(|text| text.trim().to_owned()).collect::<Vec<_>>(), problems);
    assert_eq!(survey.state(), state);
}

#[test]
fn learners_do_not_count_for_the_state() {
    let mut survey = cluster(3, 3);
    kill(&mut survey, 5);
    expect(&survey, State::Healthy, &["learner_unreachable n6"]);
    kill(&mut survey, 1);
    kill(&mut survey, 2);
    expect(&survey, State::NoQuorum, &["no_quorum"]);
}

#[test]
fn leader_that_commits_nothing_is_an_outage() {
    let mut survey = cluster(3, 0);
    survey.members[0].report.is_stalled = true;
    expect(&survey, State::NoQuorum, &["no_leader n1"]);
}

#[test]
fn follower_of_a_leader_without_quorum_reports_an_outage() {
    let mut survey = cluster(3, 0);
    survey.members[0].node.ready = false;
    survey.members[0].report.not_ready = WITHOUT_QUORUM.to_owned();
    expect(&survey, State::NoQuorum, &["no_leader"]);
    survey.members[1].node.role = Role::Leader.into();
    survey.members[1].report.term = 1;
    survey.depose_former_leaders();
    expect(&survey, State::Degraded, &["voter_behind n1"]);
}

#[test]
fn slow_link_gets_timeouts_under_which_it_is_healthy() {
    let mut survey = cluster(3, 0);
    survey.members[1].node.flush_p50_us = 10_000;
    survey.members[2].node.round_trip_us = 139_000;
    expect(&survey, State::Healthy, &[]);
    survey.members[2].node.round_trip_us = 140_000;
    expect(&survey, State::Degraded, &["slow_link n3"]);
    survey.members[2].node.round_trip_us = 300_000;
    survey.reaches_leader = false;
    expect(&survey, State::NoQuorum, &["slow_link n3"]);
    assert_eq!(survey.problems()[0].fix, "Start all nodes with --election-min 400ms --election-max 600ms.");

    survey.reaches_leader = true;
    survey.timing.election_min = Duration::from_millis(400);
    survey.timing.election_max = Duration::from_millis(600);
    expect(&survey, State::Healthy, &[]);
    assert_eq!(survey.ttl_min().as_secs(), 7);
    survey.members[2].report.election_min_us = 150_000;
    expect(&survey, State::Degraded, &["slow_link n3"]);
}

#[test]
fn slow_disk_gets_timeouts_under_which_it_is_healthy() {
    let mut survey = cluster(3, 0);
    survey.members[1].report.slow_flush_us = 400_000;
    let early_advice = survey.slow_disk_advice();
    survey.members[1].node.flush_p50_us = 400_000;
    assert_eq!(survey.slow_disk_advice(), early_advice);
    expect(&survey, State::Healthy, &["slow_disk n2"]);
    assert!(survey.problems()[0].fix.ends_with("--election-min 700ms --election-max 1050ms."));
    survey.timing.election_min = Duration::from_millis(700);
    expect(&survey, State::Healthy, &[]);
}

#[test]
fn lagging_voter_or_joint_configuration_degrades_the_cluster() {
    let mut survey = cluster(3, 0);
    survey.members[1].report.changing_voters = true;
    expect(&survey, State::Degraded, &["changing_voters"]);
    let mut survey = cluster(5, 0);
    survey.members[1].node.ready = false;
    expect(&survey, State::Degraded, &["voter_behind n2"]);
    assert!(survey.problems()[0].text.ends_with("survives the loss of 1 more."));
}

#[test]
fn a_learner_is_offered_for_only_one_of_two_dead_voters() {
    let mut survey = cluster(5, 1);
    kill(&mut survey, 2);
    kill(&mut survey, 3);
    survey.members[0].report.silences = vec![Silence { node: 3, seconds: 240 }];
    let problems = survey.problems();
    assert_eq!(
        problems[0].text,
        "n3 has been unreachable for 4m. If one more voter fails, the cluster stops."
    );
    assert_eq!(
        problems[0].fix,
        "n6 is a learner and replaces n3 in 6m. To do it now: palisade admin remove-node n3"
    );
    assert!(problems[1].fix.starts_with("Start n4 again."));
}

/// From n1, both other clocks seem 1.4 s behind, so n1's own clock is the wrong one. If each measurement can be off by 0.5 s,
/// the offset may be below the limit of 1 s, and nothing is reported.
#[test]
fn the_clock_that_differs_from_the_others_is_named() {
    let mut survey = cluster(3, 0);
    survey.members[1..].iter_mut().for_each(|member| member.clock_offset_us = -1_400_000);
    expect(&survey, State::Healthy, &["clock_offset n1"]);
    survey.members[1..].iter_mut().for_each(|member| member.clock_error_us = 500_000);
    expect(&survey, State::Healthy, &[]);
}

#[test]
fn problems_of_machines_leave_the_cluster_healthy() {
    let mut survey = cluster(3, 0);
    // A slow 99th percentile doesn't count until the node has flushed often enough.
    survey.members[1].node.flush_p99_us = 180_000;
    expect(&survey, State::Healthy, &[]);
    let Member { node, report, .. } = &mut survey.members[1];
    (report.flushes, report.disk_free_bytes, report.open_files_max) = (1_000, Some(8 << 20), 1_024);
    (node.log_restarts, node.key_ids) = (1, vec!["next".to_owned()]);
    expect(
        &survey,
        State::Healthy,
        &["slow_disk n2", "disk_space n2", "log_restarted n2", "open_files n2", "keys_differ"],
    );
}

#[test]
fn an_upgrade_skips_version_6() {
    let mut survey = cluster(3, 0);
    survey.version = 5;
    survey.members.iter_mut().for_each(|member| member.node.newest_version = 7);
    assert_eq!(survey.upgrade().map(|upgrade| upgrade.version), Some(7));
    survey.members[2].node.newest_version = 6;
    assert_eq!(survey.upgrade(), None);
}

#[test]
fn upgrade_delay_begins_when_the_last_member_starts() {
    let mut survey = cluster(3, 1);
    for (member, uptime_s) in survey.members.iter_mut().zip([90, 30, 70, 60]) {
        (member.node.newest_version, member.node.uptime_s) = (2, uptime_s);
    }
    survey.members[2].report.upgrade_after_s = 100;
    // The longest `--upgrade-after` is 100 s, and the shortest uptime is 30 s.
    assert_eq!(survey.upgrade(), Some(versions::Upgrade { version: 2, due_in: Duration::from_secs(70) }));
    kill(&mut survey, 3);
    assert_eq!(survey.upgrade(), None);
    expect(&survey, State::Healthy, &["learner_unreachable n4", "upgrade_blocked"]);
}

#[test]
fn the_docs_explain_every_problem() {
    let page = include_str!("../../../../../docs/reference/health.md");
    for code in Code::NAMES {
        assert!(page.contains(&format!("| `{code}` |")), "{code}");
    }
}

#[test]
fn a_cluster_that_could_not_elect_a_leader_is_degraded() {
    let mut survey = cluster(3, 0);
    survey.members[1].report.unreached = vec![3];
    expect(&survey, State::Healthy, &[]);
    survey.members[2].node.uptime_s = 60;
    expect(&survey, State::Degraded, &["link_broken n2"]);
    kill(&mut survey, 2);
    expect(&survey, State::Degraded, &["voter_unreachable n3"]);

    for (voters, state, problems) in [(3, State::Degraded, &["slow_disk n1"][..]), (1, State::Healthy, &[])] {
        let mut survey = cluster(voters, 0);
        survey.members[0].report.is_disk_too_slow = true;
        expect(&survey, state, problems);
    }
}

/// The voter may fill its last file just when another one fails (seed 1708 of the simulation).
#[test]
fn voter_whose_log_will_run_out_of_room_degrades_the_cluster() {
    for (voters, learners, state) in [(3, 0, State::Degraded), (1, 0, State::Healthy), (3, 1, State::Healthy)]
    {
        let (mut survey, last) = (cluster(voters, learners), voters + learners);
        survey.members[last - 1].report.snapshot_problem = "could not save a snapshot".to_owned();
        expect(&survey, state, &[&format!("snapshot_failed n{last}")]);
        let mut survey = cluster(voters, learners);
        survey.members[last - 1].report.disk_free_bytes_min = Some(8 << 20);
        survey.members[last - 1].report.disk_free_bytes = Some((8 << 20) - 1);
        expect(&survey, state, &[&format!("disk_space n{last}")]);
    }
}

#[test]
fn a_full_log_degrades_even_a_single_voter() {
    for voters in [1, 3] {
        let mut survey = cluster(voters, 0);
        survey.members[voters - 1].report.snapshot_problem = palisade_raft::LOG_IS_FULL.to_owned();
        expect(&survey, State::Degraded, &[&format!("snapshot_failed n{voters}")]);
    }
}

#[test]
fn a_large_table_needs_more_than_the_usual_free_space() {
    let mut survey = cluster(3, 0);
    survey.members[1].report.disk_free_bytes = Some(2 << 30);
    expect(&survey, State::Healthy, &[]);
    survey.members[1].report.disk_bytes_max = 3 << 30;
    expect(&survey, State::Healthy, &["disk_space n2"]);
    assert!(survey.problems()[0].text.contains("Keep 3072 MiB free"));
}

#[test]
fn a_damaged_log_degrades_the_cluster_until_it_is_repaired() {
    let mut survey = cluster(3, 0);
    survey.members[1].report.log_damage = "a checksum is wrong".to_owned();
    expect(&survey, State::Degraded, &["log_damaged n2"]);
    survey.members[1].report.log_damage.clear();
    survey.members[1].report.log_repairs = 1;
    expect(&survey, State::Healthy, &["log_repaired n2"]);
}

#[test]
fn the_engine_decides_how_much_room_a_voter_needs() {
    for (needed_mib, state) in [(8, State::Healthy), (16, State::Degraded)] {
        let mut survey = cluster(3, 0);
        survey.members[2].report.disk_free_bytes = Some(12 << 20);
        survey.members[2].report.disk_free_bytes_min = Some(needed_mib << 20);
        expect(&survey, state, &["disk_space n3"]);
    }
}

/// Returns the name of the leader, and the names of the nodes that have this role.
fn leaders(mut survey: Survey, routed: &v1::Leader) -> (String, Vec<String>) {
    survey.depose_former_leaders();
    let (leader, _) = survey.leader_and_term(routed);
    let nodes = survey.into_nodes(&leader).into_iter().filter(|node| node.role() == Role::Leader);
    (leader, nodes.map(|node| node.name).collect())
}

#[test]
fn there_is_one_leader_or_none() {
    let to_n1 = v1::Leader { node: 1, name: "n1".to_owned(), term: 3, ..v1::Leader::default() };
    let mut replaced = cluster(3, 0);
    replaced.members[0].report.term = 3;
    replaced.members[2].report.term = 4;
    replaced.members[2].node.role = Role::Leader.into();
    assert_eq!(leaders(replaced, &to_n1), ("n3".to_owned(), vec!["n3".to_owned()]));

    let mut alone = cluster(3, 0);
    (alone.members[0].report.term, alone.members[0].report.lacks_quorum) = (3, true);
    assert_eq!(leaders(alone, &to_n1), (String::new(), vec![]));

    for (latest_term, leader) in [(3, "n1"), (4, "")] {
        let mut silent = cluster(3, 0);
        kill(&mut silent, 0);
        silent.members[1].report.term = latest_term;
        assert_eq!(leaders(silent, &to_n1), (leader.to_owned(), vec![]));
    }
}

#[test]
fn cut_links_are_named_also_without_a_quorum() {
    let mut survey = cluster(3, 0);
    kill(&mut survey, 2);
    survey.members[0].report.unreached = vec![3];
    survey.members[1].report.reached = vec![1, 3];
    expect(&survey, State::Degraded, &["voter_unreachable n3", "link_broken n1"]);
    assert!(survey.problems()[0].text.starts_with("n3 runs, but"));
    survey.reaches_leader = false;
    expect(&survey, State::NoQuorum, &["no_leader", "link_broken n1"]);
}

#[test]
fn missing_files_of_a_voter_degrade_any_cluster() {
    for (voters, learners, state) in
        [(3, 0, State::Degraded), (1, 0, State::Degraded), (3, 1, State::Healthy)]
    {
        let (mut survey, last) = (cluster(voters, learners), voters + learners);
        survey.members[last - 1].report.missing_data = "log/flushed: No such file".to_owned();
        expect(&survey, state, &[&format!("data_missing n{last}")]);
    }
}

#[test]
fn a_node_without_its_files_must_not_stop_while_another_voter_is_down() {
    let mut survey = cluster(3, 0);
    survey.members[0].report.missing_data = "log/flushed: No such file".to_owned();
    assert!(survey.problems()[0].fix.contains("Otherwise restart n1"));
    kill(&mut survey, 2);
    assert!(
        survey.problems()[1]
            .fix
            .contains("Don't stop n1 now, or the cluster may be lost. First get n3 ready")
    );
}

#[test]
fn a_majority_that_waits_for_its_disks_is_an_outage() {
    let mut survey = cluster(3, 0);
    for (at, reason, state, problem) in [
        (1, WAITS_FOR_DISK, State::Degraded, "voter_behind n2"),
        (2, WAITS_FOR_ROOM, State::NoQuorum, "no_quorum"),
    ] {
        (survey.members[at].node.ready, survey.members[at].report.not_ready) = (false, reason.to_owned());
        expect(&survey, state, &[problem]);
    }
    assert!(survey.problems()[0].text.starts_with("n2 waits for its disk. n3 waits for room"));
}

#[test]
fn loopback_is_a_problem_only_if_no_peer_gets_through() {
    let mut survey = Survey { own_name: "n2".to_owned(), loopback: Some(String::new()), ..cluster(3, 0) };
    expect(&survey, State::Healthy, &[]);
    survey.members[1].node.ready = false;
    expect(&survey, State::Degraded, &["voter_behind n2", "peer_loopback n2"]);
    survey.members[0].report.reached = vec![2];
    expect(&survey, State::Degraded, &["voter_behind n2"]);
}

#[test]
fn voters_without_an_address_are_not_a_lost_quorum() {
    let mut survey = cluster(3, 0);
    survey.members[2].report.dns_problem = "the DNS lookup of n1 took 5 s".to_owned();
    expect(&survey, State::Healthy, &["dns n3"]);
    survey.reaches_leader = false;
    kill(&mut survey, 0);
    kill(&mut survey, 1);
    expect(&survey, State::NoQuorum, &["no_quorum", "dns n3"]);
    survey.unresolved_voters = vec!["n1".to_owned(), "n2".to_owned()];
    expect(&survey, State::Starting, &["starting", "dns n3"]);
}

#[test]
fn broken_link_of_a_node_with_dns_trouble_points_to_dns() {
    let mut survey = cluster(3, 0);
    survey.members[0].node.uptime_s = 60;
    survey.members[2].report.unreached = vec![1];
    survey.members[2].report.dns_problem = "the DNS lookup of n1 failed".to_owned();
    expect(&survey, State::Degraded, &["link_broken n3", "dns n3"]);
    assert!(survey.problems()[0].fix.starts_with("Check DNS first"));
}
