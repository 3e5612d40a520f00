//! Reads the fixed-size records of maps and plans from bytes with any alignment.

use bytemuck::Pod;

/// Ignores an incomplete record at the end.
pub(crate) fn records<T: Pod>(bytes: &[u8]) -> impl Iterator<Item = T> {
    bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned)
}
