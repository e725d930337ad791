//! A buffer whose address is a multiple of the block size. Writes that bypass the page cache require such an address.

use super::BLOCK;

/// A reusable buffer. It allocates one block more than a write needs, so that an aligned range always fits. Its size is
/// rounded up to a power of 2 and never shrinks. The largest writes make it 2 MiB.
#[derive(Default)]
pub(super) struct AlignedBuffer {
    memory: Vec<u8>,
}

impl AlignedBuffer {
    /// Copies `bytes` to an aligned address.
    pub(super) fn copy(&mut self, bytes: &[u8]) -> &[u8] {
        let size = bytes.len() + BLOCK;
        if self.memory.len() < size {
            self.memory = vec![0; size.next_power_of_two()];
        }
        let start = self.memory.as_ptr().align_offset(BLOCK);
        let aligned = &mut self.memory[start..start + bytes.len()];
        aligned.copy_from_slice(bytes);
        aligned
    }
}
