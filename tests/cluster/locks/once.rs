//! Tests `once` and `hold_max` of the Rust client.

use std::time::Duration;

use palisade_client::{Client, EndReason, LostReason, OnceError, RecordError, ReleaseError, Run};
use palisade_testkit::live::{Live, eventually, name, soon};

use super::TTL;

async fn key_of_run(client: &Client, key: &str) -> Result<Option<String>, OnceError<&'static str>> {
    client.once("job", key, async |run| Ok(run.idempotency_key().to_owned())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_successful_run_is_recorded_also_for_the_program() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    assert_eq!(client.once("job", "a", async |_| Err::<(), _>("no")).await, Err(OnceError::Failed("no")));
    let other = client.clone();
    let panics =
        tokio::spawn(async move { other.once::<(), ()>("job", "a", async |_| panic!("on purpose")).await });
    assert!(panics.await.is_err());
    assert_eq!(key_of_run(&client, "a").await, Ok(Some("job:a".to_owned())));
    assert_eq!(key_of_run(&client, "a").await, Ok(None));

    for (key, command) in [("a", "false"), ("b", "true")] {
        let output = live.palisade().args(["lock", "job", "--once", key, "--", command]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(key_of_run(&client, "b").await, Ok(None));
    assert!(matches!(key_of_run(&client, " ").await, Err(OnceError::NotAcquired(_))));
    client.lock("job").await.unwrap().save_checkpoint("offset 17").await.unwrap();
    assert_eq!(
        key_of_run(&client, "c").await,
        Err(OnceError::NotStarted(RecordError::OtherCheckpoint(name("job"))))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_beyond_its_hold_max_is_repeated() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let request = client.lock("job").hold_max(Duration::from_secs(3)).lock_delay(Duration::ZERO);
    let result = request.once("a", async |run: &Run| Ok::<_, ()>(run.lost().await)).await;
    assert!(matches!(result, Err(OnceError::NotRecorded(RecordError::Lost(_)))), "{result:?}");
    assert_eq!(key_of_run(&client, "a").await, Ok(Some("job:a".to_owned())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overdue_lock_is_lost_without_the_cluster() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(3_600));
    let guard = client.lock("job").hold_max(Duration::from_secs(3)).lock_delay(TTL).await.unwrap();
    live.pause(0).await;
    assert_eq!(soon("the lock is lost", guard.lost()).await, LostReason::Ended(EndReason::Overdue));
    assert!(matches!(
        guard.release().await,
        Err(ReleaseError::NotHeld { ended: Some(EndReason::Overdue), .. })
    ));
    live.cluster.wake(0);
    let in_delay = async || client.get_lock(&name("job")).await.ok()?.slots.pop()?.lock_delay;
    eventually("the lock-delay begins", in_delay).await;
}
