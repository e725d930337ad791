//! A stress test: many tasks compete for a few locks over one stream that breaks, loses responses and changes leaders at
//! random. The fake node (`Leader`) uses the real lock table, which recognizes repeated requests (`docs/internals/spec.md`, section 6).
//!
//! The test checks that each lock has one holder at a time, that its tokens increase, and that nothing stays held or queued at
//! the end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use palisade_client::{AcquireError, LockGuard, Session};
use palisade_core::command::{Bootstrap, ClusterVersion, Command, Envelope, LeaderReady, OpenSession};
use palisade_core::command::{CloseSession, Member};
use palisade_core::ids::{
    ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis, NodeId, NodeName, Principal,
    SessionId, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::reply::Reply;
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;
use palisade_host::ManualClock;
use palisade_proto::convert;
use palisade_proto::v1::item::Item;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_proto::v1::{self, ServerFrame};
use tokio::sync::{oneshot, watch};

use crate::fake::{Node, Stream, client, leader};

const LOCKS: usize = 4;
const SESSIONS: usize = 3;
const TASKS_PER_SESSION: usize = 6;
/// The number of acquire requests of each task.
const ROUNDS: usize = 40;
/// On average, one in this many frames has a fault.
const FRAMES_PER_FAULT: u64 = 8;
/// After this many faults, the stream is reliable, so that the test ends in time.
const FAULTS_MAX: u32 = 30;

/// A random number generator that repeats its numbers for the same seed (Knuth's MMIX generator).
struct Random(u64);

impl Random {
    /// Returns a number from 0 to `limit - 1`.
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// A fault, before or after the node has processed a frame.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    StreamBreaksBefore,
    StreamBreaksAfter,
    /// The requests take effect, but the response is `OUTCOME_UNKNOWN`.
    OutcomeUnknown,
    NotLeader,
    LeaderChangesBefore,
    LeaderChangesAfter,
}

/// The leader of a cluster with one node, and the state of its stream.
struct Leader {
    table: LockTable,
    /// The log index of the last applied command.
    index: u64,
    /// Increases with each leader change.
    generation: u64,
    /// The sessions that the client has opened or bound (claimed with their key) on this stream. The node refuses requests of
    /// other sessions. A new stream or a leader change empties the set.
    bound: BTreeSet<u64>,
    random: Random,
    /// The number of faults so far.
    faults: u32,
    /// The number of held slots and waiting requests.
    busy: watch::Sender<u64>,
}

impl Leader {
    fn new(busy: watch::Sender<u64>) -> Self {
        let random = Random(7);
        let bound = BTreeSet::new();
        let mut leader =
            Self { table: LockTable::new(), index: 0, generation: 1, bound, random, faults: 0, busy };
        let name = ClusterName::new("storm").expect("a valid name");
        let member = Member { node: NodeId(1), name: NodeName::new("a").expect("a valid name") };
        leader.apply(Command::Bootstrap(Bootstrap {
            cluster: ClusterId([1; 16]),
            name,
            incarnation: Incarnation([2; 16]),
            limits: Limits::default(),
            token_base: TokenBase::default(),
            version: ClusterVersion::CURRENT,
            members: vec![member],
        }));
        leader.apply(Command::LeaderReady(LeaderReady { term: Term(1), node: NodeId(1), nonce: 1 }));
        leader
    }

    fn apply(&mut self, command: Command) -> palisade_core::reply::Applied {
        self.index += 1;
        let envelope = Envelope { wall: WallTime(self.index), node: NodeId(1), command, caller: None };
        let applied = self.table.apply(LogIndex(self.index), &envelope);
        let counts = self.table.counts();
        self.busy.send_replace(counts.held + counts.waiting);
        applied
    }

    fn next_fault(&mut self) -> Fault {
        if self.faults >= FAULTS_MAX || self.random.below(FRAMES_PER_FAULT) > 0 {
            return Fault::None;
        }
        self.faults += 1;
        match self.random.below(6) {
            0 => Fault::StreamBreaksBefore,
            1 => Fault::StreamBreaksAfter,
            2 => Fault::OutcomeUnknown,
            3 => Fault::NotLeader,
            4 => Fault::LeaderChangesBefore,
            _ => Fault::LeaderChangesAfter,
        }
    }

    /// Serves a stream until it breaks, or until the client closes it. Returns true in the second case.
    async fn serve(&mut self, stream: &mut Stream) -> bool {
        self.bound.clear();
        let leader = Some(leader(self.generation, true, ""));
        stream.send(ServerFrame { window: 64, leader, ..ServerFrame::default() }).await;
        while let Some(frame) = stream.next_frame().await {
            // Like a real node, drop a frame that was sent before the client knew the current leader.
            if frame.generation != self.generation {
                continue;
            }
            let fault = self.next_fault();
            let items = match fault {
                Fault::StreamBreaksBefore => return false,
                Fault::LeaderChangesBefore => Vec::new(),
                Fault::NotLeader => refused(&frame.requests, "NOT_LEADER"),
                Fault::None
                | Fault::StreamBreaksAfter
                | Fault::OutcomeUnknown
                | Fault::LeaderChangesAfter => {
                    let reports_outcome = fault != Fault::OutcomeUnknown;
                    frame
                        .requests
                        .iter()
                        .flat_map(|request| self.apply_request(request, reports_outcome))
                        .collect()
                }
            };
            match fault {
                Fault::StreamBreaksBefore | Fault::StreamBreaksAfter => return false,
                Fault::LeaderChangesBefore | Fault::LeaderChangesAfter => {
                    self.generation += 1;
                    self.bound.clear();
                    stream.send_leader(crate::fake::leader(self.generation, true, "")).await;
                }
                Fault::None | Fault::OutcomeUnknown | Fault::NotLeader => {
                    let renewed = frame.renew.map(|renew| v1::SessionsRenewed {
                        number: renew.number,
                        ..v1::SessionsRenewed::default()
                    });
                    let items = items.into_iter().map(|item| v1::Item { item: Some(item) }).collect();
                    stream.send(ServerFrame { items, renewed, ..ServerFrame::default() }).await;
                }
            }
        }
        true
    }

    /// Applies a request and returns its events and its response. If `reports_outcome` is false, the response is
    /// `OUTCOME_UNKNOWN`.
    fn apply_request(&mut self, request: &v1::Request, reports_outcome: bool) -> Vec<Item> {
        let session = SessionId(request.session);
        let respond = |result, renewed| {
            let response = v1::Response {
                tag: request.tag,
                session: session.0,
                index: 0,
                renewed,
                result: Some(result),
            };
            Item::Response(response)
        };
        let op = request.op.as_ref().expect("the request has an operation");
        if let Op::Bind(_) = op {
            return vec![respond(self.bind(session), false)];
        }
        if !matches!(op, Op::OpenSession(_)) && !self.bound.contains(&session.0) {
            return refused(std::slice::from_ref(request), "UNAUTHENTICATED");
        }
        let applied = self.apply(command(session, op));
        let index = self.index;
        let events = applied.events.iter().filter_map(|event| convert::session::event(event, index));
        let mut items: Vec<Item> =
            events.filter(|event| self.bound.contains(&event.session)).map(Item::Event).collect();
        let result = match &applied.reply {
            Reply::SessionClosed => ResponseBody::CloseSession(v1::CloseSessionResponse {}),
            reply => convert::session::reply(reply).expect("a valid response"),
        };
        if let (ResponseBody::OpenSession(opened), true) = (&result, reports_outcome) {
            self.bound.insert(opened.session);
        }
        items.extend(match reports_outcome {
            true => vec![respond(result, applied.renewed.is_some())],
            false => refused(std::slice::from_ref(request), "OUTCOME_UNKNOWN"),
        });
        items
    }

    fn bind(&mut self, id: SessionId) -> ResponseBody {
        let Some(session) = self.table.session(id) else {
            return ResponseBody::Error(convert::refusal::refusal(&self.table.session_error(id)));
        };
        self.bound.insert(id.0);
        let listed = session.acquisitions.iter_full().map(|(number, _)| {
            let acquisition = palisade_core::ids::AcquisitionId { session: id, number };
            (number, self.table.grant(acquisition))
        });
        ResponseBody::Bind(convert::session::bound(listed))
    }
}

fn command(session: SessionId, op: &Op) -> Command {
    match op {
        Op::OpenSession(open) => {
            let (ttl, client) = convert::session::open_session(open).expect("a valid request");
            // Real nodes store a hash of the key. For this test, half of the random key is enough.
            let key = KeyHash(*open.key.as_bytes().first_chunk().expect("a key of 64 bytes"));
            Command::OpenSession(OpenSession { key, principal: Principal::anonymous(), client, ttl })
        }
        Op::CloseSession(_) => Command::CloseSession(CloseSession { session, if_unused: false }),
        Op::Acquire(acquire) => Command::Acquire(
            convert::lock::acquire(session, acquire, Millis(15_000)).expect("a valid request"),
        ),
        Op::Release(release) => {
            Command::Release(convert::lock::release(session, release).expect("a valid request"))
        }
        Op::Cancel(cancel) => {
            Command::Cancel(convert::lock::cancel(session, cancel).expect("a valid request"))
        }
        other => panic!("this test sends no {other:?}"),
    }
}

fn refused(requests: &[v1::Request], name: &str) -> Vec<Item> {
    let refuse = |request: &v1::Request| {
        let error = ResponseBody::Error(v1::Error { name: name.to_owned(), ..v1::Error::default() });
        let (tag, session) = (request.tag, request.session);
        Item::Response(v1::Response { tag, session, index: 0, renewed: false, result: Some(error) })
    };
    requests.iter().map(refuse).collect()
}

/// The resource that a lock protects. It checks that there is one holder at a time, and that each token is higher than
/// the last.
#[derive(Default)]
struct Resource {
    in_use: AtomicBool,
    last_token: AtomicU64,
    uses: AtomicU64,
}

impl Resource {
    async fn use_under(&self, guard: &LockGuard) {
        assert!(!self.in_use.swap(true, Ordering::SeqCst), "the lock has two holders");
        let token = guard.token().get();
        assert!(
            self.last_token.swap(token, Ordering::SeqCst) < token,
            "the token is not higher than the last one"
        );
        assert_eq!(guard.check(), Ok(()));
        tokio::task::yield_now().await;
        self.uses.fetch_add(1, Ordering::SeqCst);
        self.in_use.store(false, Ordering::SeqCst);
    }
}

async fn yield_turns(turns: u64) {
    for _ in 0..turns {
        tokio::task::yield_now().await;
    }
}

/// Acquires random locks: some requests don't wait, and some are dropped. Some guards are released, and others are
/// dropped.
async fn work(session: Session, resources: Arc<Vec<Resource>>, seed: u64) {
    let mut random = Random(seed);
    for _ in 0..ROUNDS {
        let lock_index = usize::try_from(random.below(LOCKS as u64)).expect("a small number");
        let request = session.lock(LockName::new(&format!("lock-{lock_index}")).expect("a valid name"));
        let (is_try_now, turns) = (random.below(4) == 0, 5 + random.below(200));
        let request = if is_try_now { request.try_now() } else { request };
        // Half of the requests are dropped if they have no result after this task has yielded `turns` times.
        let granted = tokio::select! {
            granted = request.acquire() => granted,
            () = yield_turns(turns), if random.below(2) == 0 => continue,
        };
        let guard = match granted {
            Ok(guard) => guard,
            Err(AcquireError::Held { .. } | AcquireError::HasWaiters { .. }) if is_try_now => continue,
            Err(other) => panic!("{other}"),
        };
        resources[lock_index].use_under(&guard).await;
        match random.below(4) {
            0 => drop(guard),
            _ => assert!(guard.release().await.is_ok()),
        }
    }
}

#[tokio::test]
async fn locks_stay_exclusive_on_an_unreliable_stream() {
    let mut node = Node::start().await;
    let client = client(&[&node], &Arc::new(ManualClock::default()));
    let (finish, mut finished) = oneshot::channel::<()>();
    let (busy, mut idle) = watch::channel(0);
    let serving = tokio::spawn(async move {
        let mut leader = Leader::new(busy);
        loop {
            tokio::select! {
                mut stream = node.accept() => { leader.serve(&mut stream).await; }
                _ = &mut finished => return leader,
            }
        }
    });
    let storm = async {
        let resources: Arc<Vec<Resource>> = Arc::new((0..LOCKS).map(|_| Resource::default()).collect());
        let (mut tasks, mut sessions) = (Vec::new(), Vec::new());
        for _ in 0..SESSIONS {
            let session = client.open_session().await.expect("an open session");
            for _ in 0..TASKS_PER_SESSION {
                let seed = tasks.len() as u64 + 1;
                tasks.push(tokio::spawn(work(session.clone(), resources.clone(), seed)));
            }
            sessions.push(session);
        }
        for task in tasks {
            task.await.expect("the task does not panic");
        }
        // The client must end dropped requests and guards on the cluster while its sessions are still open.
        idle.wait_for(|busy| *busy == 0).await.expect("the leader runs");
        client.close().await;
        let _ = finish.send(());
        resources
    };
    let resources =
        tokio::time::timeout(Duration::from_secs(60), storm).await.expect("all tasks end in time");
    let leader = serving.await.expect("the node does not panic");
    assert!(leader.faults > 10, "there were only {} faults", leader.faults);
    assert!(resources.iter().all(|resource| resource.uses.load(Ordering::SeqCst) > 0));
    assert_eq!(leader.table.check_invariants(), Ok(()));
    assert_eq!(leader.table.session_count(), 0);
}
