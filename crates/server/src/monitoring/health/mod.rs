//! Derives the state of the cluster and its problems from the status of all members.
//!
//! A [`Survey`] is what one node got when it asked all members for their status. `status/` collects it, and everything here
//! is a pure function of it. `palisade status`, `palisade doctor` and the metric `palisade_problems` all use
//! [`Survey::problems`]. `docs/reference/health.md` has a row for each [`Code`].

mod dns;
mod elections;
pub(crate) mod keys;
mod leader;
pub(crate) mod limits;
mod links;
mod machines;
mod members;
mod missing_data;
pub(crate) mod timing;
mod versions;

use std::time::Duration;

use palisade_proto::raft::v1::NodeStatusResponse;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::node::Role;
use palisade_proto::v1::problem::{Severity, Topic};
use palisade_proto::v1::{self, Problem};
use palisade_raft::IdentifyError;

pub(crate) use self::links::{ADVERTISE_REACHABLE, LISTEN_BEYOND_LOOPBACK};
use crate::config::timing::Timing;
use crate::monitoring::vitals::Obstacle;

/// Why a node isn't ready if it has no leader, or is a leader without a majority. Peers compare this text.
pub(crate) const WITHOUT_QUORUM: &str = "reaches no leader with a quorum";
/// Why a node isn't ready if it stores no entries. Peers compare these texts.
pub(crate) const WAITS_FOR_DISK: &str = "waits for its disk";
pub(crate) const WAITS_FOR_ROOM: &str = "waits for room on its full disk";

/// Declares each kind of problem: its stable name, its topic and its severity.
macro_rules! codes {
    ($($code:ident: $name:literal, $topic:ident, $severity:ident;)+) => {
        #[derive(Clone, Copy, Debug)]
        pub(crate) enum Code { $($code),+ }

        impl Code {
            pub(crate) const NAMES: &[&str] = &[$($name),+];

            fn row(self) -> (&'static str, Topic, Severity) {
                match self { $(Self::$code => ($name, Topic::$topic, Severity::$severity)),+ }
            }
        }
    };
}

codes! {
    Starting: "starting", Members, Failure;
    NoQuorum: "no_quorum", Members, Failure;
    NoLeader: "no_leader", Members, Failure;
    SeparateCluster: "separate_cluster", Members, Failure;
    VoterUnreachable: "voter_unreachable", Members, Failure;
    VoterBehind: "voter_behind", Members, Failure;
    LinkBroken: "link_broken", Members, Failure;
    PeerLoopback: "peer_loopback", Members, Failure;
    ClientAddress: "client_address", Members, Warning;
    Dns: "dns", Members, Warning;
    SlowLink: "slow_link", Members, Failure;
    ChangingVoters: "changing_voters", Members, Warning;
    LearnerUnreachable: "learner_unreachable", Members, Warning;
    LearnerBehind: "learner_behind", Members, Warning;
    VersionsDiffer: "versions_differ", Versions, Warning;
    UpgradeBlocked: "upgrade_blocked", Versions, Warning;
    UpgradePending: "upgrade_pending", Versions, Warning;
    DataMissing: "data_missing", Storage, Failure;
    SlowDisk: "slow_disk", Storage, Failure;
    DiskSpace: "disk_space", Storage, Failure;
    DiskFull: "disk_full", Storage, Failure;
    SnapshotFailed: "snapshot_failed", Storage, Failure;
    LogDamaged: "log_damaged", Storage, Failure;
    LogRepaired: "log_repaired", Storage, Warning;
    LogRestarted: "log_restarted", Storage, Warning;
    OpenFiles: "open_files", OpenFiles, Failure;
    ClockOffset: "clock_offset", Clocks, Failure;
    KeysDiffer: "keys_differ", Security, Warning;
    CertificateExpires: "certificate_expires", Security, Failure;
    InvalidCertificate: "invalid_certificate", Security, Warning;
    InvalidKey: "invalid_key", Security, Warning;
    InvalidAccessTokens: "invalid_access_tokens", Security, Warning;
    Insecure: "insecure", Security, Warning;
    LimitNear: "limit_near", Limits, Warning;
    LimitReached: "limit_reached", Limits, Failure;
    ShortTtl: "short_ttl", Limits, Warning;
}

impl Code {
    /// Creates a problem of the whole cluster. `text` says what is wrong, and `fix` what the admin should do.
    fn of_cluster(self, text: impl Into<String>, fix: impl Into<String>) -> Problem {
        let (code, topic, severity) = self.row();
        Problem {
            code: code.to_owned(),
            severity: severity.into(),
            topic: topic.into(),
            node: String::new(),
            text: text.into(),
            fix: fix.into(),
        }
    }

    /// Creates a problem of one member.
    fn of_member(self, member: &Member, text: String, fix: impl Into<String>) -> Problem {
        Problem { node: member.node.name.clone(), ..self.of_cluster(text, fix) }
    }
}

/// The cluster as one node sees it.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) own_name: String,
    pub(crate) members: Vec<Member>,
    /// The number of voters. 0 until this node has received a membership.
    pub(crate) voters: usize,
    /// True if the peers weren't asked, so that `members` has only this node.
    pub(crate) is_local: bool,
    /// True if this node is or reaches a leader that has a majority.
    pub(crate) reaches_leader: bool,
    /// The time since this node last reached a leader. `None` if it hasn't since its start.
    pub(crate) since_quorum: Option<Duration>,
    /// The version that the cluster uses, which can be older than what its nodes support.
    pub(crate) version: u32,
    pub(crate) is_insecure: bool,
    /// The timeouts of this node.
    pub(crate) timing: Timing,
    /// What this node waits for before it can join or create its cluster.
    pub(crate) obstacle: Option<Obstacle>,
    /// Why this member serves nobody until an admin acts.
    pub(crate) standstill: Option<Obstacle>,
    /// Describes this node's peer port if it listens on loopback while other members don't.
    pub(crate) loopback: Option<String>,
    /// The names of the voters for which DNS has never given this node an address.
    pub(crate) unresolved_voters: Vec<String>,
}

/// The response of one member. If it is unreachable, only its name, ID and addresses are known, and whether it is a voter.
#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(crate) node: v1::Node,
    pub(crate) report: NodeStatusResponse,
    /// Why the member is unreachable. `None` if it has responded, or if the call has timed out.
    pub(crate) failure: Option<IdentifyError>,
    /// How far the member's wall clock is ahead of this node's, in microseconds. It is negative if that clock is behind.
    pub(crate) clock_offset_us: i128,
    /// The offset can be wrong by this much, which is half of the time that the call took.
    pub(crate) clock_error_us: i128,
}

impl Member {
    fn is_reachable(&self) -> bool {
        self.node.role() != Role::Unreachable
    }

    fn waits_for_disk(&self) -> bool {
        [WAITS_FOR_DISK, WAITS_FOR_ROOM].contains(&self.report.not_ready.as_str())
    }

    /// A follower can reach a leader that has lost its majority, so only the leader's own word counts for that.
    fn lacks_quorum(&self) -> bool {
        self.report.lacks_quorum || self.report.not_ready == WITHOUT_QUORUM
    }
}

impl Survey {
    /// Returns whether the cluster can serve clients, as far as this node knows.
    pub(crate) fn is_serving(&self) -> bool {
        self.reaches_leader
            && self.standstill.is_none()
            && !self.lacks_majority()
            && !self.lacks_disks()
            && self.stalled_leader().is_none()
            && !self.leader().is_some_and(Member::lacks_quorum)
    }

    /// Returns the leader if it commits no entries.
    fn stalled_leader(&self) -> Option<&Member> {
        self.leader().filter(|leader| leader.report.is_stalled)
    }

    pub(crate) fn state(&self) -> State {
        let is_stable = |voter: &Member| voter.node.ready && !voter.report.changing_voters;
        let is_new = self.standstill.as_ref().is_some_and(|obstacle| !obstacle.is_mistake);
        if self.voters == 0 || is_new || self.waits_for_dns().is_some() {
            State::Starting
        } else if !self.is_serving() {
            State::NoQuorum
        } else if self.is_local && !self.members.iter().all(|own| own.node.ready) {
            State::Starting
        } else if self.voting().any(|voter| !voter.report.missing_data.is_empty()) {
            State::Degraded
        } else if self.is_local || (self.voting().all(is_stable) && self.election_problems().is_empty()) {
            State::Healthy
        } else {
            State::Degraded
        }
    }

    /// Returns all problems. Unless the cluster is healthy, the first one is the reason.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.member_problems();
        problems.extend(self.loopback_problem());
        problems.extend(self.missing_data());
        problems.extend(self.election_problems());
        problems.extend(self.client_address_problems());
        problems.extend(self.dns_problems());
        problems.extend(self.version_problem());
        for problem in self.machine_problems() {
            if !problems.iter().any(|known| known.code == problem.code && known.node == problem.node) {
                problems.push(problem);
            }
        }
        problems.extend(self.node_limit_problems());
        problems
    }

    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    fn lacks_majority(&self) -> bool {
        !self.is_local && self.voting().filter(|voter| voter.is_reachable()).count() < self.majority()
    }

    /// Returns whether a majority responds, but can't store an entry. Heartbeats need no disk, so an idle leader doesn't notice that.
    fn lacks_disks(&self) -> bool {
        let storing = self.voting().filter(|voter| voter.is_reachable() && !voter.waits_for_disk());
        !self.is_local && !self.lacks_majority() && storing.count() < self.majority()
    }

    fn voting(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.node.votes)
    }

    fn reachable(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_reachable())
    }

    fn leader(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.node.role() == Role::Leader)
    }
}

/// Returns `n1`, `n1 and n2`, or `n1, n2 and n3`.
fn join_names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    join_words(&members.map(|member| member.node.name.as_str()).collect::<Vec<_>>())
}

fn join_words(names: &[&str]) -> String {
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        Some(_) | None => names.concat(),
    }
}

/// Formats a duration in one unit, rounded down, for example `52m`.
fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests;
