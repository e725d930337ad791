//! Tests the example `payout`: a worker that pays two debts, 100 and 50, through a bank that can't check tokens. For
//! each debt, the worker stores a transfer (`order`), calls the bank (`call`), and marks the transfer as sent
//! (`mark`).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use palisade_testkit::live::{Job, Live};
use rustix::process::Signal;

use super::server::{Server, postgres, psql};
use super::{drill, example, run, text};

const LOCK: &str = "payouts";

/// The state of one test: a database schema with the debts, and a folder with the file in which the bank records its transfers.
struct Ledger {
    program: PathBuf,
    server: Arc<Server>,
    schema: String,
    folder: tempfile::TempDir,
    /// The flags for each command of the example.
    flags: Vec<String>,
}

impl Ledger {
    async fn new(live: &Live, schema: &str, flags: &[&str]) -> Self {
        let server = postgres();
        let socket = server.folder.path();
        psql(socket, &format!("CREATE SCHEMA {schema}")).unwrap();
        let database = format!(
            "host={} user=postgres dbname=postgres options='-csearch_path={schema}'",
            socket.display()
        );
        let flags = [&["--database", &database], flags].concat();
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        let folder = tempfile::tempdir().unwrap();
        let ledger = Self { program: example("payout"), server, schema: schema.to_owned(), folder, flags };
        let output = run(&ledger.program, &ledger.arguments(&["setup"], &Self::lock_flags(live))).await;
        assert!(output.status.success(), "{}", text(&output.stderr));
        ledger
    }

    /// Returns the flags of a worker that acquires the lock itself.
    fn lock_flags(live: &Live) -> Vec<String> {
        let context = live.root_context_file().display().to_string();
        ["--lock", LOCK, "--ttl", "2", "--context", &context].map(str::to_owned).to_vec()
    }

    fn bank(&self) -> PathBuf {
        self.folder.path().join("bank.txt")
    }

    fn arguments(&self, first: &[&str], more: &[String]) -> Vec<String> {
        let first = first.iter().map(|&word| word.to_owned());
        first.chain(self.flags.iter().cloned()).chain(more.iter().cloned()).collect()
    }

    /// Returns the arguments for the subcommand `run`, which pays the debts.
    fn run_arguments(&self, more: &[&str]) -> Vec<String> {
        let bank = self.bank();
        self.arguments(&[&["run", "--bank", bank.to_str().unwrap()], more].concat(), &[])
    }

    /// Runs a statement in the ledger's schema. Returns its output, or `None` if it failed.
    fn sql(&self, sql: &str) -> Option<String> {
        let socket: &Path = self.server.folder.path();
        psql(socket, &format!("SET search_path = {}; {sql}", self.schema))
            .map(|output| output.trim_start_matches("SET").trim().to_owned())
    }

    /// Returns the sum of all debts, and the number of transfers that aren't marked as sent.
    fn owed_and_unsent(&self) -> (i64, i64) {
        let number = |sql| self.sql(sql).unwrap().parse().unwrap();
        (number("SELECT sum(amount) FROM owed"), number("SELECT count(*) FROM outbox WHERE NOT sent"))
    }

    /// Returns the sum of all transfers of the bank.
    fn paid(&self) -> i64 {
        let transfers = fs::read_to_string(self.bank()).unwrap();
        transfers.lines().map(|line| line.rsplit(' ').next().unwrap().parse::<i64>().unwrap()).sum()
    }

    /// Runs a worker until it has paid all debts.
    async fn pay_all(&self, live: &Live) {
        let output = run(&self.program, &[self.run_arguments(&[]), Self::lock_flags(live)].concat()).await;
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    /// Pauses a worker before this step, lets a second one pay all debts, and continues the first. Returns the exit code and the
    /// output of the first worker.
    async fn pause_before(&self, live: &Live, step: &str) -> (Option<i32>, String) {
        let first = [self.run_arguments(&["--stop-before", step]), Self::lock_flags(live)].concat();
        let mut first = Job::start(&self.program, &first.iter().map(String::as_str).collect::<Vec<_>>());
        first.stopped().await;
        self.pay_all(live).await;
        first.signal(Signal::CONT);
        first.end().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_worker_pays_no_debt_twice() {
    let live = Live::start(3).await;
    for step in ["order", "call", "mark"] {
        let ledger = Ledger::new(&live, &format!("before_{step}"), &[]).await;
        let (code, output) = ledger.pause_before(&live, step).await;
        if step == "call" {
            // The second worker has sent this transfer already. The late call has the same idempotency key, so the bank doesn't
            // pay again. Then the first worker notices that it lost the lock, and exits with 1.
            assert_eq!((code, output.as_str()), (Some(1), ""), "{step}");
        } else {
            // These steps write to the database, where the fence rejects them. The exit code for that is 4.
            assert_eq!(code, Some(4), "{step}: {output}");
            assert!(output.contains("rejected: "), "{step}: {output}");
        }
        assert_eq!((ledger.paid(), ledger.owed_and_unsent()), (150, (0, 0)), "paused before {step}");
        // The triggers reject writes without a token check.
        assert_eq!(ledger.sql("UPDATE owed SET amount = 1"), None);
        assert_eq!(ledger.sql("DELETE FROM outbox"), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_fence_a_paused_worker_pays_twice() {
    let live = Live::start(3).await;
    let ledger = Ledger::new(&live, "unfenced", &["--unfenced"]).await;
    let (code, output) = ledger.pause_before(&live, "order").await;
    assert!(output.starts_with("stored a transfer of 100"), "the write must be accepted: {output}");
    assert_eq!(code, Some(1), "the worker must notice the lost lock before the next debt");
    // The late write has reduced the debt of 100 a second time. Its transfer isn't sent yet.
    assert_eq!((ledger.paid(), ledger.owed_and_unsent()), (150, (-100, 1)));
    ledger.pay_all(&live).await;
    assert_eq!(
        (ledger.paid(), ledger.owed_and_unsent()),
        (250, (-100, 0)),
        "the next worker must send the stored transfer"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_passes_only_with_the_fence() {
    let live = Live::start(3).await;
    for (schema, flags, expected) in [
        ("drilled", &[][..], (Some(0), "REJECTED")),
        ("drilled_unfenced", &["--unfenced"], (Some(1), "ACCEPTED")),
    ] {
        let ledger = Ledger::new(&live, schema, flags).await;
        let program = ledger.program.to_str().unwrap().to_owned();
        let command = [vec![program], ledger.run_arguments(&["--stop-before", "order"])].concat();
        let command: Vec<_> = command.iter().map(String::as_str).collect();
        let (code, output) = drill(&live, LOCK, &[], &command).await;
        assert_eq!((code, output.split(' ').next()), (expected.0, Some(expected.1)), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_passes_if_the_worker_freezes_in_its_transaction() {
    let live = Live::start(3).await;
    let ledger = Ledger::new(&live, "frozen", &[]).await;
    let program = ledger.program.to_str().unwrap().to_owned();
    let command = [vec![program], ledger.run_arguments(&["--stop-before", "commit"])].concat();
    let (code, output) =
        drill(&live, LOCK, &[], &command.iter().map(String::as_str).collect::<Vec<_>>()).await;
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("lost the connection to the database"), "{output}");
    assert_eq!((ledger.paid(), ledger.owed_and_unsent()), (150, (0, 0)));
}
