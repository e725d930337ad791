//! Tests the adapter for data in memory.

use palisade_core::held_lock::HeldLock;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{Subject, check};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;

/// The resource for the conformance tests: a list with one line per write.
struct Lines(Fence<MemoryResource<Vec<String>>>);

fn lines(scope: Scope) -> Lines {
    Lines(Fence::new(MemoryResource::new(Vec::new()), scope))
}

// Data and high-water marks are lost when the process ends, so there is nothing to reopen.
impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.0.claim(held)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.0.write(held, |lines| {
            lines.push(line.to_owned());
            Ok(())
        })
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.0.raise_to_floor(floor)
    }

    fn lines(&self) -> Vec<String> {
        self.0.adapter().read(Clone::clone).unwrap()
    }

    fn append_without_fence(&self, line: &str) {
        self.0.adapter().write_without_fence(|lines| lines.push(line.to_owned())).unwrap();
    }
}

#[test]
fn memory_passes_all_scenarios() {
    check(lines);
}

#[test]
fn memory_passes_random_runs() {
    super::random_runs("memory", lines);
}
