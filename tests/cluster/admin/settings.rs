//! Changes settings from several admins at once.

use palisade_proto::v1;
use palisade_testkit::live::Live;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_of_different_settings_all_take_effect() {
    let live = Live::start(1).await;
    let (first, second) = (live.client_of(0), live.client_of(0));
    for turn in 1..=20 {
        let (delay, waiters) = (Some(20_000 + u64::from(turn)), Some(5_000 + turn));
        let (one, other) = tokio::join!(
            first.set_settings(v1::Settings { lock_delay_default_ms: delay, ..v1::Settings::default() }),
            second.set_settings(v1::Settings { waiters_per_lock_max: waiters, ..v1::Settings::default() }),
        );
        one.and(other).unwrap();
        let settings = first.settings().await.unwrap().settings.unwrap();
        assert_eq!((settings.lock_delay_default_ms, settings.waiters_per_lock_max), (delay, waiters));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_in_one_frame_take_effect_in_order() {
    let live = Live::start(1).await;
    let (mut raw, client) = (live.raw(0).await, live.client_of(0));
    for turn in 0..10 {
        let values = [20_000 + turn, 21_000 + turn];
        let requests = values.map(|delay| {
            let settings =
                Some(v1::Settings { lock_delay_default_ms: Some(delay), ..v1::Settings::default() });
            raw.request(0, v1::request::Op::SetSettings(v1::SetSettingsRequest { settings }))
        });
        let tags = [requests[0].tag, requests[1].tag];
        raw.send(v1::ClientFrame { requests: requests.into(), ..v1::ClientFrame::default() }).await;
        for tag in tags {
            raw.response(tag).await;
        }
        assert_eq!(client.settings().await.unwrap().settings.unwrap().lock_delay_default_ms, Some(values[1]));
    }
}
