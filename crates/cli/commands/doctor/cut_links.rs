//! Finds the cut links of nodes that respond to `palisade doctor`, but not to the node that it has asked.
//!
//! That node can't tell whether they are down or only cut off, and knows nothing about their own links.

use palisade_proto::v1::node::Role;
use palisade_proto::v1::problem::{Severity, Topic};
use palisade_proto::v1::{GetStatusResponse, Node, Problem};

use crate::args::Globals;
use crate::commands::status::{Scope, ask_each_endpoint};
use crate::exit::failure::Failure;

/// The others may not have tested their links to a node yet that has run for fewer seconds.
const UPTIME_MIN_S: u64 = 3;
const CHECK_LINKS: &str = "Check the firewall, the MTU and the bandwidth between their peer ports.";

/// Returns what each node says about itself. It asks none unless a member is unreachable.
pub(super) async fn own_views(
    globals: &Globals,
    status: &GetStatusResponse,
) -> Result<Vec<GetStatusResponse>, Failure> {
    if status.nodes.iter().all(|node| node.role() != Role::Unreachable) {
        return Ok(Vec::new());
    }
    let responses = ask_each_endpoint(globals, globals.context()?.known_endpoints(), Scope::Node).await?;
    Ok(responses.into_iter().filter_map(|(_, response)| response.ok()).collect())
}

/// Corrects the problems with what the nodes say about themselves.
pub(super) fn correct(status: &mut GetStatusResponse, own_views: &[GetStatusResponse]) {
    let nodes: Vec<_> = own_views.iter().flat_map(|own| own.nodes.clone()).collect();
    if !nodes.is_empty() {
        name_cut_links(status, &nodes);
        name_emptied_voters(status, &nodes);
        blame_certificates(status, own_views);
    }
}

/// A node with a bad certificate or `ca.crt` can't tell its peers about it.
fn blame_certificates(status: &mut GetStatusResponse, own_views: &[GetStatusResponse]) {
    let is_cause =
        |problem: &&Problem| ["invalid_certificate", "certificate_expires"].contains(&problem.code.as_str());
    for cause in own_views.iter().flat_map(|own| &own.problems).filter(is_cause) {
        if !status.problems.contains(cause) {
            status.problems.push(cause.clone());
        }
    }
    if status.problems.iter().any(|problem| is_cause(&problem)) {
        for problem in &mut status.problems {
            problem.fix = problem
                .fix
                .replace(CHECK_LINKS, &format!("Check the reported certificates first. {CHECK_LINKS}"));
        }
    }
}

fn name_cut_links(status: &mut GetStatusResponse, own_views: &[Node]) {
    let mut running = Vec::new();
    for member in &status.nodes {
        let view = own_views.iter().find(|own| own.id == member.id).unwrap_or(member);
        if view.uptime_s >= UPTIME_MIN_S {
            running.push(view.clone());
        }
    }
    for node in &running {
        let runs = |name: &&str| running.iter().any(|other| other.name == *name);
        let cut: Vec<&str> = node.unreached.iter().map(String::as_str).filter(runs).collect();
        if !cut.is_empty() {
            status.problems.retain(|known| known.code != "link_broken" || known.node != node.name);
            status.problems.push(link_problem(node, &cut));
        }
        let is_called_down =
            |known: &&mut Problem| known.node == node.name && known.code.ends_with("_unreachable");
        for problem in status.problems.iter_mut().filter(is_called_down) {
            if problem.topic() == Topic::Members {
                problem.fix =
                    format!("{} is running, because it responds to this command. {CHECK_LINKS}", node.name);
            }
        }
    }
}

/// A voter that has restarted without its data has a new ID. The others then miss it, although the network is fine.
fn name_emptied_voters(status: &mut GetStatusResponse, own_views: &[Node]) {
    let is_emptied = |own: &&Node| {
        let mut same_name = status.nodes.iter().filter(|member| member.name == own.name);
        same_name.clone().any(|member| member.votes) && same_name.all(|member| member.id != own.id)
    };
    let names: Vec<&str> = own_views.iter().filter(is_emptied).map(|own| own.name.as_str()).collect();
    if let Some(outage) =
        status.problems.iter_mut().find(|problem| problem.code == "no_quorum" && !names.is_empty())
    {
        outage.text =
            format!("{} These nodes run without their old data: {}.", outage.text, names.join(", "));
    }
}

fn link_problem(from: &Node, cut: &[&str]) -> Problem {
    Problem {
        code: "link_broken".to_owned(),
        severity: Severity::Failure.into(),
        topic: Topic::Members.into(),
        node: from.name.clone(),
        text: format!(
            "{} gets no response from {} to its test messages of 10 kB.",
            from.name,
            cut.join(", ")
        ),
        fix: CHECK_LINKS.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, uptime_s: u64, unreached: &[&str]) -> Node {
        let unreached = unreached.iter().map(|name| (*name).to_owned()).collect();
        Node { id, name: format!("n{id}"), uptime_s, unreached, ..Node::default() }
    }

    #[test]
    fn a_voter_with_a_new_id_is_named_as_the_cause_of_an_outage() {
        let problems = vec![Problem { code: "no_quorum".to_owned(), ..Problem::default() }];
        let nodes = [1, 2].map(|id| Node { votes: true, ..node(id, 0, &[]) }).into();
        let mut status = GetStatusResponse { nodes, problems, ..GetStatusResponse::default() };
        name_emptied_voters(&mut status, &[node(1, 60, &[]), Node { id: 99, ..node(2, 60, &[]) }]);
        assert!(status.problems[0].text.ends_with("without their old data: n2."), "{:?}", status.problems);
    }

    #[test]
    fn links_are_named_only_between_nodes_that_run() {
        let nodes = vec![node(1, 60, &["n2", "n3"]), node(2, 0, &[]), node(3, 0, &[])];
        let mut status = GetStatusResponse { nodes, ..GetStatusResponse::default() };
        name_cut_links(&mut status, &[node(2, 60, &["n1", "n3"])]);
        let texts: Vec<_> = status.problems.iter().map(|problem| problem.text.as_str()).collect();
        assert_eq!(texts.len(), 2, "{texts:?}");
        assert!(texts[0].starts_with("n1 gets no response from n2 to"), "{texts:?}");
        assert!(texts[1].starts_with("n2 gets no response from n1 to"), "{texts:?}");
    }
}
