//! Calls every method of the protocol through a follower: over gRPC, over HTTP and on a stream, with each kind of right.
//!
//! Each method has a row in `check_leader_operations` or `check_node_operations`, with the callers that may use it and a request.
//! All other callers must be refused.

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_proto::v1::{self, request::Op};
use palisade_testkit::live::{
    Channel, Live, Raw, Received, error_name, eventually, hold, new_key, status_name,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tonic_prost::ProstCodec;

use super::principals::{add, call, is_temporary, start_with_worker};

// Lists of the callers that may use a method. The caller `admin` may use all methods, so it isn't listed. The callers `observe`,
// `acquire`, `fence` and `break` each have the right of that name for `orders/*`. `foreign` may do all of this, but only for
// `billing/*`. `none` has no rights, and `stranger` has no access token.
const PUBLIC: &str = "stranger none observe acquire fence break foreign";
const ANY: &str = "none observe acquire fence break foreign";
const OBSERVE: &str = "observe acquire";
const ADMIN: &str = "";

struct Matrix {
    live: Live,
    node: usize,
    /// The name, access token and connection of each caller.
    callers: Vec<(&'static str, Option<String>, Channel)>,
    /// The methods that have been called so far.
    checked: BTreeSet<&'static str>,
}

impl Matrix {
    /// Calls a method as each caller. `op` is `None` if the method can't be sent as a request on a stream.
    async fn check<M>(&mut self, method: &'static str, op: Option<fn(M) -> Op>, allowed: &str, body: Value)
    where
        M: prost::Message + DeserializeOwned + Clone + 'static,
    {
        self.checked.insert(method);
        let message: M = serde_json::from_value(body.clone()).unwrap();
        for (caller, token, channel) in &self.callers {
            let mut errors =
                vec![eventually(method, async || over_grpc(channel, method, message.clone()).await).await];
            if !["Stream", "Watch", "WatchFloors"].contains(&method) {
                let response =
                    call(&self.live, self.node, token.as_deref(), &snake_case(method), body.clone()).await;
                errors.push(response.json()["title"].as_str().unwrap_or_default().to_owned());
            }
            if let (Some(op), Some(_)) = (op, token) {
                errors
                    .push(eventually(method, async || over_stream(channel, op(message.clone())).await).await);
            }
            let is_allowed = *caller == "admin" || allowed.split(' ').any(|name| name == *caller);
            let is_expected = |error: &String| match error.as_str() {
                "UNAUTHENTICATED" => !is_allowed && token.is_none(),
                "PERMISSION_DENIED" => !is_allowed && token.is_some(),
                error => is_allowed && error != "UNKNOWN_CALL",
            };
            assert!(errors.iter().all(is_expected), "{method} as {caller}: {errors:?}");
        }
    }
}

/// Returns the name of the error, an empty text after a success, and `None` if the call must be repeated.
async fn over_grpc<M: prost::Message + 'static>(
    channel: &Channel,
    method: &str,
    message: M,
) -> Option<String> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.ok()?;
    let path = format!("/palisade.v1.LockService/{method}").parse().unwrap();
    match grpc.server_streaming(tonic::Request::new(message), path, ProstCodec::<M, ()>::default()).await {
        Ok(_) => Some(String::new()),
        Err(status) => Some(status_name(&status)).filter(|name| !name.is_empty() && !is_temporary(name)),
    }
}

/// Like [`over_grpc`], on a new stream.
pub(super) async fn over_stream(channel: &Channel, op: Op) -> Option<String> {
    let mut raw = Raw::connect(channel.clone()).await?;
    raw.send_op(0, op).await;
    loop {
        if let Received::Response(response) = raw.next(Duration::from_secs(3)).await? {
            return Some(error_name(&response).to_owned()).filter(|name| !is_temporary(name));
        }
    }
}

fn snake_case(method: &str) -> String {
    let marked = method.chars().map(|c| if c.is_uppercase() { format!("_{c}") } else { c.to_string() });
    marked.collect::<String>()[1..].to_lowercase()
}

/// Checks operations that can be sent in all three ways: as a gRPC call, over HTTP, and on a stream.
macro_rules! check {
    ($matrix:ident; $($method:ident, $allowed:expr, $body:tt;)*) => {
        $(Box::pin($matrix.check(stringify!($method), Some(Op::$method), $allowed, json!($body))).await;)*
    };
}

/// Most requests name something that doesn't exist. They pass the check of rights and then fail, so they change nothing.
async fn check_leader_operations(matrix: &mut Matrix, session: u64) {
    let (key, lock) = (new_key(), "orders/1");
    check! { matrix;
        OpenSession, "acquire foreign", { "key": new_key() };
        KeepAlive, ANY, { "key": key };
        CloseSession, ANY, { "key": key };
        Unlock, ANY, { "key": new_key() };
        Acquire, "acquire", { "key": key, "locks": [{ "lock": lock }] };
        Release, ANY, { "key": key };
        Cancel, ANY, { "key": key };
        SetMetadata, ANY, { "key": key };
        SetCheckpoint, ANY, { "key": key };
        ReportProgress, ANY, { "key": key };
        GetSequencer, ANY, { "key": key };
        GetLock, OBSERVE, { "lock": lock };
        ListLocks, OBSERVE, { "prefix": "orders" };
        ListSessions, "observe acquire foreign", {};
        GetHistory, OBSERVE, { "lock": lock };
        ListRuns, OBSERVE, { "lock": lock };
        ListJobs, "observe acquire foreign", {};
        ListIncidentDetails, "observe acquire foreign", {};
        ListIncidents, OBSERVE, { "prefix": "orders" };
        ListRejections, OBSERVE, { "prefix": "orders" };
        ListWrites, OBSERVE, { "lock": lock };
        Check, ANY, { "items": [{ "sequencer": "a.b.c" }] };
        Check, OBSERVE, { "items": [{ "lock": lock, "token": 1 }] };
        ConfirmFloor, "fence", { "resource": "db", "lock": lock, "floor": 1 };
        ReportRejections, "fence acquire", { "resource": "db", "stale": [{ "lock": lock }] };
        ReportRejections, ADMIN, { "resource": "db", "stale": [{ "lock": lock }, { "lock": "billing/1" }] };
        ReportRejections, "fence", { "resource": "db", "stale": [{ "lock": lock }], "accepted": [{ "lock": lock }] };
        ReportRejections, "fence foreign", { "resource": "db", "unnamed": 1 };
        ReportRejections, "fence", { "resource": "db", "accepted": [{ "lock": lock }] };
        BreakLock, "break", { "lock": lock, "token": 1 };
        EndSession, "break", { "session": session, "lock_delay_ms": 1_u64 << 40 };
        RemoveNodes, ADMIN, { "names": ["n9"] };
        MoveLeader, ADMIN, {};
        SetCapacity, "break", { "lock": lock, "capacity": 2 };
        SetDelayRule, ADMIN, { "prefix": "orders/" };
        SetSettings, ADMIN, {};
        Backup, ADMIN, {};
        Restore, ADMIN, {};
        GetSettings, "observe acquire foreign", {};
        AddPrincipal, ADMIN, { "principal": "new" };
        RenewPrincipal, ADMIN, { "principal": "new" };
        ChangePrincipal, ADMIN, { "principal": "new", "allow": ["admin"] };
        RevokePrincipal, ADMIN, { "principal": "new" };
        EndSessions, ADMIN, { "principal": "new" };
        ListPrincipals, ANY, {};
    }
}

async fn check_node_operations(matrix: &mut Matrix) {
    let (lock, prefix) = (json!({ "lock": "orders/1" }), json!({ "prefix": "orders/" }));
    matrix.check::<v1::LockRequest>("Lock", None, "acquire", lock.clone()).await;
    matrix.check::<v1::RenewRequest>("Renew", None, ANY, json!({ "key": new_key() })).await;
    let opening = json!({ "key": new_key(), "ttl_ms": 2_000_000_000 });
    matrix.check::<v1::BatchRequest>("Batch", None, "acquire foreign", opening).await;
    matrix.check::<v1::PollRequest>("Poll", None, ANY, json!({ "key": new_key() })).await;
    // The conformance suite tests the right for each lock.
    let observed = json!({ "locks": [lock] });
    matrix.check::<v1::ObserveHoldersRequest>("ObserveHolders", None, ANY, observed).await;
    matrix.check::<v1::CheckSequencerRequest>("CheckSequencer", None, ANY, json!({ "token": 1 })).await;
    matrix.check::<v1::GetFloorRequest>("GetFloor", None, "fence", lock.clone()).await;
    matrix.check::<v1::GetKeysRequest>("GetKeys", None, PUBLIC, json!({})).await;
    matrix.check::<v1::GetStatusRequest>("GetStatus", None, ANY, json!({ "local": true })).await;
    matrix.check::<v1::MeRequest>("Me", None, ANY, lock.clone()).await;
    matrix.check::<v1::InitRequest>("Init", None, ADMIN, json!({ "request_id": 7 })).await;
    matrix.check::<()>("Stream", None, ANY, Value::Null).await;
    for watched in [lock, prefix] {
        matrix.check::<v1::WatchRequest>("Watch", None, OBSERVE, watched.clone()).await;
        matrix.check::<v1::WatchFloorsRequest>("WatchFloors", None, "fence", watched).await;
    }
    matrix.check::<v1::WatchFloorsRequest>("WatchFloors", None, ADMIN, json!({})).await;
}

#[tokio::test]
async fn every_method_needs_the_right_of_its_row() {
    let (live, root, _) = start_with_worker(3, &[]).await;
    let node = live.followers().await[0];
    let mut callers = vec![("stranger", None, live.channel_as(node, None))];
    let principals: [(_, &[_]); 7] = [
        ("none", &[]),
        ("observe", &["observe orders/*"]),
        ("acquire", &["acquire orders/*"]),
        ("fence", &["fence orders/*"]),
        ("break", &["break orders/*"]),
        ("foreign", &["acquire billing/*", "fence billing/*", "break billing/*"]),
        ("admin", &["admin"]),
    ];
    for (name, rights) in principals {
        let token = add(&root, name, rights).await;
        callers.push((name, Some(token.clone()), live.channel_as(node, Some(&token))));
    }
    let session = root.open_session().await.unwrap();
    let _held = hold(&session, "orders/held").await;

    let mut matrix = Matrix { live, node, callers, checked: BTreeSet::new() };
    check_leader_operations(&mut matrix, session.id().0).await;
    check_node_operations(&mut matrix).await;

    let protocol = include_str!("../../../proto/palisade/v1/lock_service.proto");
    let methods = protocol.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    assert_eq!(matrix.checked, methods.collect(), "each method needs a row in this test");
}
