//! Tests `Client::require_current` and the RPC mode of `SequencerLayer`, for the cases that `palisade conform` can't cause.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::routing::post;
use axum::{Extension, Router};
use palisade_client::{Client, ClientConfig};
use palisade_core::sequencer_text;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::service::{Http, RpcSequencerLayer, SequencerLayer};
use palisade_fence::verifier::VerifiedSequencer;
use palisade_proto::v1;
use palisade_testkit::live::{Live, name};
use parking_lot::Mutex;
use serde_json::Value;
use tonic::codegen::Service;

const TTL: Duration = Duration::from_secs(60);

/// Sends a request through the layer. Returns what the handler got, or the problem document.
async fn send(layer: &RpcSequencerLayer<Client, Http>, sequencer: &str) -> Result<VerifiedSequencer, Value> {
    let handler = async |held: Extension<VerifiedSequencer>, request: Request| {
        assert!(request.headers()["palisade-sequencer"].is_sensitive());
        held
    };
    let mut service: Router = Router::new().route("/", post(handler)).layer(layer.clone());
    let request = Request::post("/").header("palisade-sequencer", sequencer).body(Body::empty()).unwrap();
    let (mut head, body) = service.call(request).await.unwrap().into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    head.extensions.remove().ok_or_else(|| serde_json::from_slice(&body).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_refusal_has_its_documented_response() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let orders = client.lock("orders").await.unwrap();
    let other = client.lock("other").await.unwrap();
    let genuine = orders.sequencer().await.unwrap();
    let foreign = other.sequencer().await.unwrap();
    let forged = format!("{}.{}", genuine.rsplit_once('.').unwrap().0, foreign.rsplit_once('.').unwrap().1);
    assert_eq!(client.require_current(&name("orders"), &genuine).await.unwrap().token, orders.token());
    orders.release().await.unwrap();

    let huge = "x".repeat(1 << 20);
    for (text, status) in
        [("", 428), ("junk", 400), (&huge, 400), (&forged, 401), (&foreign, 403), (&genuine, 412)]
    {
        let error = client.require_current(&name("orders"), text).await.unwrap_err();
        assert_eq!(FenceError::from(error).response().http, status);
    }
    let layer = SequencerLayer::http_rpc(client, name("orders"));
    assert_eq!(send(&layer, &foreign).await.unwrap_err()["title"], "WRONG_LOCK");
    send(&layer.allow_locks(|lock| lock.as_str() == "other"), &foreign).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fence_rejects_a_write_that_passed_its_check() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let layer = SequencerLayer::http_rpc(client.clone(), name("orders"));
    let first = client.lock("orders").await.unwrap();
    let old = first.sequencer().await.unwrap();
    let delayed = send(&layer, &old).await.unwrap();
    first.release().await.unwrap();
    let ended = send(&layer, &old).await.unwrap_err();
    assert_eq!((&ended["title"], &ended["lowest_accepted"]), (&"STALE".into(), &Value::Null));

    let second = client.lock("orders").await.unwrap();
    assert_eq!(send(&layer, &old).await.unwrap_err()["lowest_accepted"], second.token().get());
    let fence = Fence::new(MemoryResource::new(()), Scope::new(delayed.statement().cluster, name("orders")));
    fence.claim(&send(&layer, &second.sequencer().await.unwrap()).await.unwrap()).unwrap();
    assert!(fence.write(&delayed, |()| Ok(())).unwrap_err().is_stale());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_cluster_the_layer_cannot_decide() {
    let mut live = Live::start(1).await;
    let held = live.client(TTL).lock("orders").await.unwrap();
    let sequencer = held.sequencer().await.unwrap();
    let config = ClientConfig { request_timeout: Duration::from_millis(200), ..live.client_config() };
    live.cluster.kill(0);

    let log = Arc::new(Mutex::new(String::new()));
    let logged = log.clone();
    let layer = SequencerLayer::http_rpc(Client::new(config).unwrap(), name("orders"))
        .on_check_error(move |error| *log.lock() = error.to_string());
    let problem = send(&layer, &sequencer).await.unwrap_err();
    assert_eq!(problem["title"], "CANNOT_DECIDE");
    assert_eq!(problem["detail"], "could not check the sequencer; retry the request later");
    assert!(logged.lock().contains("did not respond in time"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debug_output_omits_the_sequencer() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let held = client.lock("orders").await.unwrap();
    let text = held.sequencer().await.unwrap();
    let verified = send(&SequencerLayer::http_rpc(client, name("orders")), &text).await.unwrap();
    let item = v1::CheckItem { sequencer: text.clone(), ..v1::CheckItem::default() };
    let claim = palisade_proto::convert::sequencer::claim(&item);
    let shown = format!("{held:?} {verified:?} {item:?} {claim:?} {:?}", sequencer_text::parse(&text));
    assert!(text.split('.').all(|part| !shown.contains(part)), "{shown}");
}
