//! Lets a holder die and then kills the leader during the lock-delay. The new leader must neither shorten the lock-delay nor
//! start it again.

use std::process::Stdio;
use std::time::{Duration, Instant};

use palisade_client::AcquireError;
use palisade_proto::v1::request::Op;
use palisade_testkit::live::{
    Live, TRY, acquire, assert_in_time, eventually, hold, holder, name, open_session, soon,
};

/// The lock-delay of the killed holder. The leader must be killed before it has passed.
const LOCK_DELAY: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_change_does_not_shorten_the_lock_delay() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let lock = name("orders");

    let mut process = live
        .palisade()
        .args(["lock", "orders", "--ttl", "2s", "--lock-delay", "4s"])
        .args(["--", "sleep", "1000"])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let old_token = eventually("the holder has the lock", async || {
        holder(&client.get_lock(&lock).await.unwrap()).map(|(_, token)| token)
    })
    .await;
    process.kill().unwrap();
    process.wait().unwrap();

    // The test can't see exactly when the lock-delay starts. But it starts after `last_held`, which is when the test sent the
    // last request that still found the lock held.
    let mut last_held = Instant::now();
    let lock_delay = eventually("the session expires", async || {
        let sent = Instant::now();
        match session.lock(lock.clone()).try_now().acquire().await {
            Err(AcquireError::Held { .. }) => {
                last_held = sent;
                None
            }
            Err(AcquireError::InLockDelay { lock_delay, .. }) => Some(lock_delay),
            other => panic!("{other:?}"),
        }
    })
    .await;
    assert_eq!(lock_delay, LOCK_DELAY);

    let waiter = client.open_session().await.unwrap();
    let waiting = tokio::spawn(async move {
        let guard = hold(&waiter, "orders").await;
        (guard, Instant::now())
    });
    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    // If the lock-delay has passed before the kill, the checks below still hold, but prove less.
    assert_in_time("killing the leader during the lock-delay", last_held.elapsed(), LOCK_DELAY);
    live.leader_after(term).await;
    // The waiter can get the lock at any time from now on.
    let view = client.get_lock(&lock).await.unwrap();
    if !waiting.is_finished() {
        let slot = &view.slots[0];
        assert!(slot.lock_delay.is_some() || slot.held.is_some(), "{view:?}");
    }
    let (guard, granted_at) = soon("the waiter is granted", waiting).await.unwrap();
    let unavailable = granted_at - last_held;
    assert!(unavailable >= LOCK_DELAY, "granted after {unavailable:?}");
    assert!(guard.token().get() > old_token);
    guard.release().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_change_does_not_restart_the_lock_delay() {
    let mut live = Live::start(3).await;
    let (node, term) = live.leader_and_term().await;
    let dying = open_session(live.channel(node), Duration::from_secs(2), "dying").await;
    let mut raw = live.raw(node).await;
    raw.bind(&dying).await;
    let mut request = acquire(1, "orders", TRY);
    request.locks[0].lock_delay_ms = Some(60_000);
    raw.ask(dying.id, Op::Acquire(request)).await;

    let client = live.client(Duration::from_secs(60));
    let remaining = async || {
        let view = client.get_lock(&name("orders")).await.ok()?;
        Some(view.slots.first()?.lock_delay.as_ref()?.remaining_ms)
    };
    eventually("3 s of the lock-delay have passed", async || {
        remaining().await.filter(|remaining| *remaining < 57_000)
    })
    .await;
    live.cluster.kill(node);
    live.leader_after(term).await;
    let left = eventually("the new leader shows the lock-delay", remaining).await;
    // If the new leader had restarted the lock-delay, about 60 s would be left. Instead, it counts from the time when it
    // applied the expiry as a follower. That was a little later than at the old leader, so slightly more than 57 s may be left.
    assert!(left < 58_500, "{left} ms are left");
    client.close().await;
}
