//! Tests what the Rust client and the commands do if their access token is replaced or refused.

use std::time::Duration;

use palisade_client::watch::{Filter, From};
use palisade_client::{AcquireError, CallError, Client, ClientConfig, Context, CredentialKind, WatchUpdate};
use palisade_testkit::live::{eventually, hold, name, soon};

use super::client::{assert_all_refused, client_with_long_timeout};
use super::contexts::exits_with;
use super::principals::{WORKER, principal, rights, start_with_worker};

/// Returns a new access token for the worker.
async fn renew(root: &Client, overlap: Duration) -> String {
    root.renew_principal(&principal(WORKER), CredentialKind::AccessToken, overlap).await.unwrap().access_token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_watches_survive_a_renewed_access_token() {
    let (live, root, mut token) = start_with_worker(3, &[]).await;
    let file = live.context_file(&token);
    let client = client_with_long_timeout(ClientConfig::from_context_file(&file).unwrap());
    let session = soon("a session", client.open_session()).await.unwrap();
    let kept = hold(&session, "orders/kept").await;
    let mut watch = client.watch(Filter::Lock(name("orders/kept")), From::Snapshot);
    soon("a snapshot", watch.next()).await.unwrap();

    let renewals = async {
        for _ in 0..3 {
            let old = std::mem::replace(&mut token, renew(&root, Duration::from_secs(3)).await);
            live.context(&token).write(&file).unwrap();
            for node in 0..3 {
                let http = live.http_as(node, Some(&old));
                let is_refused = async || (http.get("/v1/list_locks").await?.status == 401).then_some(());
                eventually("the old access token is refused", is_refused).await;
            }
        }
    };
    // Requests of each kind are on their way when the old access token stops being valid.
    let work = async {
        loop {
            let lock = name("orders/busy");
            let (guard, opened, read) =
                tokio::join!(hold(&session, "orders/busy"), client.open_session(), client.get_lock(&lock));
            read.unwrap();
            let (released, closed) = tokio::join!(guard.release(), opened.unwrap().close());
            released.unwrap();
            closed.unwrap();
        }
    };
    tokio::select! {
        () = renewals => {}
        () = work => {}
    }
    soon("the release", kept.release()).await.unwrap();
    let entry = async { while !matches!(watch.next().await.unwrap(), WatchUpdate::Entry(_)) {} };
    soon("the watch reports the release", entry).await;
}

/// The worker's access token becomes invalid before its file has the new one. A waiting acquire must fail. When the new access
/// token arrives, the session must still hold its other lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_access_token_ends_waits_but_keeps_the_session() {
    let (live, root, token) = start_with_worker(1, &[]).await;
    let file = live.cluster.directory().join("token");
    std::fs::write(&file, token).unwrap();
    let context = Context { token: None, token_file: Some(file.clone()), ..live.root_context() };
    let session =
        soon("a session", client_with_long_timeout(ClientConfig::from_context(context)).open_session())
            .await
            .unwrap();
    let kept = hold(&session, "orders/kept").await;
    let other = root.open_session().await.unwrap();
    let _taken = hold(&other, "orders/taken").await;

    let replace = async {
        eventually("the worker waits", async || (live.status(0).await?.waiters > 0).then_some(())).await;
        // With `command > file`, a shell empties the file before the command runs. The client must cope with the empty file.
        std::fs::write(&file, "").unwrap();
        renew(&root, Duration::ZERO).await
    };
    let (waited, token) =
        tokio::join!(soon("the wait ends", session.lock(name("orders/taken")).acquire()), replace);
    assert!(
        matches!(&waited, Err(AcquireError::Refused { name, .. }) if name == "UNAUTHENTICATED"),
        "{waited:?}"
    );

    std::fs::write(&file, token).unwrap();
    eventually("the wait is cancelled", async || (live.status(0).await?.waiters == 0).then_some(())).await;
    soon("the release", kept.release()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_without_the_right_fails_until_it_is_allowed() {
    let (live, root, token) = start_with_worker(1, &[]).await;
    let client = client_with_long_timeout(ClientConfig::from_context(live.context(&token)));
    let floors = client.watch_floors_of(name("billing"));
    let mut watch = client.watch(Filter::Lock(name("billing")), From::Snapshot);
    for error in [soon("an error", floors.reached(0)).await.err(), soon("an error", watch.next()).await.err()]
    {
        assert!(
            matches!(&error, Some(CallError::Refused { name, .. }) if name == "PERMISSION_DENIED"),
            "{error:?}"
        );
    }
    root.allow(&principal(WORKER), &rights(&["fence billing", "observe billing"])).await.unwrap();
    eventually("the floors arrive", async || floors.reached(0).await.ok()).await;
    eventually("the watch works", async || watch.next().await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_without_access_fail_and_say_why() {
    let (live, _root, token) = start_with_worker(1, &[]).await;
    assert_all_refused(live.context("wrong"), "UNAUTHENTICATED").await;
    let (wrong, worker) = (live.context_file("wrong"), live.context_file(&token));
    for (context, line, code, expected) in [
        (&wrong, "status --wait-ready", 4, wrong.to_str().unwrap()),
        (&wrong, "locks", 4, "UNAUTHENTICATED"),
        (&wrong, "lock a true", 125, "UNAUTHENTICATED"),
        (&worker, "who billing", 4, "may not"),
        (&worker, "bench grant", 4, "may not acquire bench/"),
        (&worker, "drill billing -- true", 4, "may not"),
    ] {
        let printed =
            exits_with(code, live.palisade_as(context).args(["--timeout", "60s"]).args(line.split(' ')));
        assert!(printed.contains(expected), "{line}: {printed}");
    }
}
