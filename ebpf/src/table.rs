//! Direct access to a plan table, which is a single map value at a known address. See
//! `ebpf/abi/src/table.rs`.

use core::cell::UnsafeCell;
use core::marker::PhantomData;

use crate::barrier::opaque;
use crate::constants::last;

/// A placeholder in its own ELF section. The loader sets the section's real size.
#[repr(transparent)]
pub struct Table<T, const NUMBER: usize> {
    first: UnsafeCell<u64>,
    of: PhantomData<T>,
}

// SAFETY: the table is not written while programs use it.
unsafe impl<T, const NUMBER: usize> Sync for Table<T, NUMBER> {}

impl<T: 'static, const NUMBER: usize> Table<T, NUMBER> {
    pub const fn new() -> Table<T, NUMBER> {
        Table { first: UnsafeCell::new(0), of: PhantomData }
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
        let place = opaque((index & last::<NUMBER>()) as u64);
        // Without the barrier, the compiler would assume that the table has the placeholder's size.
        let first = opaque(self.first.get() as u64);
        // SAFETY: the loader sizes the table to match the mask.
        unsafe { &*((first + place * size_of::<T>() as u64) as *const T) }
    }
}
