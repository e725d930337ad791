//! Watches locks over HTTP, with server-sent events. The locks are acquired by a `Script`, a test client that uses the HTTP
//! API.

use palisade_testkit::live::{HttpClient, Live, Script, soon};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader, Lines};

/// Reads server-sent events as a browser does.
struct Reader {
    lines: Lines<BufReader<Box<dyn AsyncRead + Unpin>>>,
}

#[derive(Debug)]
struct ServerSentEvent {
    event: String,
    /// The log position, from which a new stream can continue.
    id: String,
    data: Value,
}

impl Reader {
    async fn open(http: &HttpClient, query: &str, last_event_id: Option<&str>) -> Self {
        let mut stream = http.net.connect(&http.address).await.unwrap();
        let header = last_event_id.map_or_else(String::new, |id| format!("Last-Event-ID: {id}\r\n"));
        let request = format!("GET /v1/watch?{query} HTTP/1.1\r\n{}{header}\r\n", http.headers());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let stream: Box<dyn AsyncRead + Unpin> = Box::new(stream);
        Self { lines: BufReader::new(stream).lines() }
    }

    /// Returns the next event. Skips the HTTP headers and the sizes of chunks.
    async fn next(&mut self) -> ServerSentEvent {
        let mut sent = ServerSentEvent { event: String::new(), id: String::new(), data: Value::Null };
        loop {
            let line = soon("an event", self.lines.next_line()).await.unwrap().expect("the stream continues");
            if let Some(event) = line.strip_prefix("event: ") {
                sent.event = event.to_owned();
            } else if let Some(id) = line.strip_prefix("id: ") {
                sent.id = id.to_owned();
            } else if let Some(data) = line.strip_prefix("data: ") {
                sent.data = serde_json::from_str(data).unwrap();
            } else if line.is_empty() && !sent.event.is_empty() {
                return sent;
            }
        }
    }

    /// Returns the next event of the type `entry`, which has the lock events of one log entry. Skips progress notifications.
    async fn next_entry(&mut self) -> ServerSentEvent {
        loop {
            let event = self.next().await;
            match event.event.as_str() {
                "entry" => return event,
                "progress" => {}
                _ => panic!("{event:?}"),
            }
        }
    }
}

/// Returns the kind and the token of each event in an entry.
fn events(entry: &Value) -> Vec<(&str, u64)> {
    let events = entry["events"].as_array().unwrap().iter();
    events.map(|event| (event["kind"].as_str().unwrap(), event["token"].as_u64().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_continues_at_another_node() {
    let mut live = Live::start(3).await;
    let [follower, other_follower] = live.followers().await;
    let leader = live.leader().await;
    let script = Script::open(live.http(follower)).await;
    let mut reader = Reader::open(&live.http(leader), "prefix=orders%2F", None).await;
    let initial = reader.next().await;
    assert_eq!(initial.event, "progress");
    assert!(initial.id.ends_with(&initial.data["index"].to_string()), "{initial:?}");

    let granted = script.acquire(1, json!({}), json!({ "metadata": "10.0.0.7:80" })).await.json();
    let token = granted["token"].as_u64().unwrap();
    let first = reader.next_entry().await;
    assert_eq!(first.data["index"], granted["grant_index"]);
    assert_eq!(events(&first.data), [("granted", token)]);
    let event = &first.data["events"][0];
    assert_eq!((&event["lock"], &event["metadata"]), (&json!("orders/shard-7"), &json!("10.0.0.7:80")));

    // The watched node is the leader, and is killed. A stream from another node continues after the last received event.
    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    assert_eq!(script.release(&granted).await.json()["ended"], "released");
    let mut reader = Reader::open(&live.http(other_follower), "prefix=orders%2F", Some(&first.id)).await;
    let next = reader.next_entry().await;
    assert_eq!(events(&next.data), [("hold_ended", token)]);
    // A client that can't set the header sends the log position in the query.
    let after = format!("prefix=orders%2F&after={}", first.id);
    let mut again = Reader::open(&live.http(follower), &after, None).await;
    assert_eq!(again.next_entry().await.id, next.id);
}

/// The node keeps only 8 events, so after 12 grants a watch can't continue from the first position. It gets a `resync` event
/// and a snapshot instead. The test also checks the limit of 2 watches, and invalid queries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_log_position_gets_a_snapshot() {
    // With access tokens, one principal gets only a part of the limit of watches.
    let live = Live::start_insecure(1, &["--watch-history", "8", "--watches-max", "2"]).await;
    let http = live.http(0);
    let script = Script::open(http.clone()).await;
    let old_position = Reader::open(&http, "prefix=", None).await.next().await.id;
    for number in 1..=12 {
        let lock = json!({ "lock": format!("orders/{number}") });
        assert_eq!(script.acquire(number, lock, json!({})).await.status, 200);
    }
    let mut late = Reader::open(&http, &format!("prefix=orders%2F&after={old_position}"), None).await;
    let resync = late.next().await;
    assert_eq!((resync.event.as_str(), &resync.data["reason"]), ("resync", &json!("too_old")));
    let snapshot = late.next().await;
    assert_eq!(snapshot.event, "snapshot");
    assert_eq!(snapshot.data["locks"].as_array().unwrap().len(), 12);
    let mut current = Reader::open(&http, "lock=orders%2F3&snapshot=true", None).await;
    let snapshot = current.next().await;
    assert_eq!((snapshot.event.as_str(), &snapshot.data["last"]), ("snapshot", &json!(true)));
    assert_eq!(snapshot.data["locks"][0]["held"], true);

    let title = async |path: &str| {
        let answer = http.get(path).await.unwrap();
        (answer.status, answer.json()["title"].as_str().unwrap().to_owned())
    };
    let over_limit = title("/v1/watch?prefix=").await;
    assert_eq!(over_limit, (409, "LIMIT_REACHED".to_owned()), "the node must reject a watch above its limit");
    drop((late, current));
    let bad = (400, "BAD_ARGUMENT".to_owned());
    for path in ["/v1/watch?lock=a&prefix=b", "/v1/watch?prefix=&after=x", "/v1/watch?prefix=&poll_ms=5"] {
        assert_eq!(title(path).await, bad, "{path}");
    }
}
