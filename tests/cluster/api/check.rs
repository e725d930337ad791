//! Sends the cases of `checks` in `clients/vectors.json` to each form of `check`, and to an offline verifier.

use std::time::Duration;

use palisade_client::{CheckResult, Client, LockGuard, Session};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_testkit::live::{Live, eventually, hold, insist, merged, name, soon, status_name};
use serde_json::{Value, json};

use crate::cluster::security::principals::{add, call};

struct Case {
    /// The request of `check_sequencer`, which is also an item of `check`.
    fields: Value,
    state: String,
}

impl Case {
    fn request(&self) -> v1::CheckSequencerRequest {
        serde_json::from_value(self.fields.clone()).unwrap()
    }

    fn expect(&self, result: &Value) {
        assert_eq!(result["state"], self.state, "{}: {result}", self.fields);
    }
}

/// A cluster with the holds that the cases name.
struct Setup {
    live: Live,
    client: Client,
    cases: Vec<Case>,
    _guards: Vec<LockGuard>,
}

impl Setup {
    async fn start(nodes: usize) -> Self {
        let live = Live::start(nodes).await;
        let client = live.client(Duration::from_secs(60));
        let (holds, guards) = take_holds(&client.open_session().await.unwrap()).await;
        let vectors: Value = serde_json::from_str(include_str!("../../../clients/vectors.json")).unwrap();
        let cases = vectors["checks"]["cases"].as_array().unwrap();
        let cases = cases.iter().map(|case| fill_in(case, &holds)).collect();
        Self { live, client, cases, _guards: guards }
    }
}

async fn describe(guard: &LockGuard) -> Value {
    let sequencer = guard.sequencer().await.unwrap();
    json!({ "sequencer": sequencer, "lock": guard.lock().as_str(), "token": guard.token().get() })
}

/// Returns the sequencer, lock and token of each name that the cases use.
async fn take_holds(session: &Session) -> (Value, Vec<LockGuard>) {
    let writer = hold(session, "writers").await;
    let reader = session.lock(name("readers")).shared().acquire().await.unwrap();
    let slot_0 = session.lock(name("slots")).capacity(2).acquire().await.unwrap();
    let slot_1 = session.lock(name("slots")).capacity(2).acquire().await.unwrap();
    let released = hold(session, "released").await;
    let mut holds = json!({
        "writer": describe(&writer).await,
        "reader": describe(&reader).await,
        "slot 1": describe(&slot_1).await,
        "released": describe(&released).await,
    });
    released.release().await.unwrap();
    let signed = writer.sequencer().await.unwrap();
    let other = reader.sequencer().await.unwrap();
    let forged = format!("{}.{}", signed.rsplit_once('.').unwrap().0, other.rsplit_once('.').unwrap().1);
    for (kind, text) in [("forged", forged.as_str()), ("junk", "a.b.c"), ("empty", "")] {
        holds[kind] = merged(holds["writer"].clone(), &json!({ "sequencer": text }));
    }
    (holds, vec![writer, reader, slot_0, slot_1])
}

fn fill_in(case: &Value, holds: &Value) -> Case {
    let hold = &holds[case["sequencer"].as_str().unwrap()];
    let other = json!({ "lock": "other", "token": 1 });
    let mut fields = json!({ "sequencer": hold["sequencer"] });
    for (field, value) in case["expect"].as_object().unwrap() {
        fields[field] = match value.as_str() {
            Some("own") => hold[field].clone(),
            Some("other") => other[field].clone(),
            _ => value.clone(),
        };
    }
    Case { fields, state: case["state"].as_str().unwrap().to_owned() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_compares_all_named_fields_and_needs_no_right() {
    let setup = Setup::start(3).await;
    let live = &setup.live;
    let token = add(&setup.client, "resource", &[]).await;
    let items: Vec<_> = setup.cases.iter().map(|case| &case.fields).collect();
    for node in 0..3 {
        let together = call(live, node, Some(&token), "check", json!({ "items": items })).await.json();
        let grpc = LockServiceClient::new(live.channel_as(node, Some(&token)));
        for (position, case) in setup.cases.iter().enumerate() {
            case.expect(&together["results"][position]);
            let alone = call(live, node, Some(&token), "check_sequencer", case.fields.clone()).await;
            assert_eq!(alone.status, 200);
            case.expect(&alone.json()["result"]);
            let response =
                insist("a result", async || grpc.clone().check_sequencer(case.request()).await).await;
            case.expect(&json!(response.unwrap().into_inner().result));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_item_of_grpc_compares_all_fields_that_are_not_0() {
    let setup = Setup::start(1).await;
    let grpc = LockServiceClient::new(setup.live.channel(0));
    let check = async |fields: Value| {
        let items = vec![serde_json::from_value(fields).unwrap()];
        json!(grpc.clone().check(v1::CheckRequest { items }).await.unwrap().into_inner().results[0])
    };
    for case in
        setup.cases.iter().filter(|case| case.fields["slot"] != 0 && case.fields["capacity"].is_null())
    {
        case.expect(&check(case.fields.clone()).await);
    }
    for field in ["session", "number", "grant_index"] {
        let result = check(merged(setup.cases[0].fields.clone(), &json!({ field: 99 }))).await;
        assert_eq!(result["state"], "wrong_lock", "{field}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_and_the_program_compare_all_fields() {
    let setup = Setup::start(1).await;
    for case in &setup.cases {
        let is_current = case.state == "current";
        let result = setup.client.check_sequencer(case.request()).await.unwrap();
        assert_eq!(matches!(result, CheckResult::Current(_)), is_current, "{}: {result}", case.fields);

        let mut command = setup.live.palisade();
        command.args(["check", "-o", "json", &case.request().sequencer]);
        for (field, value) in
            case.fields.as_object().unwrap().iter().filter(|(field, _)| *field != "sequencer")
        {
            command.arg(format!("--{field}={}", value.to_string().trim_matches('"')));
        }
        let output = command.output().unwrap();
        case.expect(&serde_json::from_slice::<Value>(&output.stdout).unwrap()["results"][0]);
        assert_eq!(output.status.code(), Some(i32::from(!is_current)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_expectation_is_an_error() {
    let setup = Setup::start(1).await;
    let token = add(&setup.client, "resource", &[]).await;
    let sequencer = setup.cases[0].request().sequencer;
    for empty in [json!({ "lock": "" }), json!({ "token": 0 }), json!({ "capacity": 0 })] {
        let fields = merged(json!({ "sequencer": sequencer }), &empty);
        let response = call(&setup.live, 0, Some(&token), "check_sequencer", fields.clone()).await;
        assert_eq!(response.status, 400, "{empty}");
        assert!(
            setup.client.check_sequencer(serde_json::from_value(fields).unwrap()).await.is_err(),
            "{empty}"
        );
    }
    let output = setup.live.palisade().args(["check", "--lock=", &sequencer]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_tells_typos_from_forgeries() {
    let setup = Setup::start(1).await;
    let sequencer = setup.cases[0].request().sequencer;
    let file = tempfile::NamedTempFile::new().unwrap();
    let utf16 =
        format!("\u{feff}{sequencer}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    std::fs::write(file.path(), utf16).unwrap();
    let forged = format!("{}.{}", sequencer.rsplit_once('.').unwrap().0, "A".repeat(86));
    for (text, code, expected) in [
        ("1797491150100009", 1, "fencing token"),
        ("", 1, "is empty"),
        (file.path().to_str().unwrap(), 1, "name of a file"),
        (&format!("\"{sequencer}\""), 1, "other text"),
        (&format!("Palisade-Sequencer: {sequencer}"), 1, "other text"),
        (&sequencer[..100], 1, "cut off"),
        ("orders", 1, "three parts"),
        (&forged, 1, "signature doesn't match"),
        (&format!("\u{feff}{sequencer}"), 0, "CURRENT"),
        ("-", 0, "CURRENT"),
    ] {
        let output =
            setup.live.palisade().args(["check", text]).stdin(file.reopen().unwrap()).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(printed.contains(expected) && output.status.code() == Some(code), "{text}: {printed}");
        assert_eq!(printed.contains("INVALID SIGNATURE"), text == forged, "{printed}");
    }
}

/// Returns the scope that expects the same as a request. A scope can't require a token, shared mode, or a slot above 0.
fn scope_of(request: &v1::CheckSequencerRequest, own: Scope) -> Option<Scope> {
    let capacity = match (request.slot, request.capacity) {
        (None, capacity) => capacity.unwrap_or(64),
        (Some(0), _) => 1,
        (Some(_), _) => return None,
    };
    let scope = match &request.lock {
        Some(lock) => Scope::new(own.cluster(), name(lock)),
        None => own,
    };
    match request.mode() {
        _ if request.token.is_some() => None,
        v1::Mode::Shared => None,
        v1::Mode::Exclusive => Some(scope.with_capacity(capacity)),
        v1::Mode::Unspecified => Some(scope.with_capacity(capacity).shared_writers()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_verifier_agrees_with_check() {
    let setup = Setup::start(1).await;
    let cluster = setup.client.status(false).await.unwrap().cluster_id.parse().unwrap();
    let verifier = Verifier::new(cluster, KeySet::from_jwks(&setup.client.keys().await.unwrap()).unwrap());
    for case in &setup.cases {
        let request = case.request();
        let Ok(held) = verifier.verify(&request.sequencer) else {
            assert_eq!(case.state, "invalid_signature", "{}", case.fields);
            continue;
        };
        let Some(scope) = scope_of(&request, Scope::new(cluster, held.statement().lock.clone())) else {
            continue;
        };
        let written = Fence::new(MemoryResource::new(()), scope).write(&held, |()| Ok(()));
        assert_eq!(written.is_ok(), ["current", "ended"].contains(&case.state.as_str()), "{}", case.fields);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_loses_its_leader_can_be_repeated() {
    let setup = Setup::start(3).await;
    let live = &setup.live;
    let leader = live.leader().await;
    let [survivor, other] = live.followers().await;
    let grpc = LockServiceClient::new(live.channel(survivor));
    let check = async || grpc.clone().check_sequencer(setup.cases[0].request()).await;
    eventually("the node forwards checks", async || check().await.ok()).await;
    live.pause(other).await;
    live.pause(leader).await;
    let error = soon("the check fails", check()).await.unwrap_err();
    assert_eq!((error.code(), status_name(&error).as_str()), (tonic::Code::Unavailable, "NO_QUORUM"));
}
