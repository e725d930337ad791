//! Tests the leader election that the client library offers to applications. Candidates are killed or resign, the Raft leader
//! is killed, and an observer keeps switching to another node.
//!
//! There must be at most one elected leader at a time, and the observer must return each of them once and in order. In this
//! file, "leader" and "term" refer to the elected candidate, and "the cluster's leader" is the Raft leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use palisade_client::{Client, ClientConfig, Context, Leader, Leadership};
use palisade_testkit::live::{Live, eventually, name};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

const CANDIDATES: usize = 5;
/// Duration of the test in seconds. The environment variable `PALISADE_ELECTION_SECONDS` overrides it.
const SECONDS: u64 = 15;
/// The shortest possible lease, so that a killed candidate is replaced soon.
const TTL: Duration = Duration::from_secs(2);
/// The observer switches to another node this often, and also after each result that it returns.
const MOVE_INTERVAL: Duration = Duration::from_millis(700);
/// How long a candidate is the leader before it is killed.
const LEAD_FOR: Duration = Duration::from_millis(300);
/// The number of leaders that resign one after the other, each as soon as it is elected. The observer changes its node at the
/// same time.
const RESIGNATIONS: usize = 10;

/// The time during which a candidate was the elected leader, as the candidate itself measured it.
#[derive(Clone, Debug)]
struct LeaderTerm {
    token: u64,
    value: String,
    start: Instant,
    /// `None` while the candidate is the leader.
    end: Option<TermEnd>,
}

/// When a term ended.
#[derive(Clone, Copy, Debug)]
enum TermEnd {
    /// The candidate was killed or resigned at this time.
    At(Instant),
    /// The lease of the candidate had ended at an unknown time.
    Unknown,
}

type Terms = Arc<Mutex<Vec<LeaderTerm>>>;

fn client(context: &Context) -> Client {
    let mut config = ClientConfig::from_context(context.clone());
    config.ttl = TTL;
    Client::new(config).unwrap()
}

/// A candidate with its own runtime. Dropping it has the effect of killing a process.
struct Candidate {
    runtime: Option<Runtime>,
}

impl Candidate {
    /// Starts a candidate. The test makes it resign by sending the token of its current term on `resigns`.
    fn start(context: Context, value: String, terms: Terms, mut resigns: watch::Receiver<u64>) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.spawn(async move {
            let client = client(&context);
            loop {
                // This can fail while the cluster has no leader.
                let Ok(session) = client.open_session().await else { continue };
                let election = client.election(name("elected"));
                // Without a lock-delay, the next candidate is elected sooner.
                let campaign = || election.candidate(&session, &value).lock_delay(Duration::ZERO).acquire();
                while let Ok(leadership) = campaign().await.map(Leadership::from) {
                    let start = Instant::now();
                    let token = leadership.token().get();
                    let term = LeaderTerm { token, value: value.clone(), start, end: None };
                    terms.lock().unwrap().push(term);
                    resigns.mark_unchanged();
                    let must_resign = tokio::select! {
                        _ = resigns.wait_for(|requested| *requested == token) => true,
                        _ = leadership.suspended() => false,
                    };
                    let now = Instant::now();
                    end_term(&terms, token, if must_resign { TermEnd::At(now) } else { TermEnd::Unknown });
                    if must_resign {
                        let _ = leadership.resign().await;
                    }
                }
            }
        });
        Self { runtime: Some(runtime) }
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn end_term(terms: &Terms, token: u64, end: TermEnd) {
    let mut terms = terms.lock().unwrap();
    if let Some(term) = terms.iter_mut().find(|term| term.token == token) {
        // Keep the end that was recorded first. A candidate can lose its lease before the test kills it, and the next leader
        // may then start before the kill. With the time of the kill as the end, the two terms would seem to overlap.
        term.end.get_or_insert(end);
    }
}

/// Waits for a leader with a higher token than `after`.
async fn next_term(terms: &Terms, after: u64) -> LeaderTerm {
    eventually("a candidate is elected", async || {
        let terms = terms.lock().unwrap();
        terms.last().filter(|term| term.token > after && term.end.is_none()).cloned()
    })
    .await
}

type Observed = Arc<Mutex<Vec<Option<Leader>>>>;

/// Collects everything that an observer returns.
async fn observe(client: Client, observed: Observed) {
    let mut observer = client.election(name("elected")).observe();
    let mut moves = tokio::time::interval(MOVE_INTERVAL);
    moves.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // After an error, the observer continues.
            leader = observer.next() => {
                observed.lock().unwrap().extend(leader.ok());
                observer.move_on();
            }
            _ = moves.tick() => observer.move_on(),
        }
    }
}

/// Checks that the terms never overlap, and that the observer has returned each leader once and in order.
fn check(observed: &[Option<Leader>], mut terms: Vec<LeaderTerm>) {
    let leaders: Vec<&Leader> = observed.iter().flatten().collect();
    assert!(leaders.windows(2).all(|pair| pair[0].token < pair[1].token), "the order is wrong: {leaders:#?}");
    let leaders: BTreeMap<u64, &str> =
        leaders.iter().map(|leader| (leader.token.get(), leader.value.as_str())).collect();
    terms.sort_by_key(|term| term.token);
    // The observer must return even a leader that was elected for a short time.
    for term in &terms {
        let value = leaders.get(&term.token);
        assert_eq!(value, Some(&term.value.as_str()), "the observer missed {term:?}");
    }
    for pair in terms.windows(2) {
        assert!(pair[0].token < pair[1].token, "two leaders had the same token: {pair:?}");
        if let Some(TermEnd::At(end)) = pair[0].end {
            assert!(end <= pair[1].start, "there were two leaders at the same time: {pair:?}");
        }
    }
    println!("{} candidates were elected, and the observer returned {}", terms.len(), leaders.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_has_one_leader_at_a_time_for_all_observers() {
    let seconds = std::env::var("PALISADE_ELECTION_SECONDS").ok().and_then(|text| text.parse().ok());
    let until = Instant::now() + Duration::from_secs(seconds.unwrap_or(SECONDS));
    let mut live = Live::start(3).await;
    let context = live.root_context();
    let terms = Terms::default();
    let (resign, resigns) = watch::channel(0);
    // `life` makes the value of a restarted candidate differ from its earlier ones.
    let start = |candidate: usize, life: usize| {
        let value = format!("candidate {candidate}, life {life}");
        Candidate::start(context.clone(), value, terms.clone(), resigns.clone())
    };
    let observed = Observed::default();
    let observing = tokio::spawn(observe(client(&context), observed.clone()));
    let reader = client(&context);
    let mut candidates: Vec<Candidate> = (0..CANDIDATES).map(|candidate| start(candidate, 0)).collect();

    let (mut last, mut killed_cluster_leader) = (0, false);
    for round in 1.. {
        // The first six rounds run even on a slow machine. They include resignations and the kill of the cluster's leader.
        if Instant::now() >= until && round > 6 {
            break;
        }
        let term = next_term(&terms, last).await;
        last = term.token;
        let leader = reader.election(name("elected")).leader().await.unwrap();
        assert!(leader.is_none_or(|leader| leader.token.get() >= last), "a read returned an earlier leader");
        if round % 3 == 0 {
            // Several leaders resign one after the other.
            for _ in 1..RESIGNATIONS {
                resign.send_replace(last);
                last = next_term(&terms, last).await.token;
            }
            resign.send_replace(last);
        } else {
            // The leader is killed and restarted.
            tokio::time::sleep_until((term.start + LEAD_FOR).into()).await;
            let is_leader = |candidate: &usize| term.value.starts_with(&format!("candidate {candidate},"));
            let candidate = (0..CANDIDATES).find(is_leader).unwrap();
            drop(candidates.remove(candidate));
            end_term(&terms, last, TermEnd::At(Instant::now()));
            candidates.insert(candidate, start(candidate, round));
        }
        if round == 3 {
            let (leader, cluster_term) = live.leader_and_term().await;
            live.cluster.kill(leader);
            live.leader_after(cluster_term).await;
            live.cluster.start_node(leader).unwrap();
            live.node_ready(leader).await;
            killed_cluster_leader = true;
        }
    }
    assert!(killed_cluster_leader);
    let last = next_term(&terms, last).await.token;
    eventually("the observer returns the last leader", async || {
        let observed = observed.lock().unwrap();
        observed.iter().flatten().any(|leader| leader.token.get() >= last).then_some(())
    })
    .await;
    observing.abort();
    drop(candidates);
    let terms = terms.lock().unwrap().iter().filter(|term| term.token <= last).cloned().collect();
    check(&observed.lock().unwrap(), terms);
}
