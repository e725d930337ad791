//! Tests the metadata of a holder, and the checkpoint that a holder saves for the next one. Both must survive a change of
//! leader.
//!
//! `caller` opens a session for unary calls. `acquire(number, locks, wait)` builds a request, where `TRY` means that it fails
//! instead of waiting. `insist` repeats a call after transient errors, such as a missing leader.

use palisade_proto::v1;
use palisade_testkit::live::{Live, TRY, eventually, insist, release, status_name};
use serde_json::json;

use super::{acquire, caller, part};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_holder_gets_the_checkpoint() {
    let mut live = Live::start(3).await;
    let [follower, other_follower] = live.followers().await;
    let mut holder = caller(&live, follower, "first").await;
    let request =
        v1::AcquireRequest { metadata: "10.0.0.7:80".to_owned(), ..acquire(1, vec![part("primary")], TRY) };
    let grant = holder.acquire(request).await.unwrap();
    let token = grant.parts[0].token;
    let number = grant.number;
    let checkpoint = v1::SetCheckpointRequest {
        number,
        lock: "primary".to_owned(),
        token,
        revision: 1,
        checkpoint: "page 7".to_owned(),
        ..v1::SetCheckpointRequest::default()
    };
    assert_eq!(holder.set_checkpoint(checkpoint.clone()).await.unwrap(), 1);
    let metadata = v1::SetMetadataRequest {
        number,
        token,
        revision: 2,
        metadata: "10.0.0.7:8080".to_owned(),
        ..v1::SetMetadataRequest::default()
    };
    assert_eq!(holder.set_metadata(metadata.clone()).await.unwrap(), 2);

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    // A delayed request with an older revision has no effect. Its response has the current revision, 2.
    let late = v1::SetMetadataRequest { revision: 1, metadata: "10.0.0.6:80".to_owned(), ..metadata.clone() };
    assert_eq!(insist("a late copy", async || holder.set_metadata(late.clone()).await).await.unwrap(), 2);
    let answer = eventually("the lock", async || {
        let answer = live.http(other_follower).get("/v1/get_lock?lock=primary").await?;
        (answer.status == 200).then(|| answer.json())
    })
    .await;
    let slot = &answer["lock"]["slots"][0];
    assert_eq!(slot["held"]["holders"][0]["metadata"], "10.0.0.7:8080");
    assert_eq!((&slot["checkpoint"], &slot["checkpoint_token"]), (&json!("page 7"), &json!(token)));

    insist("the release", async || holder.release(release(&grant)).await).await.unwrap();
    let mut next = caller(&live, follower, "second").await;
    let next_grant = next.acquire(acquire(1, vec![part("primary")], TRY)).await.unwrap();
    let previous = next_grant.parts[0].previous.clone().unwrap();
    assert_eq!((previous.ended(), previous.client.as_str()), (v1::EndReason::Released, "first"));
    assert_eq!(
        (previous.checkpoint.as_str(), previous.token, previous.checkpoint_token),
        ("page 7", token, token)
    );

    // Requests of the previous holder fail.
    for status in [
        holder.set_checkpoint(v1::SetCheckpointRequest { revision: 9, ..checkpoint }).await.unwrap_err(),
        holder.set_metadata(v1::SetMetadataRequest { revision: 9, ..metadata }).await.unwrap_err(),
    ] {
        assert_eq!(status_name(&status), "ALREADY_ENDED", "{status}");
    }
}
