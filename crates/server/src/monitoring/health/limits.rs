//! Warns before a limit is reached, and says how to make room. Anybody may read the status, so no text names a lock or a principal.

use palisade_core::reply::LimitName;
use palisade_core::table::{Fullness, LockTable};
use palisade_proto::v1::Problem;

use super::{Code, Survey};

/// A limit is near from this share on.
const NEAR_PERCENT: u128 = 80;

const DELETE_CHECKPOINTS: &str = "Each job has one. Find old jobs with palisade jobs, and other checkpoints in a backup. \
    Delete each with palisade lock NAME --checkpoint -c ': > \"$PALISADE_CHECKPOINT_FILE\"'";
const FIND_PRINCIPAL: &str = "Find it with palisade access, and stop its leaking clients";

fn percent(used: u64, max: u64) -> u128 {
    u128::from(used) * 100 / u128::from(max.max(1))
}

/// Returns one problem for each limit of the table that is near. It reads all locks and sessions.
pub(crate) fn table_problems(table: &LockTable) -> Vec<Problem> {
    let mut near: Vec<_> =
        table.fullness().filter(|row| percent(row.used, row.max) >= NEAR_PERCENT).collect();
    near.sort_by_key(|row| {
        (row.is_of_principal, row.limit as u8, std::cmp::Reverse(percent(row.used, row.max)))
    });
    near.dedup_by_key(|row| (row.is_of_principal, row.limit));
    near.into_iter().filter_map(problem).collect()
}

fn problem(Fullness { limit, is_of_principal, used, max }: Fullness) -> Option<Problem> {
    let (what, remedy, setting) = describe(limit)?;
    let (who, is_shared) = match limit {
        _ if is_of_principal => ("A principal", false),
        LimitName::AcquisitionsPerSession | LimitName::OutcomesPerSession => ("A session", false),
        LimitName::WaitersPerLock => ("A lock", false),
        _ => ("The cluster", true),
    };
    let code = if used >= max && is_shared { Code::LimitReached } else { Code::LimitNear };
    let result = if used >= max { "so more are refused" } else { "and more will be refused" };
    let raise = match setting.starts_with("--") {
        true => format!("palisade access limit NAME {setting} NUMBER"),
        false => format!("palisade admin settings {setting}=NUMBER"),
    };
    Some(code.of_cluster(
        format!("{who} has {used} {what}. Its limit is {max}, {result}."),
        format!("{remedy}. Or raise the limit: {raise}"),
    ))
}

/// Returns what a limit counts, how to make room, and its setting.
fn describe(limit: LimitName) -> Option<(&'static str, &'static str, &'static str)> {
    const FIND_CLIENT: &str = "Find the client that leaks them with palisade sessions, and stop it";
    Some(match limit {
        LimitName::Sessions => ("sessions", FIND_CLIENT, "sessions_max"),
        LimitName::Locks => ("locks in use", FIND_CLIENT, "locks_max"),
        LimitName::AcquisitionsPerSession => ("acquisitions", FIND_CLIENT, "acquisitions_per_session_max"),
        LimitName::WaitersPerLock => {
            ("waiters", "Find it with palisade top, and check its holder", "waiters_per_lock_max")
        }
        LimitName::OutcomesPerSession => {
            ("remembered results", "Its client must raise first_incomplete", "outcomes_per_session_max")
        }
        LimitName::Principals => {
            ("principals", "Remove unused ones with palisade access remove", "principals_max")
        }
        LimitName::DelayRules => {
            ("lock-delay rules", "Remove unused ones with palisade admin delay-rule", "delay_rules_max")
        }
        LimitName::SlotMemories => ("checkpoints", DELETE_CHECKPOINTS, "slot_memories_max"),
        LimitName::CheckpointBytes | LimitName::PrincipalCheckpointBytes => {
            ("bytes of checkpoints", DELETE_CHECKPOINTS, "checkpoint_bytes_max")
        }
        LimitName::PrincipalSessions => ("sessions", FIND_PRINCIPAL, "--sessions"),
        LimitName::PrincipalLocks => ("locks", FIND_PRINCIPAL, "--locks"),
        LimitName::PrincipalBytes => ("bytes", FIND_PRINCIPAL, "--bytes"),
        // Only a command of an admin can reach these.
        LimitName::Rights | LimitName::Removals => return None,
    })
}

impl Survey {
    pub(super) fn node_limit_problems(&self) -> impl Iterator<Item = Problem> {
        self.reachable().flat_map(|member| {
            let near = member.report.limits.iter().filter(|limit| percent(limit.used, limit.max) >= NEAR_PERCENT);
            near.map(|limit| {
                let text = format!("{}: clients use {} of the {} {} that they may have.", member.node.name, limit.used, limit.max, limit.name);
                let fix = format!(
                    "Stop clients that leak them, or restart it with a higher --{}-max. One principal gets less than half of that.",
                    limit.name
                );
                Code::LimitNear.of_member(member, text, fix)
            })
        })
    }
}
