//! Tests of the command `Bootstrap`, which creates the cluster.

use crate::command::{Bootstrap, ClusterVersion, Command, OpenSession};
use crate::ids::{ClientName, ClusterId, ClusterName, Incarnation, KeyHash, Principal};
use crate::limits::{Limits, TTL_DEFAULT};
use crate::reply::{Refusal, Reply};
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

#[test]
fn a_closed_cluster_opens_sessions_only_after_its_restore() {
    let bootstrap = Command::BootstrapClosed(Bootstrap {
        cluster: ClusterId([9; 16]),
        name: ClusterName::new("new").unwrap(),
        incarnation: Incarnation([9; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: Vec::new(),
    });
    let (principal, client) = (Principal::root(), ClientName::unnamed());
    let open =
        Command::OpenSession(OpenSession { key: KeyHash([1; 32]), principal, client, ttl: TTL_DEFAULT });
    let mut test = TestTable::not_bootstrapped();
    test.apply(bootstrap.clone());
    assert_eq!(test.apply(open.clone()), Reply::Refused(Refusal::NotBootstrapped));
    test.apply(Command::FinishRestore);
    test.apply(bootstrap);
    assert!(
        matches!(test.apply(open), Reply::SessionOpened { .. }),
        "a late copy must not close the cluster"
    );
}
