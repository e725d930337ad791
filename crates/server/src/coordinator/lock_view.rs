//! Converts a lock to its API message, and truncates the details of a very large lock. Otherwise one lock, for example with a
//! huge queue, could make a list or a watch snapshot too large for every client that reads it.
//!
//! Each slot in use is always shown, with its token and its first holder. Four kinds of details each have a budget of 1 MiB per
//! lock: further holders, texts (metadata and resource names), checkpoints, and waiters.

use palisade_core::ids::LockName;
use palisade_core::payload::Payload;
use palisade_core::table::{LockTable, SlotView};
use palisade_proto::{convert, v1};

/// Maximum bytes of each kind of detail.
const DETAIL_BYTES_MAX: usize = 1 << 20;
/// The approximate size of a holder or waiter without its texts.
const FIXED_BYTES: usize = 64;

/// The bytes that one kind of detail has used of its budget.
#[derive(Clone, Copy, Default)]
struct Budget(usize);

impl Budget {
    /// Counts `bytes`, and returns whether they still fit into the budget.
    fn add(&mut self, bytes: usize) -> bool {
        self.0 += bytes;
        self.0 <= DETAIL_BYTES_MAX
    }
}

/// Returns a lock as the API shows it, without the details that exceed their budget.
pub(crate) fn limited(table: &LockTable, name: &LockName) -> v1::Lock {
    // This view shares its texts with the table. Only the conversion copies them.
    let mut view = table.view(name);
    let [mut further_holders, mut texts, mut checkpoints, mut waiters] = [Budget::default(); 4];
    for slot in &mut view.slots {
        match slot {
            SlotView::Held { holders, .. } => {
                let sizes =
                    holders.iter().skip(1).map(|hold| FIXED_BYTES + hold.holder.client.as_str().len());
                let shown = 1 + sizes.take_while(|size| further_holders.add(*size)).count();
                holders.truncate(shown);
                for hold in holders {
                    if !texts.add(hold.options.metadata.as_bytes().len()) {
                        hold.options.metadata = Payload::default();
                    }
                }
            }
            SlotView::Delayed { delay, .. } => {
                let names = delay.resources.iter().chain(&delay.confirmed);
                if !texts.add(names.map(|name| name.as_str().len()).sum()) {
                    (delay.resources, delay.confirmed) = Default::default();
                }
            }
        }
    }
    view.checkpoints.retain(|(_, checkpoint)| checkpoints.add(checkpoint.data.as_bytes().len()));
    view.queue.retain(|waiter| {
        waiters.add(FIXED_BYTES + waiter.locks.iter().map(|lock| lock.as_str().len()).sum::<usize>())
    });
    convert::view::lock(&view, table.header().token_base, table.header().applied)
}
