//! Tests elections, failures, restarts and errors through the API that the server uses.

use palisade_proto::raft::v1::IdentifyRequest;
use palisade_proto::raft::v1::peer_client::PeerClient;

use super::*;

#[tokio::test]
async fn committed_commands_survive_the_loss_of_the_leader() {
    let mut nodes = start_three_nodes(config).await;
    let first = session(&propose(&nodes, open_session(1)).await);
    let old = leader(&nodes).await;
    nodes[old].kill();

    let second = session(&propose(&nodes, open_session(2)).await);
    assert!(second > first, "session IDs come from the log");
    let again = session(&propose(&nodes, open_session(1)).await);
    assert_eq!(again, first, "a repeated open returns the same session");

    nodes[old].run(config).await;
    let replica = nodes[old].replica().clone();
    until("the old leader has caught up", || replica.read(|table| table.session_count() == 2)).await;
    // The old leader may not have applied the repeated open yet.
    let agree = || nodes.iter().all(|node| node.replica().view() == replica.view());
    until("all nodes have the same table", agree).await;
    assert_eq!(nodes[old].replica().credentials().identity().cluster_id, Some(ClusterId([7; 16])));
}

#[tokio::test]
async fn heartbeats_keep_the_leader_and_share_a_call() {
    let nodes = start_three_nodes(config).await;
    propose(&nodes, open_session(1)).await;
    until("all nodes follow", || {
        nodes.iter().all(|node| node.replica().leadership().borrow().leader.is_some())
    })
    .await;
    let before = *nodes[0].replica().leadership().borrow();
    let calls = |nodes: &[Node]| nodes.iter().map(|node| node.calls.load(Ordering::Relaxed)).sum::<usize>();
    let calls_before = calls(&nodes);
    // Without heartbeats, an election would begin within 1,200 ms (twice `election_max`). Wait three times as long.
    tokio::time::sleep(Duration::from_millis(3 * 1_200)).await;
    // The leader has sent about 140 heartbeats: one every 50 ms to each of 2 followers. They share one gRPC stream per
    // follower. The limit leaves room for the first calls of the term.
    let new_calls = calls(&nodes) - calls_before;
    assert!(new_calls < 35, "heartbeats must share a call, but there were {new_calls} new calls");
    for node in &nodes {
        let now = *node.replica().leadership().borrow();
        assert_eq!((now.term, now.leader), (before.term, before.leader));
    }
}

#[tokio::test]
async fn a_follower_far_behind_gets_a_snapshot() {
    let frequent_snapshots = |id| ReplicaConfig { snapshot_every: 50, keep_log: 10, ..config(id) };
    let mut nodes = start_three_nodes(frequent_snapshots).await;
    let leader_at = leader(&nodes).await;
    let behind = (leader_at + 1) % 3;
    nodes[behind].kill();
    let recovered = |node: &Node| node.memory.load().expect("the log is readable");
    let last = recovered(&nodes[behind]).log.map_or(0, |(_, last)| last);
    // Add entries until both running nodes have purged the entries that the stopped follower needs next. Otherwise one
    // of them could send it these entries instead of a snapshot.
    let has_purged = |node: &Node| recovered(node).purged.is_some_and(|point| point.index > last);
    let mut opened = 0;
    while opened < 200 || !nodes.iter().filter(|node| node.running.is_some()).all(has_purged) {
        assert!(opened < 5_000, "the logs were not purged after 5,000 entries");
        propose(&nodes, open_session(opened)).await;
        opened += 1;
    }

    let before = *nodes[behind].recorder.installed.lock();
    nodes[behind].run(frequent_snapshots).await;
    let replica = nodes[behind].replica().clone();
    until("the follower has caught up", || replica.read(|table| table.session_count() as u64 == opened))
        .await;
    assert!(*nodes[behind].recorder.installed.lock() > before, "the follower caught up without a snapshot");

    nodes[behind].kill();
    nodes[behind].run(frequent_snapshots).await;
    let restarted = nodes[behind].replica().read(LockTable::session_count);
    assert!(restarted > 0, "the restarted follower did not read its snapshot");
}

#[tokio::test]
async fn a_leader_without_quorum_is_not_confirmed() {
    let mut nodes = start_three_nodes(config).await;
    let leader_at = leader(&nodes).await;
    let index = nodes[leader_at].replica().confirm_leadership(TIMEOUT).await.expect("the node leads");
    assert!(nodes[leader_at].replica().read(|table| table.header().applied) >= index);
    let follower = (leader_at + 1) % 3;
    let refused = nodes[follower].replica().confirm_leadership(TIMEOUT).await;
    assert_eq!(refused, Err(ConfirmError::NotLeader { leader: Some(nodes[leader_at].id) }));

    for at in [(leader_at + 1) % 3, (leader_at + 2) % 3] {
        nodes[at].kill();
    }
    let replica = nodes[leader_at].replica();
    let without_quorum = replica.confirm_leadership(Duration::from_millis(500)).await;
    assert!(
        matches!(without_quorum, Err(ConfirmError::NoQuorum | ConfirmError::NotLeader { .. })),
        "{without_quorum:?}"
    );
    until("the last contact with a quorum is old", || {
        replica.quorum_age().is_none_or(|age| age > Duration::from_secs(1))
    })
    .await;
    let refused = replica.propose(open_session(1)).await;
    assert!(
        matches!(refused, Err(ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown)),
        "{refused:?}"
    );
}

#[tokio::test]
async fn leadership_can_be_transferred() {
    let nodes = start_three_nodes(config).await;
    let old = leader(&nodes).await;
    assert!(nodes[old].replica().transfer_leadership(TIMEOUT).await);
    assert_ne!(leader(&nodes).await, old);
    assert!(
        !nodes[old].replica().transfer_leadership(TIMEOUT).await,
        "a follower transferred the leadership"
    );
}

#[tokio::test]
async fn a_leader_without_a_successor_leads_again() {
    let mut nodes = start_three_nodes(config).await;
    let old = leader(&nodes).await;
    let [dead, behind] = [1, 2].map(|step| (old + step) % 3);
    propose(&nodes, open_session(1)).await;
    let successor = nodes[dead].member().0;
    nodes[dead].kill();
    // The other follower stands for no election, as if its log were too short.
    palisade_raft::testing::never_stand_for_election(nodes[behind].replica());
    let term = nodes[old].replica().status().term;
    assert!(!nodes[old].replica().transfer_leadership_to(vec![successor], Duration::from_millis(50)).await);
    until("the old leader stands for election", || nodes[old].replica().status().term > term).await;
    propose(&nodes, open_session(2)).await;
}

#[tokio::test]
async fn each_sink_is_called_once_in_log_order() {
    let nodes = start_three_nodes(config).await;
    let replica = nodes[leader(&nodes).await].replica();
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let proposals = (0..500).map(|secret| {
        let outcomes = outcomes.clone();
        let sink = Sink::new(move |outcome| outcomes.lock().push((secret, outcome)));
        Proposal { command: open_session(secret), caller: None, sink }
    });
    replica.submit(proposals.collect()).await.expect("the replica is running");
    until("all outcomes are known", || outcomes.lock().len() == 500).await;
    let mut last = LogIndex(0);
    for (at, (secret, outcome)) in outcomes.lock().iter().enumerate() {
        let Outcome::Committed(committed) = outcome else { panic!("{outcome:?}") };
        assert_eq!((at as u64, session(&committed.reply)), (*secret, SessionId(committed.index.0)));
        assert_eq!(committed.renewed, Some(SessionId(committed.index.0)));
        assert!(committed.index > last);
        last = committed.index;
    }
    let seen = nodes[leader(&nodes).await].recorder.commands.lock().clone();
    assert!(seen.is_sorted() && seen.contains(&last.0));
}

#[tokio::test]
async fn a_follower_names_the_leader_instead_of_appending() {
    let nodes = start_three_nodes(config).await;
    let leader_at = leader(&nodes).await;
    let follower = nodes[(leader_at + 1) % 3].replica();
    let refused = follower.propose(open_session(1)).await;
    assert_eq!(refused, Err(ProposeError::NotLeader { leader: Some(nodes[leader_at].id) }));
    let (sink, outcome) = Sink::oneshot();
    let command = Command::CloseSession(CloseSession { session: SessionId(1), if_unused: false });
    follower.submit(vec![Proposal { command, caller: None, sink }]).await.expect("the replica is running");
    assert_eq!(outcome.await, Ok(Outcome::NotAppended { leader: Some(nodes[leader_at].id) }));
}

#[tokio::test]
async fn a_stopped_node_reports_unknown_outcomes() {
    let nodes = start_three_nodes(config).await;
    let replica = nodes[leader(&nodes).await].replica();
    replica.shutdown().await;
    let (sink, outcome) = Sink::oneshot();
    assert!(replica.submit(vec![Proposal { command: open_session(1), caller: None, sink }]).await.is_err());
    assert_eq!(outcome.await, Ok(Outcome::Unknown));
}

#[tokio::test]
async fn a_failed_disk_stops_the_node() {
    let nodes = start_three_nodes(config).await;
    let leader_at = leader(&nodes).await;
    nodes[leader_at].memory.fail("no space left on device");
    let replica = nodes[leader_at].replica();
    let outcome = replica.propose(open_session(1)).await;
    assert!(matches!(
        outcome,
        Err(ProposeError::OutcomeUnknown | ProposeError::NotLeader { .. } | ProposeError::Stopped(_))
    ));
    let mut failed = replica.failed();
    let why = tokio::time::timeout(TIMEOUT, failed.wait_for(Option::is_some))
        .await
        .expect("the failure is reported");
    let why = why.expect("the replica exists").clone();
    assert!(matches!(&why, Some(ReplicaFailure::Storage(text)) if text.contains("no space left")), "{why:?}");
}

#[tokio::test]
async fn a_node_stops_at_an_unsupported_cluster_version() {
    let nodes = [Node::start(1, config).await];
    let replica = nodes[0].replica();
    replica.bootstrap([nodes[0].member()].into()).await.expect("the node is new");
    assert_eq!(propose(&nodes, bootstrap()).await, Reply::Done);
    session(&propose(&nodes, open_session(1)).await);
    let before = replica.view();

    let version = ClusterVersion(ClusterVersion::CURRENT.0 + 1);
    let raised = replica.propose(Command::SetVersion(SetVersion { version })).await;
    assert!(raised.is_err(), "{raised:?}");
    let mut failed = replica.failed();
    let why = tokio::time::timeout(TIMEOUT, failed.wait_for(Option::is_some)).await.expect("the node stops");
    let why = why.expect("the replica exists").clone();
    assert_eq!(why, Some(ReplicaFailure::TooOld(palisade_raft::TooOld { cluster: version })));

    // The node has not applied the entry. But the entry stays in the log, so that a newer release can apply it after an
    // upgrade.
    assert_eq!(replica.view(), before);
    let (_, last) = nodes[0].memory.load().expect("the log is readable").log.expect("the log has entries");
    assert!(last > before.header().applied.0);
}

#[tokio::test]
async fn a_node_identifies_itself() {
    let node = Node::start(1, config).await;
    let introduction = Introduction {
        members: vec!["n1=127.0.0.1:1".into()],
        client_address: "127.0.0.1:2".into(),
        ..Introduction::default()
    };
    node.replica().set_introduction(introduction);
    let identity = node.replica().identify(None, &node.address, TIMEOUT).await.expect("the node responds");
    assert!(identity.pristine);
    assert_eq!((identity.node_id, identity.node_name.as_str()), (1, "n1"));
    assert_eq!(
        (identity.members, identity.client_address.as_str()),
        (vec!["n1=127.0.0.1:1".to_owned()], "127.0.0.1:2")
    );
    node.replica().bootstrap([node.member()].into()).await.expect("the node is new");
    assert!(node.replica().bootstrap([node.member()].into()).await.is_err());
    let identity = node.replica().identify(None, &node.address, TIMEOUT).await.expect("the node responds");
    assert!(!identity.pristine);
    let channel = palisade_host::channel(Arc::new(TcpNet), &node.address, TIMEOUT).expect("a valid address");
    let request = IdentifyRequest { cluster_name: "other".to_owned(), node_id: 2, ..Default::default() };
    let refused = PeerClient::new(channel).identify(request).await.expect_err("the cluster differs");
    assert!(refused.to_string().contains("it belongs to cluster replicas, not other"), "{refused}");
    let unused: SocketAddr = ([127, 0, 0, 1], 1).into();
    assert!(node.replica().identify(None, &unused.to_string(), TIMEOUT).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_recovers_its_table_from_disk() {
    let dir = TempDir::new().expect("a temporary directory");
    let frequent_snapshots = ReplicaConfig { snapshot_every: 100, keep_log: 20, ..config(NodeId(1)) };
    let start = async || {
        let engine = EngineKind::default().open(&dir.path().join("log")).expect("the storage opens");
        if engine.identity().is_none() {
            save_identity(&engine, identity(NodeId(1))).await.expect("the identity is saved");
        }
        let snapshots: Arc<dyn SnapshotStore> =
            Arc::new(FileSnapshots::open(&dir.path().join("snapshots")).expect("the storage opens"));
        Replica::start(
            frequent_snapshots.clone(),
            Host::system(),
            engine,
            snapshots,
            Box::new(Recorder::default()),
        )
        .await
    };
    let replica = start().await.expect("the replica starts");
    replica.bootstrap([(NodeId(1), PeerNode::default())].into()).await.expect("the node is new");
    let mut leadership = replica.leadership();
    leadership.wait_for(|leadership| leadership.leads).await.expect("the replica is running");
    replica.propose(bootstrap()).await.expect("the node leads");
    for secret in 0..250 {
        replica.propose(open_session(secret)).await.expect("the node leads");
    }
    until("a snapshot exists", || replica.status().snapshot >= RaftIndex(100)).await;
    let (table, status, flush) = (replica.view(), replica.status(), replica.flush_times());
    assert!(flush.count > 250 && flush.p50_micros > 0);
    replica.shutdown().await;
    drop(replica);

    let replica = start().await.expect("the replica starts");
    assert!(!replica.is_pristine());
    let mut leadership = replica.leadership();
    leadership.wait_for(|leadership| leadership.leads).await.expect("the replica is running");
    replica.confirm_leadership(TIMEOUT).await.expect("the node leads");
    assert_eq!(replica.view(), table);
    assert!(replica.status().term > status.term);
    assert_eq!(replica.credentials().identity().cluster_id, Some(ClusterId([7; 16])));
    replica.shutdown().await;
}

#[tokio::test]
async fn storage_of_another_node_is_rejected() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new(Duration::ZERO));
    let start = async |engine: Arc<dyn Engine>| {
        let snapshots = Arc::new(MemorySnapshots::default());
        Replica::start(config(NodeId(1)), Host::system(), engine, snapshots, Box::new(Recorder::default()))
            .await
    };
    assert!(matches!(start(engine.clone()).await, Err(StartError::NoIdentity)));
    save_identity(&engine, identity(NodeId(2))).await.expect("the identity is saved");
    assert!(matches!(start(engine).await, Err(StartError::OtherIdentity { .. })));
}

#[tokio::test]
async fn a_follower_catches_up_after_a_very_slow_flush() {
    let nodes = start_three_nodes(config).await;
    let follower = &nodes[(leader(&nodes).await + 1) % 3];
    // The leader abandons its stream of entries if the follower doesn't respond within 5 times `election_max`. This
    // flush takes longer, while the connection stays open. The leader must then start a new stream.
    let flush = config(follower.id).election_max * 7;
    follower.memory.set_delay(flush);
    propose(&nodes, open_session(1)).await;
    tokio::time::sleep(flush).await;
    follower.memory.set_delay(Duration::from_micros(500));

    propose(&nodes, open_session(2)).await;
    let applied = nodes[leader(&nodes).await].replica().status().applied;
    until("the follower has caught up", || follower.replica().status().applied >= applied).await;
}
