//! Tests the node's side of the web console, without a browser: the static files, and the queries that only the console makes.

use std::fs;
use std::path::Path;

use palisade_proto::v1;
use palisade_testkit::live::{Http, HttpClient, Live, eventually, name, new_key, soon};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::cluster::security::principals::{HOUR, add, call, lock_as};

/// Sends a request with these headers, and without an access token.
async fn send(live: &Live, request: &str, headers: &str) -> Http {
    let request =
        format!("{request} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{headers}\r\n", live.address(0));
    eventually("the node responds", async || live.http_as(0, None).send(&request).await).await
}

/// Calls the HTTP API as root, and returns the JSON body of the response.
async fn call_as_root(live: &Live, operation: &str, body: Value) -> Value {
    call(live, 0, Some(&live.root_token()), operation, body).await.json()
}

#[tokio::test]
async fn every_file_of_the_console_is_served_without_a_token() {
    let live = Live::start(1).await;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/server/ui");
    let names = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let files = names.filter(|name| !name.starts_with('.')).map(|name| (name.clone(), name));
    let pages = ["", "lock?name=a.b/c"].map(|page| (page.to_owned(), "index.html".to_owned()));
    for (path, name) in files.chain(pages) {
        let request = format!("GET /ui/{path}");
        let file = send(&live, &request, "If-None-Match: \"old\"\r\n").await;
        assert_eq!(
            (file.status, &file.body),
            (200, &fs::read_to_string(folder.join(&name)).unwrap()),
            "{name}"
        );
        let kind = match name.rsplit('.').next().unwrap() {
            "js" => "text/javascript".to_owned(),
            "svg" => "image/svg+xml".to_owned(),
            text => format!("text/{text}"),
        };
        for header in
            [&kind, "content-security-policy: default-src 'none'", "nosniff", "no-referrer", "no-cache"]
        {
            assert!(file.head.contains(header) && !file.head.contains("unsafe"), "{name}: {}", file.head);
        }
        let etag = file.head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
        assert_eq!(send(&live, &request, &format!("If-None-Match: {etag}\r\n")).await.status, 304);
    }
    for request in ["GET /", "GET /ui"] {
        assert!(send(&live, request, "").await.head.contains("location: /ui/"));
    }
    for request in ["GET /ui/missing.js", "GET /ui/../Cargo.toml"] {
        assert_eq!(send(&live, request, "").await.status, 404);
    }
}

/// A browser says in the `Sec-Fetch-*` headers which site caused a request. The node returns 403 for a request from another
/// site, unless the user follows a link. 401 means that the request passed this check and only lacks an access token.
#[tokio::test]
async fn other_sites_can_only_link_to_the_console() {
    let live = Live::start(1).await;
    for (request, site, mode, status) in [
        ("GET /ui/lock?name=a", "cross-site", "navigate", 200),
        ("GET /ui/app.js", "same-origin", "cors", 200),
        ("GET /ui/app.js", "cross-site", "no-cors", 403),
        ("POST /v1/break_lock", "same-origin", "cors", 401),
        ("POST /v1/break_lock", "same-site", "cors", 403),
    ] {
        let headers = format!("Sec-Fetch-Site: {site}\r\nSec-Fetch-Mode: {mode}\r\n");
        assert_eq!(send(&live, request, &headers).await.status, status, "{request} from {site}");
    }
}

#[tokio::test]
async fn the_metrics_port_has_no_console() {
    let mut live = Live::prepare(1);
    // This node never starts. It only provides a free port.
    let spare = live.add_node();
    let address = live.address(spare).to_owned();
    live.cluster = live.cluster.with_arguments(&["--metrics-listen", &address]);
    live.cluster.start_node(0).unwrap();
    for (path, status) in [("/livez", 200), ("/ui/", 404), ("/", 404)] {
        assert_eq!(
            eventually("the port responds", async || HttpClient::plain(&address).get(path).await)
                .await
                .status,
            status
        );
    }
}

/// `palisade context token` prints an access token, with which a user signs in to the console. The call `me` returns its
/// principal and the verbs that it may use on a lock.
#[tokio::test]
async fn a_printed_token_tells_what_its_principal_may_do() {
    let live = Live::start(1).await;
    let rights = ["acquire *", "break orders/*"];
    let context = live.context_file(&add(&live.client(HOUR), "ops", &rights).await);
    let printed = live.palisade_as(&context).args(["context", "token"]).output().unwrap().stdout;
    let token = String::from_utf8(printed).unwrap();
    let verbs = ["observe", "acquire", "break"];
    for (lock, may) in [("", &verbs[..]), ("orders/1", &verbs[..]), ("billing/1", &verbs[..2])] {
        let me = call(&live, 0, Some(token.trim()), "me", json!({ "lock": lock })).await.json();
        assert_eq!(me, json!({ "principal": "ops", "rights": rights, "may": may }));
    }
}

#[tokio::test]
async fn the_busiest_locks_have_the_longest_queues() {
    let live = Live::start(1).await;
    let client = live.client(HOUR);
    let mut waits = tokio::task::JoinSet::new();
    for (lock, waiters) in [("a", 1), ("b", 0), ("c", 12)] {
        lock_as(&live, &live.root_token(), lock).await;
        for _ in 0..waiters {
            let session = client.open_session().await.unwrap();
            waits.spawn(async move { session.lock(name(lock)).acquire().await.is_ok() });
        }
    }
    eventually("all clients wait", async || (live.status(0).await?.waiters == 13).then_some(())).await;
    // Each row has the name, the number of waiters, and the number of listed waiters, which is at most 10. Lock `b` has no
    // waiters, so it is left out.
    let list = call_as_root(&live, "list_locks", json!({ "busiest": true })).await;
    let row = |lock: &Value| json!([lock["name"], lock["waiting"], lock["queue"].as_array().unwrap().len()]);
    let rows: Value = list["locks"].as_array().unwrap().iter().map(row).collect();
    assert_eq!(rows, json!([["c", 12, 10], ["a", 1, 1]]));
}

/// A holder never renews its lease, and a second client waits for the lock. The history must have the times that the console
/// needs to show both: when the first holder was last heard from, and when the second one began to wait.
#[tokio::test]
async fn the_history_explains_a_lost_hold_and_the_wait_for_it() {
    let live = Live::start(1).await;
    let silent_holder =
        || json!({ "key": new_key(), "lock": "l", "ttl_ms": 2_000, "lock_delay_ms": 700, "wait": true });
    // On a slow machine, the lock can be free before the second client asks for it. Then the attempt is repeated.
    let holds = eventually("a client has waited for a silent holder", async || {
        call_as_root(&live, "lock", silent_holder()).await["token"].as_u64()?;
        let key = new_key();
        call_as_root(&live, "lock", json!({ "key": key, "lock": "l", "wait": true })).await;
        call_as_root(&live, "unlock", json!({ "key": key })).await;
        let holds = call_as_root(&live, "get_history", json!({ "lock": "l" })).await["holds"].take();
        (holds[0]["queued_at_us"].as_u64() > Some(0)).then_some(holds)
    })
    .await;
    // The history lists the newest hold first. `next` and `lost` each read a field of one hold.
    let [next, lost] = [0, 1].map(|hold| {
        let hold = &holds[hold];
        move |field: &str| hold[field].as_u64().unwrap()
    });
    assert_eq!(["ttl_ms", "lock_delay_ms"].map(lost), [2_000, 700], "{holds}");
    assert!((2_000_000..60_000_000).contains(&(lost("ended_at_us") - lost("last_heard_at_us"))), "{holds}");
    assert!((lost("granted_at_us")..next("granted_at_us")).contains(&next("queued_at_us")), "{holds}");
    // The second hold was released normally, so it lacks the fields that explain a loss.
    assert_eq!(["ttl_ms", "lock_delay_ms", "last_heard_at_us"].map(next), [0; 3], "{holds}");
}

#[tokio::test]
async fn a_compact_snapshot_has_the_same_locks_in_fewer_bytes() {
    let live = Live::start(1).await;
    lock_as(&live, &live.root_token(), "l").await;
    let snapshot = async |compact: bool| {
        let mut stream = live.http(0).net.connect(live.address(0)).await.unwrap();
        // HTTP/1.0 has no chunks, so each line of the body arrives as it is.
        let request = format!(
            "GET /v1/watch?snapshot=true&compact={compact} HTTP/1.0\r\nAuthorization: Bearer {}\r\n\r\n",
            live.root_token()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        loop {
            let line = soon("the snapshot arrives", lines.next_line()).await.unwrap().unwrap();
            if let Some(data) = line.strip_prefix("data: ") {
                return (data.len(), serde_json::from_str::<v1::LockSnapshot>(data).unwrap().locks.remove(0));
            }
        }
    };
    let ((full_bytes, full), (compact_bytes, compact)) = (snapshot(false).await, snapshot(true).await);
    assert_eq!(compact, v1::Lock { index: 0, token_base: 0, ..full });
    assert!(compact_bytes < full_bytes * 2 / 3, "{compact_bytes} of {full_bytes}");
}
