//! `bench-peers suite`: starts one service and measures the requested workloads.
//!
//! `SuiteArgs::plan` turns the arguments into a list of measurements. Each measurement adds one line of JSON to the results,
//! even if it fails. `report.py` makes tables from these lines.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::{Args, ValueEnum};
use palisade_testkit::measure::{Sample, sample};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::backend::Backend;
use crate::cluster::{Cluster, Service};
use crate::work::{self, Load, Victim};
use crate::{ProgramArgs, bare_log, etcd, palisade, redis, zookeeper};

/// TTL of all sessions and leases.
const TTL: Duration = Duration::from_secs(10);
/// Threads of the load generator.
const THREADS: usize = 2;
/// Number of sessions that wait for the same lock in W2.
const HANDOFF_SESSIONS: usize = 32;
/// Number of tasks that run while the leader fails in W4. This only labels the results, and must equal the number that
/// `work::failover` computes.
const FAILOVER_TASKS: usize = 24;
/// Numbers of clients in W6.
const CROWDS: [usize; 2] = [100, 1_000];
/// Maximum duration of the measurement of checks.
const CHECK_MAX: Duration = Duration::from_secs(2);
/// Tasks during the warm-up.
const WARMUP_TASKS: usize = 256;
/// Warm-up of ZooKeeper in seconds. It is long because the JVM is two to three times slower until it has compiled the code.
const WARMUP_ZOOKEEPER: f64 = 25.0;
/// Warm-up of the other services in seconds.
const WARMUP: f64 = 1.0;
/// A measurement that takes longer than this has failed.
const MEASUREMENT_MAX: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BackendName {
    /// The Rust client, which connects to the leader
    Palisade,
    /// The Rust client, which stays connected to its node
    PalisadeStay,
    /// A unary gRPC call for each request
    PalisadeUnary,
    /// etcd with its v3lock API
    EtcdLock,
    /// ZooKeeper with its standard lock recipe
    Zk,
    /// A single Redis with `appendfsync always`
    RedisAlways,
    /// A bare replicated log, which shows how fast a lock service could be
    // The name stays `floor`, because the results of earlier runs use it.
    #[value(name = "floor")]
    BareLog,
}

impl BackendName {
    fn service(self) -> Service {
        match self {
            Self::Palisade | Self::PalisadeStay | Self::PalisadeUnary => Service::Palisade,
            Self::EtcdLock => Service::Etcd,
            Self::Zk => Service::ZooKeeper,
            Self::RedisAlways => Service::Redis,
            Self::BareLog => Service::BareLog,
        }
    }

    fn backend(self, cluster: &Cluster) -> Result<Arc<dyn Backend>> {
        let (endpoints, ttl) = (self.service().endpoints(), TTL);
        let first = endpoints[0].clone();
        let context = || palisade_client::Context::read(cluster.context());
        Ok(match self {
            Self::Palisade | Self::PalisadeStay => {
                Arc::new(palisade::Palisade { context: context()?, ttl, stay: self == Self::PalisadeStay })
            }
            Self::PalisadeUnary => Arc::new(palisade::Unary { context: context()?, ttl }),
            Self::EtcdLock => Arc::new(etcd::Etcd { endpoints, ttl }),
            Self::Zk => Arc::new(zookeeper::ZooKeeper { endpoints, ttl }),
            Self::RedisAlways => Arc::new(redis::Redis { endpoint: first, ttl }),
            Self::BareLog => Arc::new(bare_log::BareLog { endpoint: first }),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Acquire and release a separate lock for each task
    W1,
    /// The same, with all connections to the leader
    W1Leader,
    /// The same, with one connection for each task
    W1Fleet,
    /// The same, with a new lock for every cycle
    W1Unique,
    /// Many sessions wait for the same lock
    W2,
    /// Keepalives of many leases
    W3,
    /// Failover: a leader gets SIGKILL, and a later leader SIGSTOP. With Palisade, a third leader gets SIGTERM
    W4,
    /// Check whether a token is still current
    W5,
    /// Failover with many clients; only for Palisade
    W6,
    /// The follower that commits wait for gets SIGKILL, and later SIGSTOP
    W7,
}

/// The kind of a measurement. A workload can consist of several, for example one for each way to stop the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Cycles(Load),
    Handoffs,
    Keepalives,
    Failover(Victim, Signal),
    Checks,
    Crowd,
    /// Memory of the nodes after all other measurements.
    Memory,
}

/// One line of the results.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Measurement {
    kind: Kind,
    /// The value of `workload` in the results.
    name: &'static str,
    /// The number of tasks. For W2 it is the number of sessions, for W3 that of leases, for W6 that of clients, and for the memory 0.
    tasks: usize,
}

/// Returns one measurement for each number of tasks.
fn per_task_count(kind: Kind, name: &'static str, tasks: &[usize]) -> Vec<Measurement> {
    tasks.iter().map(|&tasks| Measurement { kind, name, tasks }).collect()
}

fn failure(victim: Victim, signal: Signal, name: &'static str) -> Measurement {
    Measurement { kind: Kind::Failover(victim, signal), name, tasks: FAILOVER_TASKS }
}

#[derive(Args)]
pub(crate) struct SuiteArgs {
    #[arg(long)]
    backend: BackendName,
    /// Name in the results [default: the name of the backend]
    #[arg(long)]
    label: Option<String>,
    /// Program that runs W1 with another client library (see the folder `drivers`)
    #[arg(long)]
    driver: Option<PathBuf>,
    #[arg(long, value_delimiter = ',', default_value = "w1,w2,w5,w3,w4")]
    workloads: Vec<Workload>,
    /// Numbers of concurrent tasks for W1, one measurement for each
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024")]
    concs: Vec<usize>,
    /// Numbers of concurrent tasks for W5, one measurement for each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    checks: Vec<usize>,
    /// Number of leases for W3 and W6
    #[arg(long, default_value_t = 10_000)]
    leases: usize,
    /// Number of this round, stored in the results; the report compares only results of the same round
    #[arg(long, default_value_t = 1)]
    round: u64,
    /// Duration of each measurement of W1, W2 and W5 in seconds; W5 takes at most 2 s
    #[arg(long, default_value_t = 3.0)]
    secs: f64,
    /// Duration of the warm-up in seconds [default: 1, and 25 for ZooKeeper]
    #[arg(long)]
    warmup: Option<f64>,
    #[command(flatten)]
    paths: crate::Paths,
    #[command(flatten)]
    programs: ProgramArgs,
}

impl SuiteArgs {
    fn plan(&self) -> Vec<Measurement> {
        let mut plan: Vec<Measurement> =
            self.workloads.iter().flat_map(|&workload| self.measurements(workload)).collect();
        if self.driver.is_none() && plan.iter().any(|measurement| matches!(measurement.kind, Kind::Cycles(_)))
        {
            plan.extend(per_task_count(Kind::Memory, "memory", &[0]));
        }
        plan
    }

    /// Returns the measurements of a workload. Returns none if the service doesn't support it.
    fn measurements(&self, workload: Workload) -> Vec<Measurement> {
        match workload {
            Workload::W1 => per_task_count(Kind::Cycles(Load::Shared), "w1", &self.concs),
            Workload::W1Leader => per_task_count(Kind::Cycles(Load::Leader), "w1-leader", &self.concs),
            Workload::W1Fleet => per_task_count(Kind::Cycles(Load::Fleet), "w1-fleet", &self.concs),
            // ZooKeeper's recipe needs a parent znode for each lock, which `prepare` creates beforehand.
            Workload::W1Unique if self.backend == BackendName::Zk => Vec::new(),
            Workload::W1Unique => per_task_count(Kind::Cycles(Load::UniqueNames), "w1-unique", &self.concs),
            Workload::W2 => per_task_count(Kind::Handoffs, "w2", &[HANDOFF_SESSIONS]),
            Workload::W3 => per_task_count(Kind::Keepalives, "w3", &[self.leases]),
            Workload::W4 if self.backend.service().can_fail_over() => {
                let mut failures = vec![
                    failure(Victim::Leader, Signal::KILL, "w4-kill"),
                    failure(Victim::Leader, Signal::STOP, "w4-stop"),
                ];
                if matches!(self.backend.service(), Service::Palisade) {
                    failures.push(failure(Victim::Leader, Signal::TERM, "w4-end"));
                }
                failures
            }
            Workload::W7 if self.backend.service().can_fail_over() => vec![
                failure(Victim::FastFollower, Signal::KILL, "w7-kill"),
                failure(Victim::FastFollower, Signal::STOP, "w7-stop"),
            ],
            Workload::W6 if self.backend == BackendName::Palisade => {
                per_task_count(Kind::Crowd, "w6", &CROWDS)
            }
            Workload::W4 | Workload::W6 | Workload::W7 => Vec::new(),
            Workload::W5 => per_task_count(Kind::Checks, "w5", &self.checks),
        }
    }

    /// Writes one line to the results: what was measured, or the reason why the measurement failed.
    fn write_result(&self, measurement: Measurement, measured: Result<Value>) -> Result<()> {
        let mut line = measured.unwrap_or_else(|error| json!({ "failed": format!("{error:#}") }));
        let named = self.backend.to_possible_value().map(|value| value.get_name().to_owned());
        line["backend"] = json!(self.label.clone().or(named));
        line["workload"] = json!(measurement.name);
        line["tasks"] = json!(measurement.tasks);
        line["round"] = json!(self.round);
        // To show the progress, also print the most important value.
        let found = ["/failed", "/m/rate", "/flat/rate", "/first_grant_s", "/pss_mb"];
        let found = found.iter().find_map(|path| line.pointer(path)).unwrap_or(&Value::Null);
        eprintln!("{} at {}, round {}: {found}", measurement.name, measurement.tasks, self.round);
        self.paths.write_result(&line)
    }
}

pub(crate) fn run(arguments: &SuiteArgs) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build()?;
    let mut left: VecDeque<Measurement> = arguments.plan().into();
    let ended = runtime.block_on(suite(arguments, &mut left));
    // Don't wait for tasks that hang.
    runtime.shutdown_background();
    // The results contain every requested measurement, even if it didn't run.
    if let Err(error) = &ended {
        for measurement in left {
            arguments.write_result(measurement, Err(anyhow!("{error:#}")))?;
        }
    }
    ended
}

/// Starts the service and runs the measurements in `left`. Removes each measurement when its result is written.
async fn suite(arguments: &SuiteArgs, left: &mut VecDeque<Measurement>) -> Result<()> {
    let service = arguments.backend.service();
    let cluster = Cluster::start(service, &arguments.paths.data, arguments.programs.programs()).await?;
    let run_id = format!("{:x}", rand::random::<u32>());
    let mut suite = Suite { arguments, backend: arguments.backend.backend(&cluster)?, cluster, run_id };
    let measured = suite.measure(left).await;
    suite.cluster.stop();
    measured
}

struct Suite<'a> {
    arguments: &'a SuiteArgs,
    backend: Arc<dyn Backend>,
    cluster: Cluster,
    /// Part of all lock names. It is random, so that no run uses the locks of another one.
    run_id: String,
}

impl Suite<'_> {
    async fn measure(&mut self, left: &mut VecDeque<Measurement>) -> Result<()> {
        self.warm_up().await.context("the warm-up failed")?;
        while let Some(&measurement) = left.front() {
            let measured = timeout(MEASUREMENT_MAX, self.run_measurement(measurement)).await;
            let measured = measured.with_context(|| format!("{} hung", measurement.name))?;
            self.arguments.write_result(measurement, measured)?;
            left.pop_front();
        }
        Ok(())
    }

    async fn warm_up(&self) -> Result<()> {
        let default = if self.arguments.backend == BackendName::Zk { WARMUP_ZOOKEEPER } else { WARMUP };
        let warmup = Duration::from_secs_f64(self.arguments.warmup.unwrap_or(default));
        if !warmup.is_zero() {
            let tag = format!("{}-warm", self.run_id);
            work::grant(&self.backend, &self.cluster, WARMUP_TASKS, warmup, Load::Shared, &tag).await?;
        }
        Ok(())
    }

    async fn run_measurement(&mut self, Measurement { kind, name, tasks }: Measurement) -> Result<Value> {
        let duration = Duration::from_secs_f64(self.arguments.secs);
        let tag = format!("{}-{name}-{tasks}", self.run_id);
        let backend = &self.backend;
        match kind {
            Kind::Cycles(load) => match &self.arguments.driver {
                Some(driver) => {
                    work::drive(driver, backend.as_ref(), &self.cluster, tasks, duration, load).await
                }
                None => work::grant(backend, &self.cluster, tasks, duration, load, &tag).await,
            },
            Kind::Handoffs => work::handoff(backend, &self.cluster, tasks, duration, &tag).await,
            Kind::Keepalives => work::keepalive(backend, &self.cluster, tasks, TTL).await,
            Kind::Failover(victim, signal) => {
                work::failover(backend, &mut self.cluster, victim, signal, &tag).await
            }
            Kind::Checks => work::check(backend, &self.cluster, tasks, duration.min(CHECK_MAX), &tag).await,
            Kind::Crowd => {
                let crowd = work::Crowd { clients: tasks, sessions: self.arguments.leases, ttl: TTL };
                crowd.fail_over(backend.as_ref(), &mut self.cluster).await
            }
            Kind::Memory => Ok(memory(&sample(&self.cluster.pids()))),
        }
    }
}

fn memory(nodes: &Sample) -> Value {
    let mb = |kb: u64| kb as f64 / 1_024.0;
    json!({ "pss_mb": mb(nodes.pss_kb), "anon_mb": mb(nodes.anon_kb) })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        suite: SuiteArgs,
    }

    fn parse(words: &[&str]) -> SuiteArgs {
        Arguments::try_parse_from([&["suite"], words].concat()).expect("the arguments are valid").suite
    }

    fn names(words: &[&str]) -> Vec<(&'static str, usize)> {
        parse(words).plan().into_iter().map(|measurement| (measurement.name, measurement.tasks)).collect()
    }

    #[test]
    fn unsupported_workloads_are_left_out() {
        let words = ["--backend", "floor", "--workloads", "w4,w5,w1", "--concs", "1,64", "--checks", "256"];
        assert_eq!(names(&words), [("w5", 256), ("w1", 1), ("w1", 64), ("memory", 0)]);
        let words = ["--backend", "zk", "--workloads", "w4"];
        assert_eq!(names(&words), [("w4-kill", FAILOVER_TASKS), ("w4-stop", FAILOVER_TASKS)]);
    }

    #[test]
    fn results_contain_all_measurements_if_the_service_does_not_start() {
        let folder = std::env::temp_dir().join(format!("bench-peers-{}", std::process::id()));
        let [data, out] = ["data", "out"].map(|name| folder.join(name).display().to_string());
        std::fs::create_dir_all(&folder).expect("the folder can be created");
        let words =
            ["--backend", "palisade", "--palisade", "no/such/program", "--data", &data, "--out", &out];
        let words = [&words[..], &["--workloads", "w1,w4", "--concs", "1,64", "--round", "3"]].concat();
        assert!(run(&parse(&words)).is_err());
        let text = std::fs::read_to_string(&out).expect("the results were written");
        std::fs::remove_dir_all(&folder).expect("the folder can be removed");
        let lines: Vec<Value> =
            text.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect();
        let workloads: Vec<_> = lines.iter().filter_map(|line| line["workload"].as_str()).collect();
        assert_eq!(workloads, ["w1", "w1", "w4-kill", "w4-stop", "w4-end", "memory"]);
        assert!(lines.iter().all(|line| line["failed"].is_string() && line["round"] == 3), "{text}");
    }
}
