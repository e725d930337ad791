//! Runs the TLS handshakes of clients on a thread of their own.
//!
//! After a failover, thousands of clients may connect at once. On the request thread, their handshakes would delay the
//! heartbeats and the renewals of all clients that are already connected.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::Poll;

use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;

/// `None` if the thread couldn't be started. It has no I/O driver, because sockets stay with the runtime that accepted them.
static THREAD: LazyLock<Option<Handle>> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().build().ok()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("tls-handshakes".to_owned());
    thread.spawn(move || runtime.block_on(pending::<()>())).ok()?;
    Some(handle)
});

/// Drops a handshake as soon as its connection is dropped. Aborting the task isn't enough, because it may be far back in the
/// thread's queue. A flood of connections could then keep more sockets open than the port allows.
struct Cancel<F> {
    handshake: Arc<Mutex<Option<F>>>,
    task: AbortHandle,
}

impl<F> Drop for Cancel<F> {
    fn drop(&mut self) {
        self.task.abort();
        // If the mutex is locked, the task is running and will be dropped in a moment.
        if let Ok(mut handshake) = self.handshake.try_lock() {
            *handshake = None;
        }
    }
}

pub(super) async fn run_aside<F, T>(handshake: F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>> + Unpin + Send + 'static,
    T: Send + 'static,
{
    let Some(thread) = &*THREAD else { return handshake.await };
    let handshake = Arc::new(Mutex::new(Some(handshake)));
    let shared = handshake.clone();
    let task = thread.spawn(poll_fn(move |context| {
        let mut handshake = shared.lock().unwrap_or_else(PoisonError::into_inner);
        handshake.as_mut().map_or(Poll::Pending, |handshake| Pin::new(handshake).poll(context))
    }));
    let _cancel = Cancel { handshake, task: task.abort_handle() };
    task.await?
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_busy_handshake_blocks_neither_its_caller_nor_the_closing_of_others() {
        let mut context = Context::from_waker(Waker::noop());
        let (finish, finished) = mpsc::channel::<()>();
        let busy = async move { finished.recv_timeout(Duration::from_secs(30)).map_err(io::Error::other) };
        let mut busy = Box::pin(run_aside(Box::pin(busy)));
        assert!(busy.as_mut().poll(&mut context).is_pending());

        let socket = Arc::new(());
        let mut queued = Box::pin(run_aside(std::future::ready(Ok(socket.clone()))));
        assert!(queued.as_mut().poll(&mut context).is_pending());
        drop(queued);
        assert_eq!(Arc::strong_count(&socket), 1);

        finish.send(()).unwrap();
        busy.await.unwrap();
    }
}
