//! Kills a client and starts it again. It gets its lock back immediately, without waiting for its old lease. For
//! this, the client keeps the key of its session in a state file, and the new process ends that session first.
#![cfg(target_os = "linux")] // Only Linux has the boot ID that proves the death of a process.

use std::time::Duration;

use palisade_client::{Client, ClientConfig, LockGuard, Session};
use palisade_host::LockedFile;
use palisade_testkit::live::{Live, eventually, hold, soon};
use tokio::runtime::{Builder, Runtime};

/// Stands for a client process. Dropping it ends all its tasks without any clean-up.
struct Process {
    runtime: Option<Runtime>,
}

impl Process {
    fn start() -> Self {
        Self { runtime: Some(Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()) }
    }

    async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        soon("the process finishes its work", self.runtime.as_ref().unwrap().spawn(work)).await.unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Ends the session whose key is in the state file, if there is one. Then opens a new session and acquires a lock.
async fn start_and_acquire(config: ClientConfig) -> (Client, Session, LockGuard) {
    let client = Client::new(config).unwrap();
    let session = client.replace_session().await.unwrap();
    let guard = hold(&session, "nightly").await;
    (client, session, guard)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_process_gets_its_lock_back_immediately() {
    let live = Live::start(3).await;
    let path = live.cluster.directory().join("client-state");
    let mut config = live.client_config().state_file(&path);
    // Much longer than this test, so the lock can't become free because the lease expires.
    config.ttl = Duration::from_secs(3_600);
    let first = Process::start();
    let (client, session, guard) = first.run(start_and_acquire(config.clone())).await;
    let (old, token) = (session.id(), guard.token());
    // The process must end first. Otherwise, dropping the guard would release the lock.
    drop(first);
    drop((client, session, guard));
    eventually("the state file is unlocked", async || LockedFile::take(&path).ok().map(drop)).await;

    let second = Process::start();
    let (_client, session, guard) = second.run(start_and_acquire(config)).await;
    assert!(session.id() > old && guard.token() > token);
    assert!(guard.check().is_ok());
}
