//! Builds a sample `RecordReports` command for the format tests. This command stores which writes the resources have accepted
//! and rejected. The test here checks that the largest such command fits into a log entry.

use palisade_core::command::{Command, RecordReports};
use palisade_core::ids::{ClientName, LockName, LogIndex, ResourceName, Slot, WallTime};
use palisade_core::limits::{LABEL_BYTES_MAX, NAME_BYTES_MAX, TOKEN_MAX};
use palisade_core::rejections::{Refused, RejectedBy, StaleHolder, Writer, Writes};
use palisade_core::reports::Reports;
use palisade_core::token::Token;
use palisade_raft::codec::log::{COMMAND_BYTES_MAX, encode_command};

use super::samples::{envelope, id};

pub(super) fn command() -> Command {
    record(["orders/7".to_owned()], "db")
}

/// Returns a command that records rejected and accepted writes for as many of `locks` as fit into one command. `name` is the
/// name of both the client and the resource. The numbers are large, because large numbers need the most bytes.
fn record(locks: impl IntoIterator<Item = String>, name: &str) -> Command {
    let large = |below_max| TOKEN_MAX - below_max;
    let [presented, token] = [2, 1].map(|below_max| Token::new(large(below_max)).unwrap());
    let mut reports = Reports::default();
    for lock in locks {
        let (lock, slot, client) =
            (LockName::new(&lock).unwrap(), Slot(u32::MAX), ClientName::new(name).ok());
        let (resource, acquisition) = (ResourceName::new(name).unwrap(), Some(id(large(3), large(4))));
        let holder = StaleHolder { lock: lock.clone(), slot, presented, client: client.clone(), acquisition };
        let refused = Refused { count: large(5), lowest_accepted: token, above: RejectedBy::Floor };
        reports.add_rejected((holder, resource.clone()), refused, WallTime(large(6)));
        let writes = Writes { count: large(7), first_at: WallTime(large(9)), last_at: WallTime(large(8)) };
        reports.add_accepted((Writer { lock, slot, token, client }, resource), writes);
    }
    let changes = reports.changes_since(&Reports::default()).unwrap();
    Command::RecordReports(RecordReports { epoch: LogIndex(2), changes })
}

#[test]
fn a_command_with_reports_always_fits_into_the_log() {
    for (lock_bytes, name_bytes) in [(1, 1), (NAME_BYTES_MAX, LABEL_BYTES_MAX)] {
        let locks = (0..1_000).map(|number| format!("{number:0lock_bytes$}"));
        let bytes = encode_command(&envelope(record(locks, &"n".repeat(name_bytes)))).len();
        assert!(bytes <= COMMAND_BYTES_MAX, "{bytes}");
    }
}
