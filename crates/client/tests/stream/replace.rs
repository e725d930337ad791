//! Tests `Client::replace_session`, with which a restarted process closes the session of its dead predecessor. The process
//! finds the secret key of that session in a state file, which each process locks while it runs.
#![cfg(target_os = "linux")] // Only Linux has the boot ID that proves the death of a process.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use palisade_client::{Client, ClientConfig, ConfigError, OpenError, Session};
use palisade_host::ManualClock;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::task::JoinHandle;

use crate::fake::{Node, Stream, client_with, finished, within_timeout};

/// A directory with a state file. It is removed at the end.
struct StateDir(PathBuf);

impl StateDir {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("palisade-replace-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a new directory");
        Self(path)
    }

    fn file(&self) -> PathBuf {
        self.0.join("state")
    }

    fn start_process(&self, node: &Node) -> Process {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let config = ClientConfig::new([node.address.clone()]).state_file(self.file());
        let entered = runtime.enter();
        let client = client_with(config, &Arc::new(ManualClock::default()));
        drop(entered);
        Process { runtime: Some(runtime), client: Some(client) }
    }
}

/// A client with its own runtime. Dropping it has the effect of `kill -9`: the client sends nothing more.
struct Process {
    runtime: Option<tokio::runtime::Runtime>,
    client: Option<Client>,
}

impl Process {
    fn replace(&self) -> JoinHandle<Result<Session, OpenError>> {
        let client = self.client.clone().expect("the process runs");
        self.runtime.as_ref().expect("the process runs").spawn(async move { client.replace_session().await })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        self.client = None;
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Returns the key of a request that opens a session.
fn key(request: &v1::Request) -> String {
    match &request.op {
        Some(Op::OpenSession(open)) => open.key.clone(),
        other => panic!("expected a request to open a session, but got {other:?}"),
    }
}

/// Waits until the state file is unlocked. The runtime of a dropped `Process` ends in the background, and keeps the
/// lock until then.
async fn wait_until_unlocked(dir: &StateDir) {
    within_timeout(async {
        while palisade_host::LockedFile::take(&dir.file()).is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Expects the two requests that end the session of a dead process. Responds to the first, `CloseSession`. The second,
/// `Unlock`, makes the session key unusable, so that a delayed request of the dead process can't open a session with it.
/// Returns that key and the unanswered `Unlock` request.
async fn next_unlock(stream: &mut Stream) -> (String, v1::Request) {
    let close = stream.next_request().await;
    assert!(matches!(close.op, Some(Op::CloseSession(_))), "{close:?}");
    stream.respond(&close, ResponseBody::CloseSession(v1::CloseSessionResponse {})).await;
    let request = stream.next_request().await;
    match &request.op {
        Some(Op::Unlock(unlock)) => (unlock.key.clone(), request),
        other => panic!("expected an unlock, but got {other:?}"),
    }
}

#[tokio::test]
async fn a_restarted_process_closes_the_earlier_session_first() {
    let (dir, mut node) = (StateDir::new(), Node::start().await);
    let first = dir.start_process(&node);
    let mut stream = node.accept_as_leader().await;
    let replacing = first.replace();
    let request = stream.next_request().await;
    let earlier = key(&request);
    stream.respond_opened(&request, 7).await;
    let session = finished(replacing).await.expect("an open session");
    let again = finished(first.replace()).await;
    assert!(
        matches!(again, Err(OpenError::StateFile { .. })),
        "the process already has a session: {again:?}"
    );
    drop(first);
    drop(session);
    wait_until_unlocked(&dir).await;

    let second = dir.start_process(&node);
    let mut stream = node.accept_as_leader().await;
    let replacing = second.replace();
    let (closed, request) = next_unlock(&mut stream).await;
    assert_eq!(closed, earlier);
    stream.respond(&request, ResponseBody::Unlock(v1::UnlockResponse {})).await;
    let request = stream.next_request().await;
    assert_ne!(key(&request), earlier);
    stream.respond_opened(&request, 9).await;
    assert_eq!(finished(replacing).await.expect("an open session").id().0, 9);
}

#[tokio::test]
async fn a_session_whose_process_died_before_the_response_is_closed() {
    let (dir, mut node) = (StateDir::new(), Node::start().await);
    let first = dir.start_process(&node);
    let mut stream = node.accept_as_leader().await;
    let replacing = first.replace();
    let unanswered = key(&stream.next_request().await);
    drop(first);
    drop(replacing);
    wait_until_unlocked(&dir).await;

    let second = dir.start_process(&node);
    let mut stream = node.accept_as_leader().await;
    let replacing = second.replace();
    let (closed, request) = next_unlock(&mut stream).await;
    assert_eq!(closed, unanswered);
    // The session has expired in the meantime.
    stream.refuse(&request, "SESSION_EXPIRED").await;
    let request = stream.next_request().await;
    assert_ne!(key(&request), unanswered);
    stream.respond_opened(&request, 9).await;
    assert_eq!(finished(replacing).await.expect("an open session").id().0, 9);
}

#[tokio::test]
async fn only_one_process_can_use_a_state_file() {
    let (dir, node) = (StateDir::new(), Node::start().await);
    let first = dir.start_process(&node);
    let config = ClientConfig::new([node.address.clone()]).state_file(dir.file());
    let second = Client::new(config);
    assert!(matches!(second, Err(ConfigError::StateFile { .. })), "{second:?}");
    drop(first);
}
