//! Random numbers that depend only on a seed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use palisade_host::Entropy;

/// A sequence of random numbers. Each user has its own, so that a change in one user doesn't change the numbers of others.
#[derive(Debug)]
pub(crate) struct Dice(AtomicU64);

impl Dice {
    /// Each `name` gives other numbers for the same seed.
    pub(crate) fn new(seed: u64, name: &str) -> Self {
        Self(AtomicU64::new(name.bytes().fold(mix(seed), |state, byte| mix(state ^ u64::from(byte)))))
    }

    pub(crate) fn below(&self, limit: u64) -> u64 {
        self.next() % limit
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Returns a time from `min` to below `max` milliseconds.
    pub(crate) fn millis(&self, min: u64, max: u64) -> Duration {
        Duration::from_millis(min + self.below(max - min))
    }

    pub(crate) fn next(&self) -> u64 {
        mix(self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed))
    }
}

impl Entropy for Dice {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// One step of splitmix64 (Steele, Lea and Flood 2014).
fn mix(state: u64) -> u64 {
    let mut z = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
