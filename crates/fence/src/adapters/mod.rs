//! Connects fences to stores. Each adapter keeps the highest accepted tokens (high-water marks) in the same store as the data.
//! To add a store, implement `FenceStore`.
//!
#![cfg_attr(not(doctest), doc = include_str!("mod.md"))]

mod busy;
pub mod file;
mod folders;
mod marks;
pub mod memory;
#[cfg(feature = "object-store")]
pub mod object;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "sled")]
pub mod sled;
#[cfg(feature = "sqlite")]
pub mod sqlite;
#[cfg(any(feature = "object-store", feature = "sqlite"))]
mod warning;

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::{self, Thread};

use crate::admit::{HighWaterMark, Step};
use crate::error::FenceError;

/// A store that keeps data together with the high-water marks of its locks.
///
/// The store only has to run `step` atomically. [`Fence`](crate::fence::Fence) does everything else: it checks cluster, lock,
/// slot and mode, looks up the token floor, counts decisions, and reports rejected holders. The [module](self) shows a
/// complete implementation.
///
/// `T` is what callers pass to each step, usually their own database transaction. It is `()` if the store runs its own.
pub trait FenceStore<T = ()> {
    /// The data that a write changes, for example the content of a file. `()` if callers write through their transaction.
    type Data<'a>: ?Sized;

    /// The return type of the methods of `Fence`, where `F` is the future that does the work. An async store sets it to `F`, so
    /// callers await it. A synchronous store sets it to `F::Output`, so callers get the result directly.
    type Answer<F: Future>;

    /// Returns `step` if callers have to await it, or [`now`]`(step)` if the store is synchronous.
    fn answer<F: Future>(step: F) -> Self::Answer<F>;

    /// Reads the high-water mark of `step.key`, passes it to [`Step::next`], stores the mark that this returns, and calls `write`
    /// with the new mark. All of this must be atomic: no other step for the same key may run in between.
    ///
    /// - The mark must be as durable as the data.
    /// - If the mark can't be read, return an error. Treating it as missing would accept every stale token.
    /// - If `write` fails, the store may keep the raised mark. That is safe, because it only rejects the tokens of earlier
    ///   holders.
    /// - The store may call `write` again if the first call had no effect because of a conflict with another write.
    fn step<R>(
        &self,
        transaction: T,
        step: &Step,
        write: impl FnMut(Option<HighWaterMark>, &mut Self::Data<'_>) -> Result<R, FenceError>,
    ) -> impl Future<Output = Result<R, FenceError>>;
}

/// The return type of the methods of a `Fence<S>`: a result if the store `S` is synchronous, and otherwise the future `F`. `T` is
/// the type of the transaction. See [`FenceStore::Answer`].
pub type Answer<S, T, F> = <S as FenceStore<T>>::Answer<F>;

/// Blocks this thread until the future is complete, and returns its output. Synchronous stores use it in `FenceStore::answer`, so
/// that their callers need no async runtime, although `FenceStore::step` is async.
pub fn now<F: Future>(step: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Arc::new(Unpark(thread::current())).into();
    let mut step = pin!(step);
    loop {
        match step.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
