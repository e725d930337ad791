//! Protects a value in the memory of this process from writes with stale fencing tokens.

use std::sync::{Mutex, MutexGuard};

use super::marks::Marks;
use super::{FenceStore, now};
use crate::admit::{HighWaterMark, Step};
use crate::error::FenceError;

/// A value and its high-water marks under one mutex. Both are lost when the process ends.
#[derive(Debug, Default)]
pub struct MemoryResource<T>(Mutex<(Marks, T)>);

impl<T> MemoryResource<T> {
    /// Creates a resource without high-water marks.
    pub fn new(data: T) -> Self {
        Self(Mutex::new((Marks::default(), data)))
    }

    /// Reads without a claim. Use it only if you don't write afterwards.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> Result<R, FenceError> {
        Ok(read(&self.inner()?.1))
    }

    /// Changes the data without checking a token. The conformance tests use it to show that their scenarios fail without a fence.
    #[cfg(any(test, feature = "conformance"))]
    #[doc(hidden)]
    pub fn write_without_fence<R>(&self, write: impl FnOnce(&mut T) -> R) -> Result<R, FenceError> {
        Ok(write(&mut self.inner()?.1))
    }

    fn inner(&self) -> Result<MutexGuard<'_, (Marks, T)>, FenceError> {
        self.0.lock().map_err(|_| FenceError::Poisoned)
    }
}

impl<T> FenceStore for MemoryResource<T> {
    type Data<'a> = T;
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        (): (),
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut T) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let mut inner = self.inner()?;
        let (marks, data) = &mut *inner;
        write(marks.apply(step)?, data)
    }
}
