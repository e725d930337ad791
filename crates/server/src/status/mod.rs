//! Collects the status of this node and of the cluster, and decides whether this node is ready.
//!
//! A *survey* asks each member for its own status. From a `Survey`, `monitoring/health` derives the state of the cluster and the
//! problems that `palisade doctor` reports.

pub(crate) mod links;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{TryFutureExt, select_ok};
use palisade_core::ids::NodeId;
use palisade_core::table::LockTable;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_proto::raft::v1::{LimitUse, NodeStatusRequest, NodeStatusResponse, Silence};
use palisade_proto::v1::{self, node};
use palisade_raft::{PeerNode, Role};
use tonic::{Request, Status};

use crate::coordinator::is_large;
use crate::limits::principal_shares::Counted;
use crate::monitoring::health::{
    Member, Survey, WAITS_FOR_DISK, WAITS_FOR_ROOM, WITHOUT_QUORUM, keys, limits, timing,
};
use crate::monitoring::vitals::Links;
use crate::node_state::{NodeState, dns, standstill};
use crate::stream::Router;

/// A peer that doesn't respond within this time counts as unreachable.
const PEER_WAIT: Duration = Duration::from_secs(1);
/// Longer election timeouts lengthen `PEER_WAIT` only this far, because clients wait 2 s for the whole status.
const PEER_WAIT_MAX: Duration = Duration::from_millis(1_500);
/// A node that has caught up once stays ready while it lags by at most this many log entries. At full load, the cluster writes
/// that many in about a second.
const LAG_MAX: u64 = 50_000;
/// A node isn't ready once it has waited this long for a flush of its disk, or for a message from the leader. It then doesn't
/// help to commit new entries, even if it still applies committed ones.
const STALL_MAX: Duration = Duration::from_secs(2);
/// The same for a check of its storage, which can queue behind other flushes.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(5);
/// A large table is compared with its limits at most this often.
const TABLE_PROBLEMS_KEPT: Duration = Duration::from_secs(15);

/// Fails with the reason if this node isn't ready. The reason continues the sentence "this node …".
///
/// A rolling update stops the next node as soon as this one is ready. So a voter may be ready only if the cluster can count on it
/// for its quorum.
pub(crate) fn readiness(state: &NodeState, router: &Router) -> Result<(), &'static str> {
    let stall_max = state.replica.stretch(STALL_MAX);
    if state.is_stopping.load(Ordering::Relaxed) {
        return Err("is stopping");
    }
    if state.replica.is_disk_full() {
        return Err(WAITS_FOR_ROOM);
    }
    let check_is_late = state.vitals.storage.lock().running_for() > state.replica.stretch(CHECK_WAIT_MAX);
    if state.replica.flush_pending_for() > stall_max || check_is_late {
        return Err(WAITS_FOR_DISK);
    }
    if let Some(reason) = standstill::reason(state) {
        return Err(reason);
    }
    if !router.reaches_leader(state) || is_too_far_to_lead(state) {
        return Err(WITHOUT_QUORUM);
    }
    if state.vitals.is_stalled.get() {
        return Err("leads, but can't store its log entries on a majority");
    }
    if state.vitals.is_behind.get() {
        return Err("lacks log entries that were committed seconds ago");
    }
    let status = state.replica.status();
    let lag = status.leader_committed.0.saturating_sub(status.applied.0);
    if !state.has_caught_up.load(Ordering::Relaxed) || lag > LAG_MAX {
        return Err("has not caught up with the leader yet");
    }
    if status.role != Role::Leader && state.replica.leader_silence().is_none_or(|silence| silence > stall_max)
    {
        return Err("receives no log entries from the leader");
    }
    // A node that replaces a dead one joins under the same name with a new ID. It is ready only once the old ID no longer votes
    // and the change of voters is complete.
    let members = state.replica.membership();
    let mut same_name = members
        .nodes
        .iter()
        .filter(|(id, peer)| **id != state.node && peer.name == state.config.name.as_str());
    if same_name.any(|(id, _)| members.voters.contains(id) || members.is_joint) {
        return Err("has not replaced the earlier voter with its name yet");
    }
    Ok(())
}

/// Returns whether this node leads, but the responses of a majority arrive only after its lease. It can't write to the log then.
fn is_too_far_to_lead(state: &NodeState) -> bool {
    state.serving().is_some() && links::majority_round_trip(state) >= state.config.timing.election_max
}

fn peer_wait(state: &NodeState) -> Duration {
    state.replica.stretch(PEER_WAIT).min(PEER_WAIT_MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Returns what this node reports to its peers.
pub(crate) async fn own(state: &NodeState, router: &Router) -> NodeStatusResponse {
    let links = links::current(state).await;
    let mut report = own_without_links(state, router);
    if let Some(node) = &mut report.node {
        node.round_trip_us = micros(links.longest_round_trip());
        node.unreached = names_of(state, &links.unreached);
    }
    let Links { reached, unreached, near, .. } = links;
    NodeStatusResponse { reached, unreached, near, ..report }
}

fn names_of(state: &NodeState, nodes: &[u64]) -> Vec<String> {
    let mut names: Vec<_> = nodes.iter().map(|id| state.member(NodeId(*id)).name).collect();
    names.retain(|name| !name.is_empty());
    names.sort();
    names
}

fn own_without_links(state: &NodeState, router: &Router) -> NodeStatusResponse {
    let (config, replica) = (&state.config, &state.replica);
    let silences = replica.followers().into_iter().map(|(id, follower)| Silence {
        node: id.0,
        seconds: state.member_progress.lock().silence(id, Some(&follower)).as_secs(),
    });
    let slow_flush = *state.vitals.slow_flush.lock();
    let storage = state.vitals.storage.lock().clone();
    let (damage, faults) = (replica.log_damage(), state.keyring.faults());
    NodeStatusResponse {
        term: replica.status().term.0,
        lacks_quorum: !router.reaches_leader(state),
        missing_data: storage.problem().unwrap_or_default(),
        node: Some(own_node(state, router)),
        wall_us: state.host.clock.wall_micros(),
        open_files_max: palisade_host::open_files_max() as u64,
        disk_free_bytes: storage.free_bytes.and_then(Result::ok),
        disk_free_bytes_min: Some(replica.free_bytes_min()),
        flushes: replica.flush_times().count,
        changing_voters: replica.membership().is_joint,
        upgrade_after_s: config.upgrade_after.as_secs(),
        replace_after_s: config.replace_after.as_secs(),
        silences: silences.collect(),
        not_ready: readiness(state, router).err().unwrap_or_default().to_owned(),
        is_stalled: state.vitals.is_stalled.get(),
        certificate_problem: state.keyring.expiry_problem(state.wall_time()).unwrap_or_default(),
        is_disk_full: replica.is_disk_full(),
        is_disk_too_slow: slow_flush.is_some(),
        slow_flush_us: slow_flush.map_or(0, micros),
        reached: Vec::new(),
        unreached: Vec::new(),
        near: Vec::new(),
        election_min_us: micros(config.timing.election_min),
        snapshot_problem: replica.snapshot_problem().unwrap_or_default(),
        dns_problem: dns::describe(state).unwrap_or_default(),
        limits: own_limits(state),
        disk_bytes_max: replica.disk_bytes_max(),
        can_repair_log: damage.as_ref().is_some_and(|damage| damage.is_repairable),
        log_damage: damage.map(|damage| damage.why).unwrap_or_default(),
        log_repairs: replica.log_repairs(),
        invalid_key: faults.key.unwrap_or_default(),
        invalid_certificate: faults.certificates.join("; "),
        client_address_problem: state.vitals.client_address.lock().clone().unwrap_or_default(),
    }
}

fn own_limits(state: &NodeState) -> Vec<LimitUse> {
    let config = &state.config;
    let limits = [
        ("connections", Counted::Connection, config.api_limits.connections_max),
        ("streams", Counted::Stream, config.api_limits.streams_max),
        ("calls", Counted::Call, config.api_limits.calls_max),
        ("watches", Counted::Watch, config.watch.streams_max),
    ];
    let uses = limits.map(|(name, counted, max)| {
        let (used, max) = state.shares.fullest(counted, max);
        LimitUse { name: name.to_owned(), used: used as u64, max: max as u64 }
    });
    uses.into()
}

/// Returns the limits of the table that are near, and whether sessions have a TTL below `ttl_min`. A large table is read on
/// another thread, and the result is kept for a while.
async fn table_problems(state: &NodeState, ttl_min: Duration) -> Vec<v1::Problem> {
    let replica = &state.replica;
    let check = move |table: &LockTable| {
        let mut problems = limits::table_problems(table);
        problems.extend(timing::short_ttls(table, ttl_min));
        problems
    };
    if !replica.read(is_large) {
        return replica.read(check);
    }
    let mut known = state.vitals.table_problems.lock().await;
    let now = state.host.clock.now();
    if let Some((_, problems)) = known.as_ref().filter(|(at, _)| now.since(*at) < TABLE_PROBLEMS_KEPT) {
        return problems.clone();
    }
    let copy = replica.view();
    let problems = tokio::task::spawn_blocking(move || check(&copy)).await.unwrap_or_default();
    known.insert((now, problems)).1.clone()
}

fn own_node(state: &NodeState, router: &Router) -> v1::Node {
    let (status, flush) = (state.replica.status(), state.replica.flush_times());
    let peer = state.member(state.node);
    let links = state.vitals.links.lock().clone();
    let role = match status.role {
        Role::Leader => node::Role::Leader,
        Role::Follower => node::Role::Follower,
        Role::Candidate => node::Role::Candidate,
        Role::Learner => node::Role::Learner,
    };
    v1::Node {
        id: state.node.0,
        name: state.config.name.as_str().to_owned(),
        peer_address: peer.peer_address,
        client_address: peer.client_address,
        role: role.into(),
        committed: status.committed.0,
        applied: status.applied.0,
        position: state.replica.read(|table| table.header().token_base.at(table.header().applied)),
        uptime_s: state.uptime().as_secs(),
        version: palisade_raft::program_version().to_owned(),
        commit: state.config.commit.to_owned(),
        flush_p50_us: flush.p50_micros,
        flush_p99_us: flush.p99_micros,
        snapshot: status.snapshot.0,
        snapshots_installed: state.metrics.snapshots_installed.get(),
        log_restarts: state.metrics.log_restarts.get(),
        key_ids: state.keyring.key().map(|key| key.key_ids()).unwrap_or_default(),
        // The node that runs the survey fills this in, so that all values come from the same view of the membership.
        votes: false,
        ready: readiness(state, router).is_ok(),
        newest_version: palisade_raft::newest_version().0.into(),
        round_trip_us: micros(links.longest_round_trip()),
        unreached: names_of(state, &links.unreached),
    }
}

/// Returns the cluster as this node sees it. Unless `local` is set, it also asks each peer for its status.
pub(crate) async fn cluster(state: &NodeState, router: &Router, local: bool) -> v1::GetStatusResponse {
    let replica = &state.replica;
    let survey =
        if local { local_survey(state, router, &replica.members()) } else { survey(state, router).await };
    let mut problems = survey.problems();
    if !local {
        // Nodes in one process never fail over.
        let ttl_min = if state.config.is_in_one_process { Duration::ZERO } else { survey.ttl_min() };
        problems.extend(table_problems(state, ttl_min).await);
        if let Some(key) = state.keyring.key().filter(|_| !state.config.insecure) {
            problems.extend(replica.read(|table| keys::invalid_access_tokens(table, &key.key_ids())));
        }
    }
    let (leader, term) = survey.leader_and_term(&router.leader());
    replica.read(|table| {
        let header = table.header();
        let identity = header.identity.as_ref();
        let counts = table.counts();
        v1::GetStatusResponse {
            cluster_name: state.config.cluster.as_str().to_owned(),
            cluster_id: identity.map(|identity| identity.cluster.to_string()).unwrap_or_default(),
            incarnation: identity.map(|identity| identity.incarnation.to_string()).unwrap_or_default(),
            leader: leader.clone(),
            term,
            token_base: header.token_base.get(),
            slots_held: counts.held,
            sessions: table.session_count() as u64,
            waiters: counts.waiting,
            serving: survey.is_serving(),
            state: survey.state().into(),
            problems,
            voters: survey.voters as u32,
            cluster_version: survey.version,
            nodes: survey.into_nodes(&leader),
        }
    })
}

/// Asks all members for their status.
pub(crate) async fn survey(state: &NodeState, router: &Router) -> Survey {
    let members = state.replica.members();
    let others = members.iter().filter(|(id, _, _)| *id != state.node);
    let others = futures_util::future::join_all(others.map(|member| ask(state, member)));
    let (others, links) = futures_util::future::join(others, links::current(state)).await;
    let mut survey = Survey { is_local: false, ..local_survey(state, router, &members) };
    survey.members[0].node.round_trip_us = micros(links.longest_round_trip());
    survey.members[0].node.unreached = names_of(state, &links.unreached);
    let own = &mut survey.members[0].report;
    (own.reached, own.unreached, own.near) = (links.reached, links.unreached, links.near);
    survey.members.extend(others);
    survey.members.sort_by(|a, b| a.node.name.cmp(&b.node.name));
    survey.depose_former_leaders();
    survey
}

/// Returns a survey that has only this node's own status.
fn local_survey(state: &NodeState, router: &Router, members: &[(NodeId, PeerNode, bool)]) -> Survey {
    let voters = members.iter().filter(|(_, _, votes)| *votes);
    let votes = voters.clone().any(|(id, _, _)| *id == state.node);
    let mut report = own_without_links(state, router);
    let node = v1::Node { votes, ..report.node.take().unwrap_or_default() };
    let last_quorum = *state.last_quorum.lock();
    Survey {
        own_name: node.name.clone(),
        members: vec![Member { node, report, ..Member::default() }],
        voters: voters.count(),
        is_local: true,
        reaches_leader: router.reaches_leader(state),
        since_quorum: last_quorum.map(|at| state.host.clock.now().since(at)),
        version: state.replica.read(|table| table.header().version.0.into()),
        is_insecure: state.config.insecure,
        timing: state.config.timing,
        obstacle: state.vitals.obstacle.lock().clone(),
        standstill: standstill::obstacle(state),
        unresolved_voters: dns::unresolved_voters(state),
        loopback: state.vitals.loopback.lock().clone(),
    }
}

/// Asks a peer for its status, and estimates the offset of its clock. A peer that doesn't respond gets the role `Unreachable`.
async fn ask(state: &NodeState, (id, peer, votes): &(NodeId, PeerNode, bool)) -> Member {
    let sent = state.host.clock.wall_micros();
    let call = of_peer(state, *id, &peer.peer_address)
        .or_else(async |status| Err(state.replica.explain_failure(&peer.peer_address, &status).await));
    let (mut report, failure) = match tokio::time::timeout(peer_wait(state), call).await {
        Ok(Ok(response)) => (response, None),
        failed => (Default::default(), failed.ok().and_then(Result::err)),
    };
    let received = state.host.clock.wall_micros();
    let unreachable = || v1::Node { role: node::Role::Unreachable.into(), ..v1::Node::default() };
    // Take the addresses from this node's membership. A new learner doesn't know its own until it has received the membership.
    let node = v1::Node {
        id: id.0,
        name: peer.name.clone(),
        peer_address: peer.peer_address.clone(),
        client_address: peer.client_address.clone(),
        votes: *votes,
        ..report.node.take().unwrap_or_else(unreachable)
    };
    Member {
        node,
        clock_offset_us: i128::from(report.wall_us) - i128::from(sent.midpoint(received)),
        clock_error_us: i128::from(sent.abs_diff(received) / 2),
        report,
        failure,
    }
}

/// Returns the status of another member. It is empty if that one doesn't respond.
pub(crate) async fn report_of(state: &NodeState, node: NodeId) -> NodeStatusResponse {
    let address = state.member(node).peer_address;
    let report = tokio::time::timeout(peer_wait(state), of_peer(state, node, &address)).await;
    report.ok().and_then(Result::ok).unwrap_or_default()
}

/// Requests the status of another node.
pub(crate) async fn of_peer(
    state: &NodeState,
    node: NodeId,
    address: &str,
) -> Result<NodeStatusResponse, Status> {
    let ask_on = async |channel| {
        let mut request = Request::new(NodeStatusRequest {});
        state.replica.credentials().stamp(request.metadata_mut(), node);
        Ok(RelayClient::new(channel).node_status(request).await?.into_inner())
    };
    let net = state.replica.net_to(Some(&state.member(node).name));
    let new =
        palisade_host::channel(net, address, PEER_WAIT).map_err(|why| Status::internal(why.to_string()))?;
    // The handshakes of a new connection can take too long on a slow link. But the one of the link tests may have just died.
    let links = state.vitals.links.lock().clone();
    let tested = links.channels.get(&node.0).filter(|_| links.longest_round_trip() > PEER_WAIT / 8);
    let calls = tested.cloned().into_iter().chain([new]).map(|channel| Box::pin(ask_on(channel)));
    select_ok(calls).await.map(|(status, _)| status)
}
