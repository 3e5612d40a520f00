//! Removes bytes from a frame whose headers are not in the first buffer, by moving the rest of the frame forward.

use core::ffi::c_void;
use core::mem::MaybeUninit;

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::{bpf_loop, bpf_xdp_adjust_tail};
use sluice_abi::Feature;

use crate::barrier::opaque;
use crate::constants::enabled;
use crate::frame::Frame;

/// Bytes moved in one step. A power of two, limited by the 512 bytes of stack that all calls share.
const CHUNK: u64 = 64;

const CONTINUE: i64 = 0;
const STOP: i64 = 1;

#[repr(C)]
struct Shift {
    context: *mut xdp_md,
    to: u64,
    from: u64,
    end: u64,
}

/// Removes `count` bytes at `offset`. Returns 0 on failure.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn remove_bytes(context: *mut xdp_md, offset: u32, count: u32) -> u32 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let end = Frame::new(context).length() as u64;
    let mut shift = Shift { context, to: offset as u64, from: offset as u64 + count as u64, end };
    // SAFETY: the callback's argument is the shift, and the kernel provides a valid context.
    unsafe {
        bpf_loop((end / CHUNK) as u32 + 1, move_chunk as *mut c_void, (&raw mut shift).cast(), 0);
        (bpf_xdp_adjust_tail(context, -(count as i32)) == 0) as u32
    }
}

unsafe extern "C" fn move_chunk(number: u64, shift: *mut Shift) -> i64 {
    // SAFETY: `remove_bytes` passes its shift.
    let shift = unsafe { &*shift };
    let to = shift.to + number * CHUNK;
    let from = shift.from + number * CHUNK;
    if from >= shift.end {
        return STOP;
    }
    // The mask tells the verifier that the length is between 1 and CHUNK.
    let length = (opaque((shift.end - from).min(CHUNK) - 1) & (CHUNK - 1)) as u32 + 1;

    const WORDS: usize = CHUNK as usize / size_of::<u64>();
    let mut chunk = MaybeUninit::<[u64; WORDS]>::uninit();
    for word in 0..WORDS {
        // SAFETY: a word of the chunk. Volatile, or the compiler would call `memset`, which takes another stack frame.
        unsafe { chunk.as_mut_ptr().cast::<u64>().add(word).write_volatile(0) };
    }

    let frame = Frame::new(shift.context);
    let bytes = chunk.as_mut_ptr().cast::<u8>();
    if frame.load(from as u32, bytes, length) && frame.store(to as u32, bytes, length) {
        CONTINUE
    } else {
        STOP
    }
}
