//! Challenges a SYN in the generated fast path. The agent copies the instructions of these programs into it.
//!
//! Each takes the address of an IP header that the fast path has checked, together with the TCP header behind it. It returns the
//! verdict, or [`UNDECIDED`] for a SYN that may pass.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::REPLIES_PER_NETWORK;
use sluice_abi::defence_result::UNDECIDED;

use super::permit::take_permit;
use super::reply::{TCP_HEADER, finish, ipv4_header, ipv6_header, tcp_header};
use super::segment::Segment;
use super::trust::Trust;
use crate::barrier::computed;
use crate::frame::{Access, Frame};
use crate::packet::mapped;
use crate::source_bucket::SourceBucket;

#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_challenge_v4(context: *mut xdp_md, network: *mut u8) -> u32 {
    decide::<false>(context, Headers(network))
}

#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_challenge_v6(context: *mut xdp_md, network: *mut u8) -> u32 {
    decide::<true>(context, Headers(network))
}

#[inline(always)]
fn decide<const IS_V6: bool>(context: *mut xdp_md, headers: Headers) -> u32 {
    // Reading the headers again for each step takes less stack than keeping them.
    let (transport, read) =
        (if IS_V6 { 40 } else { 20 }, || Headers(computed(headers.0 as u64) as *mut u8).segment(IS_V6));
    let attempt = read().attempt(u32::from_be(headers.read(transport + 4)));
    attempt.prefetch();
    let (bucket, trust) = (read().reply_bucket(), read().trust());
    if trust.is_some_and(Trust::has_answered) || !attempt.is_dropped_at_once() {
        return UNDECIDED;
    }
    if !bucket.is_some_and(SourceBucket::take::<REPLIES_PER_NETWORK>)
        || take_permit(Frame::new(context).by(Access::FirstBuffer)).is_none()
    {
        return XDP_DROP;
    }
    let syn = read();
    let segment_length =
        if IS_V6 { u16::from_be(headers.read(4)) as i32 } else { u16::from_be(headers.read(2)) as i32 - 20 };
    headers.write(transport, tcp_header(&syn));
    if IS_V6 {
        headers.write(0, ipv6_header(&syn));
    } else {
        headers.write(0, ipv4_header(&syn));
    }
    finish(Frame::new(context).by(Access::FirstBuffer), segment_length - TCP_HEADER as i32)
        .map_or(XDP_DROP, |()| XDP_TX)
}

#[derive(Clone, Copy)]
struct Headers(*mut u8);

impl Headers {
    #[inline(always)]
    fn segment(self, is_v6: bool) -> Segment {
        let v6 = |offset| [offset, offset + 8].map(|half| u64::from_be(self.read(half)));
        let v4 = |offset| mapped(u32::from_be(self.read(offset)));
        let (source, destination, transport) = if is_v6 { (v6(8), v6(24), 40) } else { (v4(12), v4(16), 20) };
        Segment { is_v6, source, destination, ports: u32::from_be(self.read(transport)) }
    }

    #[inline(always)]
    fn read<T>(self, offset: usize) -> T {
        // SAFETY: the fast path has checked that both headers lie within the frame, and the verifier checks it again.
        unsafe { self.0.add(offset).cast::<T>().read_unaligned() }
    }

    #[inline(always)]
    fn write<T>(self, offset: usize, words: [T; 5]) {
        for (position, word) in words.into_iter().enumerate() {
            // SAFETY: as above.
            unsafe { self.0.add(offset).cast::<T>().add(position).write_unaligned(word) };
        }
    }
}
