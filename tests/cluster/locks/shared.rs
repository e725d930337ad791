//! Tests shared locks. A reader is a shared holder, and a writer is an exclusive one.
//!
//! `caller` opens a session for unary calls. `acquire(number, locks, wait)` builds a request, where `TRY` means that it fails
//! instead of waiting.

use palisade_proto::v1;
use palisade_testkit::live::{Live, TRY, WAIT, eventually, insist, release};

use super::{acquire, caller, part};

fn shared(lock: &str) -> Vec<v1::LockPart> {
    vec![v1::LockPart { mode: v1::Mode::Shared.into(), ..part(lock) }]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_share_a_token_and_do_not_overtake_a_writer() {
    let mut live = Live::start(3).await;
    let [follower, other_follower] = live.followers().await;
    let (mut left, mut right) =
        (caller(&live, follower, "left").await, caller(&live, other_follower, "right").await);
    let first = left.acquire(acquire(1, shared("catalog"), TRY)).await.unwrap();
    let second = right.acquire(acquire(1, shared("catalog"), TRY)).await.unwrap();
    assert_eq!(first.parts[0].token, second.parts[0].token);
    assert!(first.grant_index < second.grant_index);

    // A writer waits, and a later reader waits behind it.
    let writer = caller(&live, follower, "writer").await;
    let write = acquire(1, vec![part("catalog")], WAIT);
    let write = tokio::spawn(writer.clone().wait_for(write));
    let queued = async |count: u64| {
        let status = live.status(follower).await?;
        (status.waiters == count).then_some(())
    };
    eventually("the writer waits", async || queued(1).await).await;
    let late = caller(&live, follower, "late").await;
    let late = tokio::spawn(late.wait_for(acquire(1, shared("catalog"), WAIT)));
    eventually("the late reader waits", async || queued(2).await).await;

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    assert!(!late.is_finished(), "the late reader must not overtake the writer");
    for (caller, grant) in [(&mut left, &first), (&mut right, &second)] {
        insist("the release", async || caller.release(release(grant)).await).await.unwrap();
    }
    let write_grant = write.await.unwrap().unwrap();
    let token = write_grant.parts[0].token;
    assert!(token > second.parts[0].token, "the writer's token must be higher than the readers' token");

    // The late reader gets the lock after the writer, with a new token.
    let mut writer = writer;
    writer.release(release(&write_grant)).await.unwrap();
    let late_grant = late.await.unwrap().unwrap();
    assert!(late_grant.token > token);
}
