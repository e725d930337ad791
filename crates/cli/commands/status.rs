//! `palisade status`: the state of the cluster, what to do about it, and a line for each node.

use std::time::Duration;

use clap::Args;
use palisade_client::{CallError, Client, Discovery};
use palisade_proto::v1;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::node::Role;
use palisade_proto::v1::problem::Topic;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::args::Globals;
use crate::cluster::client_config;
use crate::display::columns;
use crate::display::columns::Columns;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, Tone, span};

/// `palisade status`
#[derive(Debug, Args)]
#[command(after_help = "\
To check disks, clocks and limits as well, run `palisade doctor`.

Exit codes: 0 healthy or degraded, 1 no quorum or starting, 3 no response in time. With --wait-ready, a degraded cluster \
also returns 1.")]
pub(crate) struct StatusArgs {
    /// Show only the contacted node's own view; works without a quorum
    #[arg(long)]
    pub(crate) local: bool,
    /// Wait up to --timeout for all voters to be ready (with --local, only the contacted node)
    #[arg(long)]
    pub(crate) wait_ready: bool,
    #[command(flatten)]
    pub(crate) repeat: RepeatArgs,
}

const COLUMNS: Columns = Columns {
    header: &[
        "NODE",
        "ROLE",
        "VOTES",
        "PEERS",
        "CLIENTS",
        "APPLIED",
        "LAG",
        "FLUSH p99",
        "UPTIME",
        "VERSION",
    ],
    names: &["NODE", "PEERS", "CLIENTS"],
    optional: &["PEERS", "VERSION", "UPTIME", "FLUSH p99", "CLIENTS", "APPLIED"],
};
/// Interval between two status requests while waiting for a healthy cluster or for an election.
const READY_INTERVAL: Duration = Duration::from_millis(200);
/// If a majority of the voters is reachable but has no leader, wait this long for an election before reporting "no quorum".
const ELECTION_WAIT: Duration = Duration::from_secs(2);

pub(crate) async fn run(globals: &Globals, arguments: &StatusArgs) -> Result<Exit, Failure> {
    let mut config = client_config(globals, None)?;
    if arguments.local && config.endpoints.len() == 1 {
        // Otherwise a saved member would answer for a node that is down, and call it ready.
        config.discovery = Discovery::Off;
    }
    let client = Client::new(config)?;
    let ask = async || {
        if arguments.local { Ok(client.status(true).await?) } else { of_cluster(globals, &client).await }
    };
    let mut healthy = None;
    if arguments.wait_ready {
        healthy = wait_until_healthy(&ask, globals.timeout).await?;
    }
    repeat(globals, &arguments.repeat, async |output| {
        // Print the healthy status that `--wait-ready` has just received. A new request could hit a change of leader, and the
        // command would fail although the wait has succeeded.
        let status = match healthy.take() {
            Some(status) => status,
            None => ask().await?,
        };
        output.print(|output| lines(output, &status), &status)?;
        Ok(match status.state() {
            State::Healthy => Exit::OK,
            State::Degraded if !arguments.wait_ready => Exit::OK,
            State::Degraded | State::NoQuorum | State::Starting | State::Unspecified => Exit::NO,
        })
    })
    .await
}

/// Returns the first healthy status, or `None` when the time is up. It retries if no node responds, because nodes that are still
/// starting refuse connections.
async fn wait_until_healthy(
    ask: &impl AsyncFn() -> Result<v1::GetStatusResponse, Failure>,
    limit: Duration,
) -> Result<Option<v1::GetStatusResponse>, Failure> {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        match ask().await {
            Ok(status) if status.state() == State::Healthy => return Ok(Some(status)),
            Err(failure) if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Ok(_) | Err(_) => sleep(READY_INTERVAL).await,
        }
    }
    Ok(None)
}

/// Returns the status of the cluster, preferably from a node that reaches a leader.
///
/// The node that answers first may be cut off from the others, or still be joining. It would report "no quorum" for a working
/// cluster. In that case, this function asks all endpoints.
pub(super) async fn of_cluster(globals: &Globals, client: &Client) -> Result<v1::GetStatusResponse, Failure> {
    let deadline = Instant::now() + ELECTION_WAIT.min(globals.timeout);
    let mut status = client.status(false).await?;
    while !status.serving {
        let responses = ask_each_endpoint(globals, globals.context()?.known_endpoints(), Scope::Cluster)
            .await?
            .into_iter()
            .filter_map(|(_, response)| response.ok());
        // Prefer the newest incarnation of the cluster, which has the highest token base. Within it, prefer a node that reaches
        // a leader, and then the highest term.
        status = responses
            .filter(|other| other.token_base >= status.token_base)
            .max_by_key(|other| (other.token_base, other.serving, other.term))
            .unwrap_or(status);
        // Ask again only while an election can still succeed: the problem `no_leader` means that a majority is reachable.
        if Instant::now() >= deadline || status.problems.iter().all(|problem| problem.code != "no_leader") {
            break;
        }
        sleep(READY_INTERVAL).await;
    }
    Ok(status)
}

/// Whether a node reports only about itself, or also asks the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Node,
    Cluster,
}

/// Asks all endpoints for their status at the same time, without following the leader. Returns each endpoint with its response.
pub(super) async fn ask_each_endpoint(
    globals: &Globals,
    endpoints: Vec<String>,
    scope: Scope,
) -> Result<Vec<(String, Result<v1::GetStatusResponse, CallError>)>, Failure> {
    let config = client_config(globals, None)?;
    let mut calls = JoinSet::new();
    for endpoint in endpoints {
        let mut config = config.clone();
        (config.endpoints, config.follow_leader) = (vec![endpoint.clone()], false);
        let client = Client::new(config)?;
        calls.spawn(async move { (endpoint, client.status(scope == Scope::Node).await) });
    }
    let mut responses = calls.join_all().await;
    responses.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(responses)
}

fn state(output: Output, status: &v1::GetStatusResponse) -> String {
    match status.state() {
        State::Healthy => output.paint(Tone::Good, "Healthy"),
        State::Degraded => output.paint(Tone::Doubt, "Degraded"),
        State::NoQuorum => output.paint(Tone::Bad, "No quorum"),
        State::Starting => output.paint(Tone::Doubt, "Starting"),
        State::Unspecified => output.paint(Tone::Doubt, "Unknown state"),
    }
}

/// Returns the lines above the table: the state, its reason, and the problems of members, versions, certificates and missing data.
fn summary(output: Output, status: &v1::GetStatusResponse) -> String {
    // Unless the cluster is healthy, the first problem is the reason. Only a degraded one can have a reason of another topic.
    let (reason, others) =
        status.problems.split_at(usize::from(status.state() == State::Degraded).min(status.problems.len()));
    let others = others.iter().filter(|problem| {
        // An expired certificate is often the cause of an unreachable node.
        matches!(problem.topic(), Topic::Members | Topic::Versions)
            || matches!(problem.code.as_str(), "certificate_expires" | "data_missing")
    });
    let shown = reason.iter().chain(others);
    let mut lines: Vec<_> =
        shown.flat_map(|problem| [problem.text.clone(), format!("  {}", problem.fix)]).collect();
    match lines.first_mut().filter(|_| status.state() != State::Healthy) {
        Some(reason) => *reason = format!("{}: {reason}", state(output, status)),
        None => lines.insert(0, sentence(output, status)),
    }
    lines.into_iter().map(columns::sentence).collect::<Vec<_>>().join("\n")
}

/// Returns the state of the cluster in one sentence.
pub(super) fn sentence(output: Output, status: &v1::GetStatusResponse) -> String {
    let leader = match status.leader.as_str() {
        "" => "no leader known".to_owned(),
        leader => format!("leader {leader}"),
    };
    let listed_voters = status.nodes.iter().filter(|node| node.votes);
    // With --local, the other voters weren't asked. So print "3 voters", because "1 of 3 voters" would look like a failure.
    let voters = if listed_voters.clone().count() < status.voters as usize {
        status.voters.to_string()
    } else {
        format!("{} of {}", listed_voters.filter(|node| node.ready).count(), status.voters)
    };
    format!(
        "{}: {leader} (term {}), {voters} voters, commit {}, {} locks held, {} waiters, {} sessions, token base {}",
        state(output, status),
        status.term,
        committed(status),
        status.slots_held,
        status.waiters,
        status.sessions,
        status.token_base
    )
}

fn lines(output: Output, status: &v1::GetStatusResponse) -> String {
    let committed = committed(status);
    let rows = status.nodes.iter().map(|node| {
        let known = node.role() != Role::Unreachable;
        let or_dash = |text: String| if known { text } else { "–".to_owned() };
        [
            node.name.clone(),
            role(node.role()).to_owned(),
            if node.votes { "yes" } else { "no" }.to_owned(),
            node.peer_address.clone(),
            node.client_address.clone(),
            or_dash(node.applied.to_string()),
            or_dash(committed.saturating_sub(node.applied).to_string()),
            or_dash(format!("{:.1} ms", node.flush_p99_us as f64 / 1_000.0)),
            or_dash(span(Duration::from_secs(node.uptime_s))),
            or_dash(release(node)),
        ]
    });
    format!("{}\n{}", summary(output, status), COLUMNS.table(rows))
}

/// Returns the highest position that any node has reached. No fencing token is higher.
pub(super) fn last_position(status: &v1::GetStatusResponse) -> u64 {
    // During a rolling upgrade, nodes of 0.5.0 report no position, and the cluster has no epochs yet.
    status.nodes.iter().map(|node| node.position).fold(status.token_base + committed(status), u64::max)
}

/// Returns the node's release as its `--version` prints it.
fn release(node: &v1::Node) -> String {
    match node.commit.as_str() {
        "" => node.version.clone(),
        commit => format!("{} ({commit})", node.version),
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Unreachable => "unreachable",
        Role::Unspecified => "unknown",
    }
}

/// The highest commit index that a node reported.
pub(super) fn committed(status: &v1::GetStatusResponse) -> u64 {
    status.nodes.iter().map(|node| node.committed).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_voters_are_counted_and_learners_are_not() {
        let node = |name: &str, role: Role, applied| v1::Node {
            name: name.into(),
            role: role.into(),
            votes: role != Role::Learner,
            ready: role != Role::Unreachable,
            applied,
            committed: applied,
            ..v1::Node::default()
        };
        let status = v1::GetStatusResponse {
            state: State::Degraded.into(),
            voters: 3,
            term: 4,
            leader: "n2".into(),
            nodes: vec![
                node("n1", Role::Follower, 17),
                node("n2", Role::Leader, 18),
                node("n3", Role::Unreachable, 0),
                node("n4", Role::Learner, 18),
            ],
            ..v1::GetStatusResponse::default()
        };
        let text = lines(Output::PLAIN, &status);
        assert!(text.starts_with("Degraded: leader n2 (term 4), 2 of 3 voters, commit 18, "), "{text}");
        assert!(text.contains("n3    unreachable  yes"), "{text}");
    }

    #[test]
    fn a_disk_is_shown_as_the_reason_for_a_degraded_cluster() {
        let problem = |topic: Topic, text: &str| v1::Problem {
            topic: topic.into(),
            text: text.into(),
            ..v1::Problem::default()
        };
        let problems = vec![
            problem(Topic::Storage, "full"),
            problem(Topic::Versions, "differ"),
            problem(Topic::Clocks, "ahead"),
        ];
        let status = v1::GetStatusResponse {
            state: State::Degraded.into(),
            problems,
            ..v1::GetStatusResponse::default()
        };
        let text = summary(Output::PLAIN, &status);
        assert!(
            text.starts_with("Degraded: full") && text.contains("differ") && !text.contains("ahead"),
            "{text}"
        );
    }
}
