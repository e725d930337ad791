//! Keeps the TLS handshakes of clients from delaying other work.
//!
//! After a failover, thousands of clients may connect at once. If their handshakes were ordinary tasks, the heartbeats and the
//! renewals of all connected clients would queue behind them. So a node with several I/O threads lets only a few handshakes
//! into their queues at a time, and any other node runs them on a thread of their own.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::Poll;

use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, yield_now};

/// Limits the handshakes that are queued on the I/O threads. Other tasks wait a few milliseconds for this many.
static TURNS: Semaphore = Semaphore::const_new(TURNS_MAX);
const TURNS_MAX: usize = 16;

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

pub(super) async fn run<F, T>(handshake: F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>> + Unpin + Send + 'static,
    T: Send + 'static,
{
    if Handle::current().metrics().num_workers() > 1 {
        run_in_turns(handshake).await
    } else {
        run_aside(handshake).await
    }
}

/// Takes a turn for each step of a handshake. It holds none while it waits for the client, which may be silent.
async fn run_in_turns<F: Future + Unpin>(mut handshake: F) -> F::Output {
    loop {
        let mut turn = Some(TURNS.acquire().await);
        yield_now().await;
        let step = poll_fn(|context| match turn.take() {
            Some(_turn) => Pin::new(&mut handshake).poll(context).map(Some),
            // The socket has woken this task, so the next step is due.
            None => Poll::Ready(None),
        });
        if let Some(output) = step.await {
            return output;
        }
    }
}

async fn run_aside<F, T>(handshake: F) -> io::Result<T>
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
    use std::collections::HashSet;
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn handshakes_use_both_io_threads_but_let_other_tasks_pass() {
        let silent =
            Vec::from_iter((0..2 * TURNS_MAX).map(|_| tokio::spawn(run(pending::<io::Result<()>>()))));
        let (step, mut steps) = tokio::sync::mpsc::unbounded_channel();
        let count = 40 * TURNS_MAX;
        for _ in 0..count {
            let step = step.clone();
            tokio::spawn(run(Box::pin(async move {
                std::thread::sleep(Duration::from_millis(1));
                step.send(Some(std::thread::current().id())).map_err(io::Error::other)
            })));
        }
        tokio::spawn(async move { step.send(None) });
        let mut order = Vec::new();
        while let Some(thread) = steps.recv().await {
            order.push(thread);
        }
        assert_eq!(HashSet::<_>::from_iter(order.iter().flatten()).len(), 2);
        assert!(order[..count / 2].contains(&None));
        assert!(!silent.iter().any(|task| task.is_finished()));
    }
}
