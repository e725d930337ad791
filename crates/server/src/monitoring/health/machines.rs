//! Checks the disks, limits, clocks and keys of the nodes. These problems leave a cluster healthy, unless `elections` reports them.

use palisade_proto::v1::Problem;

use super::keys::{invalid_certificate, invalid_key};
use super::{Code, Member, Survey, join_names};

/// Less free disk space is reported, even if the node needs less.
const DISK_FREE_MIN_BYTES: u64 = 1 << 30;
/// A lower limit of open files is reported, such as the common defaults of 1,024 and 4,096. A limit of 8,192 is enough for
/// about 7,000 client connections.
const OPEN_FILES_MIN: u64 = 8_192;
/// A larger offset between two clocks is reported. Clocks that are synchronized with NTP differ by far less.
const CLOCK_OFFSET_MAX_US: i128 = 1_000_000;

const MAKE_ROOM: &str = "Enlarge the disk, or delete files outside the data directory.";

impl Survey {
    pub(super) fn machine_problems(&self) -> Vec<Problem> {
        let checks = |member| {
            [
                self.slow_disk(member),
                disk_full(member).or_else(|| disk_space(member)),
                snapshot_failed(member),
                log_damaged(member).or_else(|| log_repaired(member)),
                log_restarted(member),
                open_files(member),
                certificate_expires(member),
                invalid_certificate(member),
                invalid_key(member),
                self.clock_offset(member),
            ]
        };
        self.reachable().flat_map(checks).chain([self.keys_differ(), self.insecure()]).flatten().collect()
    }

    /// Reports a member whose clock differs from the median of all clocks. A comparison with this node's clock would blame all
    /// other nodes if this node's clock were wrong.
    fn clock_offset(&self, member: &Member) -> Option<Problem> {
        let mut sorted: Vec<_> = self.reachable().collect();
        sorted.sort_by_key(|member| member.clock_offset_us);
        let median = sorted.get(sorted.len() / 2)?;
        let offset = member.clock_offset_us - median.clock_offset_us;
        // Subtract the errors of both measurements, so that a slow response doesn't look like a wrong clock.
        (offset.abs() - member.clock_error_us - median.clock_error_us > CLOCK_OFFSET_MAX_US).then(|| {
            let (name, other, seconds) = (&member.node.name, &median.node.name, offset.abs() as f64 / 1e6);
            let direction = if offset > 0 { "ahead of" } else { "behind" };
            let text = format!("{name}: its clock is {seconds:.1} s {direction} that of {other}.");
            Code::ClockOffset.of_member(member, text, "Synchronize the clocks with NTP.")
        })
    }

    fn keys_differ(&self) -> Option<Problem> {
        let first = &self.reachable().next()?.node;
        let others = join_names(self.reachable().filter(|member| member.node.key_ids != first.key_ids));
        (!others.is_empty()).then(|| {
            let text = format!("The cluster key of {} differs from that of {others}.", first.name);
            Code::KeysDiffer.of_cluster(text, "Copy the newest cluster.key to all nodes.")
        })
    }

    fn insecure(&self) -> Option<Problem> {
        let text = "Everyone who can reach a node controls the cluster.";
        self.is_insecure.then(|| Code::Insecure.of_cluster(text, "Start all nodes without --insecure."))
    }
}

pub(super) fn disk_space(member: &Member) -> Option<Problem> {
    let needed = member.report.disk_bytes_max.max(DISK_FREE_MIN_BYTES);
    let free = member.report.disk_free_bytes.filter(|free| *free < needed)?;
    let text = format!(
        "{}: only {} MiB of its disk are free. Keep {} MiB free for its log and snapshots, because it stores nothing when the disk is full.",
        member.node.name,
        free >> 20,
        needed.div_ceil(1 << 20)
    );
    Some(Code::DiskSpace.of_member(member, text, MAKE_ROOM))
}

fn disk_full(member: &Member) -> Option<Problem> {
    member.report.is_disk_full.then(|| {
        let text = format!(
            "{}: its disk is full. The node resumes automatically when there is room.",
            member.node.name
        );
        Code::DiskFull.of_member(member, text, MAKE_ROOM)
    })
}

pub(super) fn snapshot_failed(member: &Member) -> Option<Problem> {
    let problem = &member.report.snapshot_problem;
    (!problem.is_empty()).then(|| {
        let fix = "Make room on its disk, or check the disk. Don't restart the node: it writes a new snapshot automatically.";
        Code::SnapshotFailed.of_member(member, format!("{} {problem}.", member.node.name), fix)
    })
}

fn certificate_expires(member: &Member) -> Option<Problem> {
    let problem = &member.report.certificate_problem;
    (!problem.is_empty()).then(|| {
        let fix = "Replace the file. The node loads it without a restart.";
        Code::CertificateExpires.of_member(member, format!("{}: {problem}.", member.node.name), fix)
    })
}

pub(super) fn log_damaged(member: &Member) -> Option<Problem> {
    let damage = &member.report.log_damage;
    let fix = if member.report.can_repair_log {
        "Don't restart the node: it repairs its log automatically, if the cluster has a leader and the disk has room."
    } else {
        "Take a backup. Then, while all other voters are ready, restart the node with an empty data directory."
    };
    (!damage.is_empty()).then(|| {
        let text =
            format!("{}: its log is damaged, so it wouldn't start again ({damage}).", member.node.name);
        Code::LogDamaged.of_member(member, text, fix)
    })
}

fn log_repaired(member: &Member) -> Option<Problem> {
    let repairs = member.report.log_repairs;
    let files = if repairs == 1 { "a damaged file".to_owned() } else { format!("{repairs} damaged files") };
    (repairs > 0).then(|| {
        let text = format!("{}: it has repaired {files} of its log, and nothing was lost.", member.node.name);
        Code::LogRepaired.of_member(member, text, "Check its disk, which may be failing.")
    })
}

fn log_restarted(member: &Member) -> Option<Problem> {
    (member.node.log_restarts > 0).then(|| {
        let text = format!("{}: its replicated log panicked and was restarted.", member.node.name);
        Code::LogRestarted.of_member(member, text, "Report the panic that the node has logged.")
    })
}

fn open_files(member: &Member) -> Option<Problem> {
    let max = member.report.open_files_max;
    (max < OPEN_FILES_MIN).then(|| {
        let text =
            format!("{}: it can open at most {max} files, and each client needs one.", member.node.name);
        Code::OpenFiles.of_member(member, text, "Set LimitNOFILE=65536 or ulimit -n 65536, and restart it.")
    })
}
