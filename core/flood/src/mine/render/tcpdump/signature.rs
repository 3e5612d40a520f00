//! A p0f signature as terms of a pcap-filter expression. Its option layout puts every option at a fixed offset.

use sluice_policy::pattern::P0fQuirk;

use super::{IPV4_HEADER, Writer, compare};
use crate::mine::condition::Condition;
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{Chain, Stack, option};
use crate::mine::signature::Signature;

const TCP_HEADER: u8 = 20;
const MAX_SCALE: u32 = 14;

/// False if the offsets of the options are unknown, or if an option occurs twice.
pub(super) fn is_expressible(stack: &Stack) -> bool {
    let kinds = &stack.layout.kinds;
    let is_single =
        |kind: u8| kind == option::NOP || kinds.iter().filter(|other| **other == kind).count() == 1;
    kinds.iter().all(|kind| length(*kind).is_some() && is_single(*kind))
        && !stack.has(P0fQuirk::BadOptions)
        && !stack.has(P0fQuirk::NonZeroPadding)
}

fn length(kind: u8) -> Option<u8> {
    match kind {
        option::NOP => Some(1),
        option::SACK_PERMITTED => Some(2),
        option::SCALE => Some(3),
        option::MSS => Some(4),
        option::TIMESTAMPS => Some(10),
        _ => None,
    }
}

impl Writer<'_> {
    pub(super) fn signature(&self, signature: &Signature) -> Vec<String> {
        let stack = &signature.stack;
        let (options, length) = self.options(signature);
        let (lowest, highest) = signature.ttls();
        let ttl = Condition::between(Field::Ttl, lowest, highest);
        let mut terms = vec![compare(if self.chain.is_some() { "ip6[7]" } else { "ip[8]" }, &ttl, 0)];
        terms.extend(self.ip_header(stack, length));
        let flags = 0x02
            | u8::from(stack.has(P0fQuirk::PushFlag)) << 3
            | u8::from(stack.has(P0fQuirk::UrgentFlag)) << 5;
        let offset_and_flags = self.load(Bytes { offset: 12, width: 2, mask: 0xf03f }, None);
        terms.push(format!("{offset_and_flags} = {:#x}", u16::from(length / 4) << 12 | u16::from(flags)));
        let ip_ecn = if self.chain.is_some() { "ip6[1] & 0x30" } else { "ip[1] & 3" };
        let tcp_ecn = self.load(Bytes { offset: 12, width: 2, mask: 0x01c0 }, None);
        terms.push(match stack.has(P0fQuirk::Ecn) {
            true => format!("({ip_ecn} != 0 or {tcp_ecn} != 0)"),
            false => format!("{ip_ecn} = 0 and {tcp_ecn} = 0"),
        });
        terms.push(zero(&self.tcp(4, 4), stack.has(P0fQuirk::ZeroSequence)));
        terms.push(zero(&self.tcp(8, 4), !stack.has(P0fQuirk::NonZeroAck)));
        if !stack.has(P0fQuirk::UrgentFlag) {
            terms.push(zero(&self.tcp(18, 2), !stack.has(P0fQuirk::UrgentPointer)));
        }
        terms.extend(signature.window.map(|window| format!("{} = {window}", self.tcp(14, 2))));
        terms.extend(options);
        terms
    }

    fn ip_header(&self, stack: &Stack, tcp_length: u8) -> Vec<String> {
        let size = if stack.has_payload { ">" } else { "=" };
        if let Some(chain) = self.chain {
            let headers = chain.transport_at - Chain::PLAIN.transport_at + u16::from(tcp_length);
            return vec![
                format!("ip6[4:2] {size} {headers}"),
                zero("ip6[0:4] & 0xfffff", !stack.has(P0fQuirk::FlowLabel)),
            ];
        }
        let has_df = stack.has(P0fQuirk::DontFragment);
        let flags = u16::from(stack.has(P0fQuirk::ReservedFlag)) << 15 | u16::from(has_df) << 14;
        vec![
            format!("ip[0] & 0xf = {}", 5 + stack.ip_options_length / 4),
            format!("ip[2:2] {size} {IPV4_HEADER} + {tcp_length}"),
            format!("ip[6:2] = {flags:#x}"),
            zero(
                "ip[4:2]",
                if has_df { !stack.has(P0fQuirk::NonZeroId) } else { stack.has(P0fQuirk::ZeroId) },
            ),
        ]
    }

    /// Returns the terms for the options, and the length of the TCP header.
    fn options(&self, signature: &Signature) -> (Vec<String>, u8) {
        let stack = &signature.stack;
        let (mut terms, mut at) = (Vec::new(), TCP_HEADER);
        for (kind, length) in stack.layout.kinds.iter().filter_map(|kind| Some((*kind, length(*kind)?))) {
            match kind {
                option::NOP => terms.push(format!("{} = {kind}", self.tcp(at, 1))),
                _ => terms.push(format!("{} = 0x{kind:02x}{length:02x}", self.tcp(at, 2))),
            }
            match kind {
                option::MSS => {
                    terms.extend(signature.mss.map(|mss| format!("{} = {mss}", self.tcp(at + 2, 2))))
                }
                option::SCALE => terms.push(match (self.tcp(at + 2, 1), signature.scale) {
                    (load, Some(scale)) => format!("{load} = {scale}"),
                    (load, None) if stack.has(P0fQuirk::ExcessiveScale) => format!("{load} > {MAX_SCALE}"),
                    (load, None) => format!("{load} <= {MAX_SCALE}"),
                }),
                option::TIMESTAMPS => terms.extend([
                    zero(&self.tcp(at + 2, 4), stack.has(P0fQuirk::ZeroTimestamp)),
                    zero(&self.tcp(at + 6, 4), !stack.has(P0fQuirk::NonZeroEchoedTimestamp)),
                ]),
                _ => {}
            }
            at += length;
        }
        if let Some(padding) = stack.layout.padding {
            // The end-of-list option is a zero too. p0f does not examine the last byte of the padding.
            terms.extend((at..at + padding.max(1)).map(|at| zero(&self.tcp(at, 1), true)));
            at += 1 + padding;
        }
        (terms, at)
    }

    fn tcp(&self, offset: u8, width: u8) -> String {
        self.load(Bytes::at(offset, width), None)
    }
}

fn zero(load: &str, is_zero: bool) -> String {
    format!("{load} {} 0", if is_zero { "=" } else { "!=" })
}
