//! Tests of the command `Bootstrap`, which creates the cluster.

use crate::command::{Bootstrap, ClusterVersion, Command};
use crate::ids::{ClusterId, ClusterName, Incarnation};
use crate::limits::Limits;
use crate::reply::Reply;
use crate::table::tests::test_table::TestTable;
use crate::token::TokenBase;

#[test]
fn second_bootstrap_has_no_effect() {
    let mut test = TestTable::new();
    let before = test.table.header().clone();
    let second = Bootstrap {
        cluster: ClusterId([9; 16]),
        name: ClusterName::new("other").unwrap(),
        incarnation: Incarnation([9; 16]),
        limits: Limits { sessions_max: 1, ..Limits::default() },
        token_base: TokenBase::new(77).unwrap(),
        version: ClusterVersion(9),
        members: Vec::new(),
    };
    assert_eq!(test.apply(Command::Bootstrap(second)), Reply::Done);
    assert!(test.events.is_empty());
    let after = test.table.header();
    assert_eq!((&after.identity, &after.limits), (&before.identity, &before.limits));
    assert_eq!((after.token_base, after.version), (before.token_base, before.version));
}
