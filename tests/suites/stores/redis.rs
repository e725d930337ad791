//! Tests the adapter for Redis and its Lua script, which checks the token and runs the caller's commands in one atomic step.
//!
//! In the tests, 34 is the token of an earlier holder, and 41 that of the next one. "Mark" is short for high-water mark.

mod failures;

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::redis::{RedisMarks, SCRIPT};
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;
use redis::{Cmd, Commands, Connection, Value, cmd};
use tempfile::TempDir;

use crate::random_runs;
use crate::server::{self, Server};

/// Returns the shared server, and starts it if necessary.
fn shared_server() -> Arc<Server> {
    static RUNNING: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    server::shared(&RUNNING, start)
}

pub(crate) fn start() -> Server {
    start_with(Vec::new())
}

fn start_with(options: Vec<String>) -> Server {
    let folder = TempDir::new().unwrap();
    let (data, socket) = (folder.path().to_owned(), folder.path().join("redis.sock"));
    let start = move || {
        let program = std::env::var("PALISADE_REDIS").unwrap_or_else(|_| "redis-server".to_owned());
        let mut command = Command::new(program);
        command.args(["--port", "0", "--save", "", "--appendonly", "yes", "--appendfsync", "always"]);
        command.arg("--unixsocket").arg(data.join("redis.sock")).arg("--dir").arg(&data).args(&options);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    Server::run(folder, start, move || {
        let client = redis::Client::open(format!("unix://{}", socket.display())).unwrap();
        client
            .get_connection()
            .is_ok_and(|mut connection| redis::cmd("PING").query::<String>(&mut connection).is_ok())
    })
}

/// The subject of the conformance tests: a list, and the hash with its high-water marks.
struct FencedLines {
    fence: Fence<RedisMarks>,
    scope: Scope,
    /// The Redis key of the hash.
    marks: String,
    /// The Redis key of the list.
    list: String,
    server: Arc<Server>,
}

fn connect(server: &Server) -> Connection {
    let socket = server.folder.path().join("redis.sock");
    redis::Client::open(format!("unix://{}", socket.display())).unwrap().get_connection().unwrap()
}

fn new_subject(scope: Scope) -> FencedLines {
    static SUBJECTS: AtomicU64 = AtomicU64::new(0);
    create_subject(shared_server(), SUBJECTS.fetch_add(1, Ordering::Relaxed), scope)
}

/// Creates an empty resource. `number` makes its keys unique on the server.
fn create_subject(server: Arc<Server>, number: u64, scope: Scope) -> FencedLines {
    // Redis Cluster stores keys with the same text in braces on the same node, which a script requires.
    let (marks, list) = (format!("{{s{number}}}:marks"), format!("{{s{number}}}:orders"));
    let fence = Fence::new(RedisMarks::create_checked(&mut connect(&server), &marks).unwrap(), scope.clone());
    FencedLines { fence, scope, marks, list, server }
}

impl FencedLines {
    fn connect(&self) -> Connection {
        connect(&self.server)
    }

    fn write(&self, held: &dyn HeldLock, commands: &[Cmd]) -> Result<Vec<Value>, FenceError> {
        self.fence.run(&mut self.connect(), held, &[&self.list], commands)
    }
}

impl Subject for FencedLines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.fence.claim_on(&mut self.connect(), held)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.write(held, &[cmd("RPUSH").arg(&self.list).arg(line).to_owned()]).map(drop)
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.fence.raise_to_floor_on(&mut self.connect(), floor)
    }

    fn lines(&self) -> Vec<String> {
        self.connect().lrange(&self.list, 0, -1).unwrap()
    }

    fn reopen(self) -> Self {
        let marks = RedisMarks::open_checked(&mut self.connect(), &self.marks).unwrap();
        Self { fence: Fence::new(marks, self.scope.clone()), ..self }
    }

    fn append_without_fence(&self, line: &str) {
        let _: i64 = self.connect().rpush(&self.list, line).unwrap();
    }

    fn lose_marks(self) -> Option<Self> {
        let _: i64 = self.connect().del(&self.marks).unwrap();
        let opened = RedisMarks::open(&mut self.connect(), &self.marks).map(drop);
        assert!(matches!(opened, Err(FenceError::NoMarks { .. })), "{opened:?}");
        Some(self)
    }
}

#[test]
fn redis_passes_all_scenarios() {
    check(new_subject);
}

#[test]
fn redis_passes_random_runs() {
    random_runs("Redis", new_subject);
}

/// Returns a fake cluster that signs any token, and an empty resource that its lock `a` protects.
fn setup() -> (SigningCluster, FencedLines) {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    (cluster, new_subject(scope))
}

#[test]
fn commands_run_in_order_until_one_fails() {
    let (cluster, subject) = setup();
    let holder = cluster.exclusive("a", 34);
    let push = |line: &str| cmd("RPUSH").arg(&subject.list).arg(line).to_owned();
    let read = cmd("LRANGE").arg(&subject.list).arg(0).arg(-1).to_owned();
    let out_of_range = cmd("LINDEX").arg(&subject.list).arg(9).to_owned();
    let replies = subject.write(&holder, &[push("one"), out_of_range, read]).unwrap();
    let line = Value::BulkString(b"one".to_vec());
    assert_eq!(replies, [Value::Int(1), Value::Nil, Value::Array(vec![line])]);
    let wrong = cmd("INCR").arg(&subject.list).to_owned();
    let failed = subject.write(&holder, &[push("two"), wrong, push("never")]);
    assert!(
        matches!(&failed, Err(FenceError::Effect(why)) if why.to_string().contains("WRONGTYPE")),
        "{failed:?}"
    );
    assert_eq!(subject.lines(), ["one", "two"], "Redis must keep the effects of earlier commands");
    assert!(holder.check().is_ok());
}

#[test]
fn script_accepts_any_bytes() {
    let (cluster, subject) = setup();
    let bytes: Vec<u8> = (0..=255).collect();
    let push = cmd("RPUSH").arg(&subject.list).arg(&bytes).arg("").to_owned();
    subject.write(&cluster.exclusive("a", 34), &[push]).unwrap();
    let read: Vec<Vec<u8>> = subject.connect().lrange(&subject.list, 0, -1).unwrap();
    assert_eq!(read, [bytes, Vec::new()]);
}

/// Programs that call the script directly and programs that use this crate respect each other's high-water marks.
#[test]
fn script_and_crate_share_their_marks() {
    let (cluster, subject) = setup();
    subject.append(&cluster.exclusive("a", 34), "by the library").unwrap();
    let write = |token: u64| -> Vec<Value> {
        // After the 2 keys, the script takes the hash field of the mark (CLUSTER/SLOT/LOCK), the token, the token floor (0 for
        // none), the number of words in the command (3), and these words.
        cmd("EVAL")
            .arg(SCRIPT)
            .arg(2)
            .arg(&[&subject.marks, &subject.list])
            .arg(format!("{}/0/a", cluster.id()))
            .arg(token)
            .arg(0)
            .arg(3)
            .arg(&["RPUSH", &subject.list, "by the script"])
            .query(&mut subject.connect())
            .unwrap()
    };
    let text = |text: &str| Value::BulkString(text.as_bytes().to_vec());
    assert_eq!(write(33), [text("stale"), text("34")]);
    // This is the highest token, 2^53 - 1. Lua's floating-point numbers must still distinguish it from the one before.
    assert_eq!(write(9_007_199_254_740_991)[0], text("admitted"));
    assert_eq!(write(9_007_199_254_740_990), [text("stale"), text("9007199254740991")]);
    assert!(subject.append(&cluster.exclusive("a", 34), "stale").unwrap_err().is_stale());
    assert_eq!(subject.lines(), ["by the library", "by the script"]);
}

#[test]
fn invalid_mark_rejects_every_token_until_it_is_reset() {
    let (cluster, subject) = setup();
    let lock = LockName::new("a").unwrap();
    let mark = Token::new(34).map(HighWaterMark);
    let mut connection = subject.connect();
    let _: i64 = connection.hset(&subject.marks, format!("{}/0/a", cluster.id()), "many").unwrap();
    let result = subject.claim(&cluster.exclusive("a", 90));
    assert!(matches!(result, Err(FenceError::Damaged { .. })), "{result:?}");
    let read = |redis: &mut Connection| subject.fence.high_water_mark_on(redis, &lock, Slot(0));
    let reset = |redis: &mut Connection, mark| {
        subject.fence.reset_high_water_mark_on(redis, &lock, Slot(0), mark).unwrap()
    };
    assert!(read(&mut connection).is_err());
    assert_eq!(reset(&mut connection, mark), mark);
    assert_eq!(read(&mut connection).unwrap(), mark);
    subject.append(&cluster.exclusive("a", 34), "current holder").unwrap();
    assert_eq!(reset(&mut connection, None), None);
    assert_eq!(read(&mut connection).unwrap(), None);
}

/// The server runs with `appendfsync always`, as `docs/fence/adapters/redis.md` recommends.
#[test]
fn marks_survive_a_server_crash() {
    let server = Arc::new(start());
    let cluster = SigningCluster::new(1);
    let subject =
        create_subject(Arc::clone(&server), 0, Scope::new(cluster.id(), LockName::new("a").unwrap()));
    let again = RedisMarks::create(&mut subject.connect(), &subject.marks).map(drop);
    assert!(matches!(again, Err(FenceError::MarksExist { .. })), "{again:?}");
    subject.append(&cluster.exclusive("a", 34), "before").unwrap();
    subject.claim(&cluster.exclusive("a", 41)).unwrap();
    server.crash_and_start();
    let subject = subject.reopen();
    assert!(subject.append(&cluster.exclusive("a", 40), "stale").unwrap_err().is_stale());
    subject.append(&cluster.exclusive("a", 41), "after").unwrap();
    assert_eq!(subject.lines(), ["before", "after"]);
}
