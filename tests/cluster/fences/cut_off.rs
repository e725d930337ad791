//! Tests a resource that watches floors at a node that loses its majority. The resource must keep rejecting the tokens that
//! were already stale.

use std::time::Duration;

use palisade_client::WatchedFloor;
use palisade_core::ids::{ClusterId, Slot};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;
use palisade_testkit::live::{Live, eventually, hold, name, soon};

use super::{Orders, TTL, floor, hold_and_forget, prefix};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_majority_keeps_rejecting_old_tokens() {
    let mut live = Live::start(3).await;
    let [node, other] = live.followers().await;
    let client = live.client_of(node);
    let floor_watch = client.watch_floors(&prefix(""));
    let (holder_client, mut raw) = (live.client(TTL), live.raw(other).await);
    let stale = hold_and_forget(&live, &mut raw, other, "cut/off", Duration::ZERO).await;
    let session = holder_client.open_session().await.unwrap();
    let held = hold(&session, "cut/held").await;
    let orders = Orders::new("cut/off", floor_watch.clone());
    // `stale` is a token that becomes stale when its lease expires. A token is also the index of its grant in the log.
    soon("the watch has the grant", floor_watch.reached(stale)).await.unwrap();
    orders.write(stale).unwrap();
    eventually("the lease expires", async || orders.rejects(stale).then_some(())).await;
    for peer in (0..3).filter(|peer| *peer != node) {
        live.cluster.kill(peer);
    }
    eventually("the watch reports that it has lost the cluster", async || {
        matches!(floor_watch.floor(&name("cut/off"), Slot(0)), WatchedFloor::Lost(_)).then_some(())
    })
    .await;
    assert!(orders.rejects(stale));
    // Without a majority, this holder can't expire either. So its floor is still its own token.
    assert_eq!(floor(&floor_watch, "cut/held"), Some(held.token().get()), "the floor must no longer rise");

    // A watch that starts only now also rejects the stale token. And the node still signs its floor, with which a fence can
    // raise its high-water mark.
    let new_watch = client.watch_floors_of(name("cut/off"));
    soon("the new watch has a snapshot", new_watch.reached(0)).await.unwrap();
    assert!(Orders::new("cut/off", new_watch).rejects(stale));
    let status = client.status(true).await.unwrap();
    let cluster: ClusterId = status.cluster_id.parse().unwrap();
    let verifier = Verifier::new(cluster, KeySet::from_jwks(&client.keys().await.unwrap()).unwrap());
    let signed = client.signed_floor(&name("cut/off"), Slot(0), stale).await.unwrap();
    let signed = verifier.floor(&signed.signed_floor).unwrap();
    let fence = Fence::new(MemoryResource::new(()), Scope::new(cluster, name("cut/off")));
    assert!(fence.raise_to_floor(&signed).unwrap().0.get() > stale);
    // The last argument is a log index that the node must have applied. The node signs no floor for an index that it hasn't
    // reached.
    let not_applied = client.signed_floor(&name("cut/off"), Slot(0), u64::MAX / 2).await;
    assert!(not_applied.is_err(), "{not_applied:?}");
}
