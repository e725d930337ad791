//! Tests of the command `SetVersion`, which raises the cluster version.

use crate::command::{ClusterVersion, Command, SetVersion};
use crate::event::{ClusterEvent, Event};
use crate::reply::{Refusal, Reply};
use crate::table::tests::test_table::{TestTable, refusal};

#[test]
fn cluster_version_cannot_be_lowered() {
    let mut test = TestTable::new();
    let mut set = |version| {
        let reply = test.apply(Command::SetVersion(SetVersion { version }));
        (reply, test.events.clone(), test.table.header().version)
    };
    let (present, later) = (ClusterVersion::CURRENT, ClusterVersion(ClusterVersion::CURRENT.0 + 1));
    assert_eq!(set(present), (Reply::Done, vec![], present));
    assert_eq!(
        set(later),
        (Reply::Done, vec![Event::Cluster(ClusterEvent::VersionSet { version: later })], later)
    );
    let (refused, _, after) = set(present);
    assert_eq!(refusal(refused), Refusal::Version { present: later, newest: present });
    assert_eq!(after, later);
}
