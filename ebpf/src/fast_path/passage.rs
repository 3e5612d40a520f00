//! Carries a packet from one stage of the fast path to the next, or to the pipeline.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS};
use sluice_abi::fast_path::{Decision, Stage};
use sluice_abi::shape::Shape;
use sluice_abi::{Counted, NO_ENTRY, sample_origin};

use crate::constants::may_challenge;
use crate::count::count_live;
use crate::flow_table::handshake::is_expected;
use crate::frame::{Context, Frame, LOOPBACK, interface};
use crate::headers::Headers;
use crate::image::Image;
use crate::packet::mapped;
use crate::tap::drops;

/// The offset of the acknowledgment number in a TCP header.
const TCP_ACKNOWLEDGMENT: i16 = 8;

/// A packet on its way through the stages. Nothing has counted it or its decision yet.
#[derive(Clone, Copy)]
pub struct Passage {
    pub context: *mut Context,
    pub headers: Headers,
    /// The CPU's count of packets.
    pub packets: *mut u64,
    pub decision: Decision,
}

impl Passage {
    /// Continues at a later stage. The caller must return the result.
    #[inline(always)]
    pub fn jump(self, stage: Stage, word: u64) -> u32 {
        type Target = extern "C" fn(*mut Context, *mut u8, *mut u64, Decision, u64) -> u32;
        // SAFETY: a call by number, as of any helper. The agent replaces it with a jump to code that takes these arguments.
        let target: Target = unsafe { core::mem::transmute(stage.jump(self.headers.shape) as usize) };
        target(self.context, self.headers.network, self.packets, self.decision, word)
    }

    #[inline(always)]
    pub fn decided(self, decision: Decision) -> Passage {
        Passage { decision, ..self }
    }

    /// Leaves a packet that the rules have passed, or one at a failsafe port, to the pipeline.
    #[inline(always)]
    pub fn resume(self) -> u32 {
        core::intrinsics::cold_path();
        self.jump(Stage::Resume, 0)
    }

    /// Passes the packet, unless its destination may be a VIP. The pipeline takes the ACK that completes a handshake, and trusts its source.
    #[inline(always)]
    pub fn leave(self) -> u32 {
        let shape = self.headers.shape;
        if shape.is_tcp()
            && may_challenge()
            && is_expected(self.headers.read(shape.transport() + TCP_ACKNOWLEDGMENT))
        {
            return self.resume();
        }
        match Image::if_destination_may_be_vip(self.headers) {
            Some(image) if shape.is_ordinary() => self.jump(Stage::Balance, image.address()),
            Some(_) => self.resume(),
            None => self.finish(self.length(), XDP_PASS),
        }
    }

    /// Counts a packet of `length` bytes that the rules have passed, and returns the verdict.
    #[inline(always)]
    pub fn finish(self, length: u32, verdict: u32) -> u32 {
        self.count_packet();
        self.count_decision(length);
        verdict
    }

    #[inline(always)]
    pub fn count_decision(self, length: u32) {
        if self.decision.has_slot() {
            count_live(self.decision.slot(), Counted::Pass, length);
        }
    }

    #[inline(always)]
    pub fn count_packet(self) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *self.packets += 1 };
    }

    /// Offers the drop stream a packet that this slot has counted as dropped. Call it after [`Passage::count_packet`].
    #[inline(always)]
    pub fn show_drop(self, slot: u32) {
        if drops::is_stream_on() && drops::may_choose(slot, sender(self.context, self.headers)) {
            let origin = sample_origin(sluice_abi::Stage::Filter as u8, XDP_DROP, NO_ENTRY, slot);
            drops::sample_drop(self.context, self.length(), origin, sender(self.context, self.headers));
        }
    }

    #[inline(always)]
    pub fn length(self) -> u32 {
        Frame::new(self.context).first_length()
    }
}

/// Folds the source address into one word, for the drop stream. It reads the IP version, because some callers serve all shapes.
#[inline(always)]
pub fn sender(context: *mut Context, headers: Headers) -> u64 {
    const IPV4_SOURCE: i16 = 12;
    const IPV6_SOURCE: i16 = 8;
    let (_, end) = Frame::new(context).bounds();
    let is_v6 = headers.read::<u8>(0) >> 4 == 6;
    if is_v6 && headers.has_bytes(IPV6_SOURCE + 16, end) {
        let [high, low] = headers.read::<[u64; 2]>(IPV6_SOURCE);
        return u64::from_be(high ^ low);
    }
    let [_, low] = mapped(u32::from_be(headers.read(IPV4_SOURCE)));
    low
}

/// Leaves the packet to the pipeline with this `sluice_abi::handover`. The caller must return the result.
#[inline(always)]
pub fn defer(context: *mut Context, handover: u32) -> u32 {
    type Target = extern "C" fn(*mut Context, u32) -> u32;
    // SAFETY: as in `Passage::jump`.
    let target: Target =
        unsafe { core::mem::transmute(const { Stage::Pipeline.jump(Shape::numbered(0)) } as usize) };
    core::intrinsics::cold_path();
    target(context, handover)
}

/// A test run has no effects in the fast path.
#[inline(always)]
pub fn is_test_run(context: *mut Context) -> bool {
    core::intrinsics::unlikely(interface(context) == LOOPBACK)
}
