//! Tests the adapter for Redis with values that aren't tokens, unsafe settings, limits, lost responses and concurrent setups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use palisade_core::ids::{LockName, Slot};
use palisade_fence::adapters::redis::{RedisMarks, SCRIPT};
use palisade_fence::conformance::{SigningCluster, Subject, concurrent_setup, large_values, lost_response};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use redis::{Commands, RedisResult, Value, cmd};

use super::{FencedLines, connect, create_subject, new_subject, setup, shared_server, start, start_with};
use crate::ports::free_ports;
use crate::server::Server;
use crate::{LARGE_BYTES, relay};

const NOT_TOKENS: [&str; 12] = [
    "NaN",
    "nan",
    "Infinity",
    "inf",
    "1.7974911501001E+15",
    "0x2a",
    "42.0",
    " 42",
    "+42",
    "-1",
    "",
    "9007199254740992",
];

fn field() -> String {
    format!("{}/0/a", SigningCluster::new(1).id())
}

/// Calls the script as a program in another language does. The arguments start with the token.
fn script(subject: &FencedLines, arguments: &[&str]) -> RedisResult<Vec<Value>> {
    cmd("EVAL")
        .arg(SCRIPT)
        .arg(2)
        .arg(&subject.marks)
        .arg(&subject.list)
        .arg(field())
        .arg(arguments)
        .query(&mut subject.connect())
}

fn stored_mark(subject: &FencedLines) -> String {
    subject.connect().hget(&subject.marks, field()).unwrap()
}

#[test]
fn invalid_arguments_change_nothing() {
    let (cluster, subject) = setup();
    subject.claim(&cluster.exclusive("a", 41)).unwrap();
    let push = ["3", "RPUSH", &subject.list, "invalid"];
    let mut calls = vec![vec![], vec!["42"], [&["0", "0"], &push[..]].concat()];
    for text in NOT_TOKENS {
        calls.extend([[&[text, "0"], &push[..]].concat(), [&["42", text], &push[..]].concat()]);
    }
    for words in ["NaN", "0", "-1", "2"] {
        calls.push([&["42", "0"], &push[..], &[words, "PING"]].concat());
    }
    for arguments in calls {
        let error = script(&subject, &arguments).expect_err(&arguments.join(" "));
        assert_eq!(error.code(), Some("INVALID"), "{arguments:?}: {error}");
    }
    assert_eq!((stored_mark(&subject), subject.lines()), ("41".to_owned(), vec![]));
}

#[test]
fn mark_that_is_no_token_rejects_every_token() {
    let (cluster, subject) = setup();
    for text in NOT_TOKENS {
        let _: i64 = subject.connect().hset(&subject.marks, field(), text).unwrap();
        let claimed = subject.claim(&cluster.exclusive("a", 90));
        let read =
            subject.fence.high_water_mark_on(&mut subject.connect(), &LockName::new("a").unwrap(), Slot(0));
        assert!(
            matches!((&claimed, &read), (Err(FenceError::Damaged { .. }), Err(FenceError::Damaged { .. }))),
            "{text}: {claimed:?} {read:?}"
        );
    }
}

#[test]
fn lost_hash_is_no_empty_mark() {
    let subject = setup().1.lose_marks().unwrap();
    let read =
        subject.fence.high_water_mark_on(&mut subject.connect(), &LockName::new("a").unwrap(), Slot(0));
    assert!(matches!(read, Err(FenceError::NoMarks { .. })), "{read:?}");
}

#[test]
fn too_long_command_fails_before_any_runs() {
    let (cluster, subject) = setup();
    let push = |lines: usize| cmd("RPUSH").arg(&subject.list).arg(vec!["line"; lines]).to_owned();
    let failed = subject.write(&cluster.exclusive("a", 34), &[push(1), push(7_996)]).unwrap_err();
    assert!(matches!(failed, FenceError::Effect(_)) && failed.to_string().contains("7997"), "{failed}");
    subject.write(&cluster.exclusive("a", 34), &[push(7_995)]).unwrap();
    assert_eq!(subject.lines().len(), 7_995);
}

#[test]
fn error_names_the_unsafe_setting() {
    let cluster = SigningCluster::new(1);
    let subject = create_subject(Arc::new(start()), 0, Scope::new(cluster.id(), LockName::new("a").unwrap()));
    let redis = &mut subject.connect();
    let set = |name: &str, value: &str| {
        cmd("CONFIG").arg("SET").arg(name).arg(value).exec(&mut subject.connect()).unwrap()
    };
    for (name, unsafe_value, safe_value) in [
        ("appendfsync", "everysec", "always"),
        ("no-appendfsync-on-rewrite", "yes", "no"),
        ("maxmemory-policy", "allkeys-lru", "volatile-lru"),
        ("appendonly", "no", "no"),
    ] {
        set(name, unsafe_value);
        for error in
            [RedisMarks::open_checked(redis, &subject.marks), RedisMarks::create_checked(redis, "other")]
        {
            let error = error.unwrap_err().to_string();
            assert!(error.contains(&format!("{name} is {unsafe_value}")), "{error}");
        }
        set(name, safe_value);
    }
    // The script notices this setting itself, in any language.
    let error = subject.claim(&cluster.exclusive("a", 34)).unwrap_err();
    assert!(
        matches!(error, FenceError::Unfit { .. }) && error.to_string().contains("appendonly is no"),
        "{error}"
    );
    // Marks from `create` accept any settings.
    let unchecked = Fence::new(RedisMarks::create(redis, "other").unwrap(), subject.scope.clone());
    unchecked.claim_on(redis, &cluster.exclusive("a", 34)).unwrap();
    // Hosted services forbid CONFIG, and some users may not run INFO either.
    cmd("ACL").arg(&["SETUSER", "default", "-config"]).exec(redis).unwrap();
    assert!(RedisMarks::open_checked(redis, "other").unwrap_err().to_string().contains("appendonly is no"));
    cmd("ACL").arg(&["SETUSER", "default", "-info"]).exec(redis).unwrap();
    let error = RedisMarks::open_checked(redis, "other").unwrap_err();
    assert!(error.to_string().contains("cannot read appendfsync"), "{error}");
    let error = subject.claim(&cluster.exclusive("a", 34)).unwrap_err();
    assert!(error.to_string().contains("cannot read the settings"), "{error}");
}

/// Returns a server that is the only node of a Redis Cluster, once it serves all slots.
fn start_cluster() -> Server {
    let [port, bus] = free_ports();
    let options = format!("--cluster-enabled yes --bind 127.0.0.1 --port {port} --cluster-port {bus}");
    let server = start_with(options.split(' ').map(str::to_owned).collect());
    let redis = &mut connect(&server);
    cmd("CLUSTER").arg(&["ADDSLOTSRANGE", "0", "16383"]).exec(redis).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while !cmd("CLUSTER").arg("INFO").query::<String>(redis).unwrap().contains("cluster_state:ok") {
        assert!(Instant::now() < deadline, "the cluster did not start within a minute");
        std::thread::sleep(Duration::from_millis(50));
    }
    server
}

#[test]
fn redis_cluster_is_refused() {
    let server = start_cluster();
    let redis = &mut connect(&server);
    let cluster = SigningCluster::new(1);
    let error = RedisMarks::create_checked(redis, "marks").unwrap_err();
    assert!(error.to_string().contains("cluster_enabled is 1"), "{error}");
    // Marks from `create` accept any settings, until the hash gets the field `durable`.
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    let fence = Fence::new(RedisMarks::create(redis, "marks").unwrap(), scope);
    fence.claim_on(redis, &cluster.exclusive("a", 34)).unwrap();
    let _: i64 = redis.hset("marks", "durable", 1).unwrap();
    let error = fence.claim_on(redis, &cluster.exclusive("a", 41)).unwrap_err();
    assert!(error.to_string().contains("cluster-enabled is yes"), "{error}");
    let error = RedisMarks::open_checked(redis, "marks").unwrap_err();
    assert!(matches!(error, FenceError::Unfit { .. }), "{error}");
}

#[test]
fn redis_stores_large_values() {
    large_values(&new_subject, LARGE_BYTES);
}

#[test]
fn script_with_a_lost_response_runs_once() {
    lost_response(&new_subject, |subject, held, line| {
        let relay = relay::lose_response_to(&subject.server.folder.path().join("redis.sock"), "EVALSHA");
        let client = redis::Client::open(format!("unix://{}/redis.sock", relay.path().display())).unwrap();
        let push = cmd("RPUSH").arg(&subject.list).arg(line).to_owned();
        Err(subject
            .fence
            .run(&mut client.get_connection().unwrap(), held, &[&subject.list], &[push])
            .unwrap_err())
    });
}

#[test]
fn workers_can_set_up_redis_at_once() {
    let server = shared_server();
    for round in 0..5 {
        let (marks, list) = (format!("together{round}:marks"), format!("together{round}:list"));
        let lines = |adapter, scope: Scope| {
            let fence = Fence::new(adapter, scope.clone());
            FencedLines {
                fence,
                scope,
                marks: marks.clone(),
                list: list.clone(),
                server: Arc::clone(&server),
            }
        };
        concurrent_setup(
            |scope| Ok(lines(RedisMarks::create_checked(&mut connect(&server), &marks)?, scope)),
            |scope| lines(RedisMarks::open_checked(&mut connect(&server), &marks).unwrap(), scope),
        );
    }
}
