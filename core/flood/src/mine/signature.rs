//! The p0f signature that the SYNs of one tool share.

use serde::{Deserialize, Serialize};
use sluice_policy::pattern::{P0fSignature, P0fTtl, P0fWindow};

use crate::mine::counts;
use crate::mine::field::{Field, Range};
use crate::mine::packet::{Packet, Stack};
use crate::mine::tolerances::{MIN_SAMPLES, TTL_MARGIN, is_nearly_all};

const INITIAL_TTLS: [u8; 4] = [32, 64, 128, 255];

/// A value of `None` is a wildcard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Signature {
    pub stack: Stack,
    ttl: P0fTtl,
    pub mss: Option<u16>,
    pub window: Option<u16>,
    pub scale: Option<u8>,
}

impl Signature {
    /// Returns the signatures of up to `limit` stacks with at least `min_support` packets each, the most frequent first.
    pub fn frequent(packets: &[&Packet], limit: usize, min_support: usize) -> Vec<Signature> {
        let stacks = counts::ranked(packets.iter().filter_map(|packet| Some(&packet.syn()?.stack)));
        let mut signatures = Vec::new();
        for (stack, count) in stacks.into_iter().take(limit) {
            if count >= min_support.max(MIN_SAMPLES) && !stack.is_bare() {
                signatures.extend(Signature::of(stack, packets));
            }
        }
        signatures
    }

    fn of(stack: &Stack, packets: &[&Packet]) -> Option<Signature> {
        let has_stack = |packet: &&Packet| packet.syn().is_some_and(|syn| syn.stack == *stack);
        let packets: Vec<&Packet> = packets.iter().copied().filter(has_stack).collect();
        Some(Signature {
            stack: stack.clone(),
            ttl: ttl(counts::span(&packets, Field::Ttl)?),
            mss: shared(&packets, |packet| Some(packet.syn()?.mss)),
            window: shared(&packets, window),
            scale: shared(&packets, |packet| Some(packet.syn()?.scale)),
        })
    }

    pub fn ttls(&self) -> Range {
        match self.ttl {
            P0fTtl::Initial(ttl) => (ttl.saturating_sub(P0fTtl::MAX_DISTANCE).into(), ttl.into()),
            P0fTtl::AtMost(ttl) => (0, ttl.into()),
        }
    }

    pub fn matches(&self, packet: &Packet) -> bool {
        let (lowest, highest) = self.ttls();
        packet.syn().is_some_and(|syn| {
            (lowest..=highest).contains(&packet.ttl.into())
                && self.mss.is_none_or(|mss| mss == syn.mss)
                && self.scale.is_none_or(|scale| scale == syn.scale)
                && (self.window.is_none() || self.window == window(packet))
                && self.stack == syn.stack
        })
    }

    pub fn to_p0f(&self) -> P0fSignature {
        let Stack { version, ip_options_length, layout, quirks, has_payload } = self.stack.clone();
        P0fSignature {
            version: Some(version),
            ttl: self.ttl,
            ip_options_length,
            mss: self.mss,
            window: self.window.map_or(P0fWindow::Any, P0fWindow::Exactly),
            scale: self.scale,
            layout,
            quirks,
            has_payload: Some(has_payload),
        }
    }
}

/// Returns the narrowest form that covers the TTLs of the sample and those of slightly longer paths.
fn ttl((lowest, highest): Range) -> P0fTtl {
    let max_distance = u32::from(P0fTtl::MAX_DISTANCE);
    match INITIAL_TTLS.into_iter().find(|initial| u32::from(*initial) >= highest) {
        Some(initial) if u32::from(initial) - lowest + TTL_MARGIN <= max_distance => P0fTtl::Initial(initial),
        Some(initial) if highest - lowest <= max_distance => P0fTtl::AtMost(initial),
        // The sample may have missed the highest of widely spread TTLs.
        _ => P0fTtl::AtMost(u8::MAX),
    }
}

fn window(packet: &Packet) -> Option<u16> {
    Field::TcpWindow.read(packet).map(|window| window as u16)
}

/// Returns the value that nearly all packets have.
fn shared<T: Ord + Copy>(packets: &[&Packet], read: impl Fn(&Packet) -> Option<T>) -> Option<T> {
    let (value, count) = *counts::ranked(packets.iter().filter_map(|packet| read(packet))).first()?;
    is_nearly_all(count, packets.len()).then_some(value)
}
