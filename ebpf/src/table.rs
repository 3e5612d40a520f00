//! Direct access to the plan's tables, which lie in one map value at a known address. See `ebpf/abi/src/table.rs`.

use core::marker::PhantomData;

use crate::barrier::opaque;
use crate::constants::{last, table_offset};

/// A placeholder. The loader sets the section's real size.
#[unsafe(no_mangle)]
#[unsafe(link_section = ".data.tables")]
static mut TABLES: u64 = 0;

pub struct Table<T, const NUMBER: usize>(PhantomData<T>);

impl<T: 'static, const NUMBER: usize> Table<T, NUMBER> {
    pub const fn new() -> Table<T, NUMBER> {
        Table(PhantomData)
    }

    /// Whether the table is missing or has only one element.
    #[inline(always)]
    pub fn is_absent(&self) -> bool {
        last::<NUMBER>() == 0
    }

    /// Returns the element at `index`, wrapping around if it is out of range. The mask proves to the verifier
    /// that the access is in bounds.
    #[inline(always)]
    pub fn get(&self, index: u32) -> &'static T {
        let position = opaque((index & last::<NUMBER>()) as u64);
        // Without the barrier, the compiler would assume that the table has the placeholder's size.
        let table_start = opaque(&raw const TABLES as u64) + table_offset::<NUMBER>() as u64;
        // SAFETY: the loader sizes the table to match the mask.
        unsafe { &*((table_start + position * size_of::<T>() as u64) as *const T) }
    }
}
