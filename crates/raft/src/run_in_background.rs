//! Runs long work on a separate thread, for example encoding the whole lock table. The thread has a low priority, so
//! that requests don't wait for CPU time.

use std::io;
use std::thread;

use tokio::sync::oneshot;

/// The niceness of the thread, between the normal priority (0) and the lowest (19).
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Runs `work` on a new thread, and returns its result.
///
/// Callers pass `SnapshotStore::blocks` as `use_thread`. It is false for the store in memory and on a simulated disk.
/// Then `work` runs on the current thread, because a simulation must have only one thread to be repeatable.
pub(crate) async fn run_in_background<T: Send + 'static>(
    use_thread: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if !use_thread {
        return Ok(work());
    }
    let (done, result) = oneshot::channel();
    thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
        lower_priority();
        // This fails if the node has stopped.
        let _ = done.send(work());
    })?;
    result.await.map_err(|_| io::Error::other("the snapshot thread panicked"))
}

/// Lowers the priority of the current thread, if the system supports it.
fn lower_priority() {
    // Only Linux has priorities for single threads.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
}
