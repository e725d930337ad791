//! `palisade doctor`: prints all problems that the cluster reports, and checks the context of this client.

mod cut_links;

use std::time::Duration;

use palisade_client::{CallError, Client};
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::node::Role;
use palisade_proto::v1::problem::{Severity, Topic};
use palisade_proto::v1::{GetStatusResponse, Problem};
use serde_json::json;
use tokio::time::timeout;

use super::status;
use super::status::Scope;
use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::display::{columns, incident_details};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, Tone};

/// The cluster may lose its leader after the status, and the other findings must not wait for the next one.
const LATE_WRITES_WAIT: Duration = Duration::from_secs(2);

pub(crate) const HELP: &str = "\
Checks members, versions, disks, limits, clocks, keys and your context's endpoints, without changing anything. See \
docs/reference/health.md for an explanation of each problem.

Exit codes: 0 no problems or only warnings, 1 a check failed, 3 no response in time.";

pub(crate) async fn run(globals: &Globals) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    let mut status = status::of_cluster(globals, &client).await?;
    // A node that isn't a member yet knows no other nodes to compare the context with.
    if status.voters > 0 {
        // Both wait for the same nodes that are down.
        let (responses, own_views) = tokio::try_join!(
            status::ask_each_endpoint(globals, globals.context()?.context.endpoints, Scope::Cluster),
            cut_links::own_views(globals, &status)
        )?;
        for (endpoint, response) in responses {
            status.problems.extend(endpoint_problem(&status, &endpoint, response));
        }
        cut_links::correct(&mut status, &own_views);
    }
    if status.serving {
        status.problems.extend(late_write_problem(&client).await);
    }
    let document = || json!({ "state": status.state(), "problems": status.problems });
    Output::new(globals).report("palisade.doctor/1", |output| lines(output, &status), document)?;
    Ok(if status.problems.iter().any(is_failure) { Exit::NO } else { Exit::OK })
}

/// The nodes leave this out of their status, because it names a lock that not every caller may observe.
async fn late_write_problem(client: &Client) -> Option<Problem> {
    let writes = timeout(LATE_WRITES_WAIT, incident_details::recent_late_writes(client, "")).await.ok()?;
    Some(Problem {
        code: "late_write".to_owned(),
        severity: Severity::Warning.into(),
        text: incident_details::latest_late_write(&writes)?,
        fix: "Old data may have replaced newer data. Check your data, and run: palisade incidents".to_owned(),
        ..Problem::default()
    })
}

fn is_failure(problem: &Problem) -> bool {
    problem.severity() != Severity::Warning
}

/// Returns the problem with one endpoint of the user's context, if it has one. `response` is the status from that endpoint.
///
/// An endpoint belongs to the cluster if it reports the same incarnation. Comparing addresses wouldn't be enough, because a
/// member can be reachable at other addresses than the one that it advertises.
fn endpoint_problem(
    status: &GetStatusResponse,
    endpoint: &str,
    response: Result<GetStatusResponse, CallError>,
) -> Option<Problem> {
    const FIX_CONTEXT: &str = "Correct its endpoints, or run: palisade context new";
    let member = status.nodes.iter().find(|node| node.client_address == endpoint);
    let (code, severity, what, fix) = match (response, member) {
        (Ok(other), _) if other.incarnation.is_empty() || status.incarnation.is_empty() => return None,
        (Ok(other), _) if other.incarnation == status.incarnation => return None,
        (Ok(other), _) if other.cluster_id == status.cluster_id => (
            "endpoint_foreign",
            Severity::Failure,
            "belongs to another cluster with the same key, so both can grant the same lock".to_owned(),
            "Keep one cluster, and stop the other's nodes. To add those, start them with --join and empty data directories.",
        ),
        (Ok(_), _) => {
            ("endpoint_foreign", Severity::Failure, "belongs to another cluster".to_owned(), FIX_CONTEXT)
        }
        // The cluster's own list of problems already includes this unreachable node.
        (Err(_), Some(node)) if node.role() == Role::Unreachable => return None,
        (Err(error), Some(_)) => {
            let fix = "Check firewalls, and the node's --listen and --advertise.";
            (
                "endpoint_unreachable",
                Severity::Warning,
                format!("runs, but could not be used from here ({error})"),
                fix,
            )
        }
        (Err(error), None) => (
            "endpoint_unknown",
            Severity::Warning,
            format!("is no member's address and returned no status ({error})"),
            FIX_CONTEXT,
        ),
    };
    Some(Problem {
        code: code.to_owned(),
        severity: severity.into(),
        topic: Topic::Context.into(),
        node: member.map(|node| node.name.clone()).unwrap_or_default(),
        text: format!("Your context names {endpoint}, which {what}."),
        fix: fix.to_owned(),
    })
}

fn lines(output: Output, status: &GetStatusResponse) -> String {
    let line = |tone, word, text: &str| columns::labeled(&format!("{}  ", output.paint(tone, word)), text);
    // Print "ok" lines only with a quorum. Without one, too few nodes were checked.
    let has_passed = |topic| status.serving && status.problems.iter().all(|problem| problem.topic() != topic);
    // A problem of a disk also decides whether the cluster survives the loss of a voter.
    let is_true = |topic| topic != Topic::Members || status.state() == State::Healthy;
    let passed = good_results(status).into_iter().filter(|(topic, _)| has_passed(*topic) && is_true(*topic));
    let mut lines: Vec<_> = passed.map(|(_, text)| line(Tone::Good, "ok  ", &text)).collect();
    for problem in &status.problems {
        let (tone, word) = if is_failure(problem) { (Tone::Bad, "fail") } else { (Tone::Doubt, "warn") };
        lines.push(line(tone, word, &format!("[{}] {} {}", problem.code, problem.text, problem.fix)));
    }
    lines.join("\n")
}

/// Returns what to print for each topic if it has no problem.
fn good_results(status: &GetStatusResponse) -> [(Topic, String); 8] {
    let reachable = || status.nodes.iter().filter(|node| node.role() != Role::Unreachable);
    let nodes = if reachable().count() == status.nodes.len() { "nodes" } else { "reachable nodes" };
    let release = reachable().next().map_or("", |node| &node.version);
    let flush_ms = reachable().map(|node| node.flush_p99_us).max().unwrap_or(0) as f64 / 1_000.0;
    let round_trip = match reachable().map(|node| node.round_trip_us).max() {
        None | Some(0) => String::new(),
        Some(micros) => {
            format!(" The longest round trip between them takes {:.1} ms.", micros as f64 / 1_000.0)
        }
    };
    let members = match status.voters {
        0 | 1 => "The only voter is ready; the cluster survives no failure.".to_owned(),
        voters => format!(
            "{voters} of {voters} voters are ready; the cluster survives the loss of {}.{round_trip}",
            (voters - 1) / 2
        ),
    };
    [
        (Topic::Members, members),
        (
            Topic::Versions,
            format!("All {nodes} run {release}, with cluster version {}.", status.cluster_version),
        ),
        (
            Topic::Storage,
            format!("All {nodes} have free disk space, and flush within {flush_ms:.1} ms (p99)."),
        ),
        (Topic::OpenFiles, format!("All {nodes} can open enough files.")),
        (Topic::Clocks, format!("The clocks of all {nodes} agree.")),
        (Topic::Security, format!("All {nodes} use TLS and the same cluster key.")),
        (Topic::Limits, "No node reports a limit that is near.".to_owned()),
        (Topic::Context, "Your context names only members.".to_owned()),
    ]
}
