//! Bounds-checked access to the frame's bytes, in whichever buffer the driver put them.

#[cfg(feature = "tc")]
#[path = "frame/tc.rs"]
mod hook;
#[cfg(not(feature = "tc"))]
#[path = "frame/xdp.rs"]
mod hook;

use core::mem::MaybeUninit;
use core::ptr::read_volatile;

use crate::barrier::computed;
use crate::constants::lacks_ethernet;
#[cfg(feature = "tc")]
pub use hook::pull;
pub use hook::{Context, interface};

/// The interface of test runs. No program is ever attached to it.
pub const LOOPBACK: u32 = 1;

/// Covers every header offset: 22 bytes of Ethernet and tags, an IP header and eight extension headers.
pub const OFFSET_MASK: usize = 0x7fff;

/// Covers every offset of an IP header: 14 bytes of Ethernet and two VLAN tags. The mask shows the verifier that the offset is small.
pub const NETWORK_MASK: usize = 0x1f;

/// The verifier rejects misaligned stack accesses, and packed headers have no alignment of their own.
#[repr(C, align(8))]
struct Aligned<T>(T);

#[derive(Clone, Copy)]
pub struct Frame {
    context: *mut Context,
    access: Access,
}

/// How [`Frame::read`] and `Frame::write` reach the bytes. Always a constant, so only one way is compiled in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Directly if possible, else by a helper call. The verifier walks both ways of every access, which can multiply.
    Either,
    /// Directly, for a caller that has checked the length of the first buffer.
    FirstBuffer,
    /// By a helper call, which works for any buffer.
    Helper,
    /// Directly, with offsets from an address in the first buffer. The bytes below the offset `checked` need no bounds check.
    From { start: *mut u8, checked: usize },
}

impl Frame {
    #[inline(always)]
    pub fn new(context: *mut Context) -> Frame {
        Frame { context, access: Access::Either }
    }

    #[inline(always)]
    pub fn by(self, access: Access) -> Frame {
        Frame { access, ..self }
    }

    #[inline(always)]
    pub fn context(self) -> *mut Context {
        self.context
    }

    /// Returns the total length of all buffers.
    #[inline(always)]
    pub fn length(self) -> u32 {
        hook::length(self.context)
    }

    /// Returns the length of the first buffer.
    #[inline(always)]
    pub fn first_length(self) -> u32 {
        // SAFETY: the kernel provides a valid context.
        unsafe {
            let data = read_volatile(&raw const (*self.context).data);
            read_volatile(&raw const (*self.context).data_end) - data
        }
    }

    /// Returns the start and the end of the first buffer. The reads are volatile, so that each check uses pointers that the verifier
    /// recognises as packet pointers.
    #[inline(always)]
    pub fn bounds(self) -> (*mut u8, *mut u8) {
        // SAFETY: the kernel provides a valid context.
        unsafe {
            let start = read_volatile(&raw const (*self.context).data) as usize;
            let end = read_volatile(&raw const (*self.context).data_end) as usize;
            (start as *mut u8, end as *mut u8)
        }
    }

    /// Returns the outermost VLAN tag if it is in the packet's metadata instead of the frame.
    #[inline(always)]
    pub fn outer_tag(self) -> Option<u16> {
        hook::outer_tag(self.context)
    }

    /// Whether the frame holds several segments with one header (GRO or GSO).
    #[inline(always)]
    pub fn is_merged(self) -> bool {
        hook::is_merged(self.context)
    }

    /// Returns a pointer to a header that lies wholly in the first buffer. `T` is packed, or a number read unaligned.
    /// `None` does not mean that the frame is too short, so only a fast path with a fallback may use this.
    #[inline(always)]
    pub fn header<T>(self, offset: usize) -> Option<*mut T> {
        let (start, end) = self.bounds();
        let header = start as usize + offset;
        if header + size_of::<T>() > end as usize { None } else { Some(header as *mut T) }
    }

    /// Reads a header from any buffer. Returns `None` if the frame ends before the header does.
    #[inline(always)]
    pub fn read<T: Copy>(self, offset: usize) -> Option<T> {
        if let Some(header) = self.direct::<T>(offset) {
            // SAFETY: the header lies within the first buffer.
            return Some(unsafe { header.read_unaligned() });
        }
        if !matches!(self.access, Access::Either | Access::Helper) {
            return None;
        }

        let mut value = MaybeUninit::<Aligned<T>>::uninit();
        let is_loaded = self.load(offset as u32, value.as_mut_ptr().cast(), size_of::<T>() as u32);
        // SAFETY: the helper filled every byte of `T`, which is plain data.
        is_loaded.then(|| unsafe { value.assume_init_ref().0 })
    }

    /// Returns a pointer to a header, if the frame's [`Access`] allows that and the header is in the first buffer.
    #[inline(always)]
    fn direct<T>(self, offset: usize) -> Option<*mut T> {
        match self.access {
            _ if lacks_ethernet() => None,
            Access::Helper => None,
            Access::From { start, checked } if offset + size_of::<T>() <= checked => {
                Some(start.wrapping_add(offset).cast())
            }
            Access::From { start, .. } => self.header_from(start, offset),
            _ => self.header(offset),
        }
    }

    /// Like [`Frame::header`], with an offset from an address in the first buffer.
    #[inline(always)]
    pub fn header_from<T>(self, start: *mut u8, offset: usize) -> Option<*mut T> {
        // The compiler could otherwise split off a negative constant, which Linux 6.1 rejects.
        let offset = computed(offset as u64) as usize;
        let header = computed(start.wrapping_add(offset) as u64) as usize;
        // SAFETY: the kernel provides a valid context.
        let end = unsafe { read_volatile(&raw const (*self.context).data_end) } as usize;
        (header + size_of::<T>() <= end).then_some(header as *mut T)
    }

    /// Writes a header to any buffer. Returns `None` if the frame ends before the header does.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn write<T: Copy>(self, offset: usize, value: T) -> Option<()> {
        if let Some(destination) = self.direct::<T>(offset) {
            // SAFETY: the destination lies within the first buffer.
            unsafe { destination.write_unaligned(value) };
            return Some(());
        }
        if !matches!(self.access, Access::Either | Access::Helper) {
            return None;
        }

        let mut destination = MaybeUninit::<Aligned<T>>::uninit();
        // SAFETY: the destination is aligned and as large as `T`. Volatile, or the compiler joins fields into misaligned stores.
        unsafe { destination.as_mut_ptr().cast::<T>().write_volatile(value) };
        let is_stored = self.store(offset as u32, destination.as_ptr().cast(), size_of::<T>() as u32);
        if is_stored { Some(()) } else { None }
    }

    /// Like [`Frame::write`]. The words go to the frame one by one, and not through the stack.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn write_words<T: Copy, const WORDS: usize>(self, offset: usize, words: [T; WORDS]) -> Option<()> {
        let Some(destination) = self.direct::<[T; WORDS]>(offset) else { return self.write(offset, words) };
        for (position, word) in words.into_iter().enumerate() {
            // SAFETY: the destination lies within the first buffer.
            unsafe { destination.cast::<T>().add(position).write_unaligned(word) };
        }
        Some(())
    }

    /// Swaps the two MAC addresses for a reply. Each consists of three 16-bit words.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn swap_macs(self) -> Option<()> {
        let [a, b, c, d, e, f] = self.read::<[u16; 6]>(0)?;
        self.write(0, [d, e, f, a, b, c])
    }

    /// Copies bytes into any buffer of the frame. Returns false if the frame is too short.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn store(self, offset: u32, bytes: *const u8, length: u32) -> bool {
        hook::store(self.context, offset, bytes, length)
    }

    /// Copies bytes from any buffer of the frame. Returns false if the frame is too short.
    #[inline(always)]
    pub fn load(self, offset: u32, bytes: *mut u8, length: u32) -> bool {
        hook::load(self.context, offset, bytes, length)
    }

    /// Copies the first `length` bytes, which always begin with an Ethernet header. Returns false if the frame is too short.
    #[inline(always)]
    pub fn load_start(self, bytes: *mut u8, length: u32) -> bool {
        hook::load_start(self.context, bytes, length)
    }
}
