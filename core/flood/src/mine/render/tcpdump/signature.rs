//! A p0f signature as terms of a pcap-filter expression. Its option layout puts every option at a fixed offset.

use sluice_policy::pattern::P0fQuirk;

use super::{IPV4_HEADER, Writer, compare};
use crate::mine::condition::Condition;
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{Chain, PSH, SYN, Stack, option};
use crate::mine::signature::Signature;

const TCP_HEADER: u8 = 20;
const MAX_SCALE: u32 = 14;
const URG: u8 = 0x20;
/// Flags of the IPv4 header.
const RESERVED_FLAG: u16 = 0x8000;
const DONT_FRAGMENT: u16 = 0x4000;

/// False if the offsets of the options are unknown, or if an option occurs twice.
pub(super) fn is_expressible(stack: &Stack) -> bool {
    let kinds = &stack.layout.kinds;
    let is_single =
        |kind: u8| kind == option::NOP || kinds.iter().filter(|other| **other == kind).count() == 1;
    kinds.iter().all(|kind| option_length(*kind).is_some() && is_single(*kind))
        && !stack.has(P0fQuirk::BadOptions)
        && !stack.has(P0fQuirk::NonZeroPadding)
}

fn option_length(kind: u8) -> Option<u8> {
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
        let (options, tcp_length) = self.options(signature);
        let (lowest, highest) = signature.ttls();
        let ttl = Condition::between(Field::Ttl, lowest, highest);
        let mut terms = vec![compare(if self.chain.is_some() { "ip6[7]" } else { "ip[8]" }, &ttl)];
        terms.extend(self.ip_header(stack, tcp_length));
        let mut flags = SYN;
        if stack.has(P0fQuirk::PushFlag) {
            flags |= PSH;
        }
        if stack.has(P0fQuirk::UrgentFlag) {
            flags |= URG;
        }
        let offset_and_flags = self.load(Bytes { offset: 12, width: 2, mask: 0xf03f }, None);
        terms.push(format!("{offset_and_flags} = {:#x}", u16::from(tcp_length / 4) << 12 | u16::from(flags)));
        // p0f counts the ECN bits of the IP header, and the TCP flags NS, CWR and ECE.
        let ip_ecn = if self.chain.is_some() { "ip6[1] & 0x30" } else { "ip[1] & 3" };
        let tcp_ecn = self.load(Bytes { offset: 12, width: 2, mask: 0x01c0 }, None);
        if stack.has(P0fQuirk::Ecn) {
            terms.push(format!("({ip_ecn} != 0 or {tcp_ecn} != 0)"));
        } else {
            terms.push(format!("{ip_ecn} = 0 and {tcp_ecn} = 0"));
        }
        let sequence_number = self.tcp(4, 4);
        let ack_number = self.tcp(8, 4);
        terms.push(zero_test(&sequence_number, stack.has(P0fQuirk::ZeroSequence)));
        terms.push(zero_test(&ack_number, !stack.has(P0fQuirk::NonZeroAck)));
        if !stack.has(P0fQuirk::UrgentFlag) {
            let urgent_pointer = self.tcp(18, 2);
            terms.push(zero_test(&urgent_pointer, !stack.has(P0fQuirk::UrgentPointer)));
        }
        terms.extend(signature.window.map(|window| format!("{} = {window}", self.tcp(14, 2))));
        terms.extend(options);
        terms
    }

    fn ip_header(&self, stack: &Stack, tcp_length: u8) -> Vec<String> {
        let comparison = if stack.has_payload { ">" } else { "=" };
        if let Some(chain) = self.chain {
            let headers = chain.transport_at - Chain::PLAIN.transport_at + u16::from(tcp_length);
            return vec![
                format!("ip6[4:2] {comparison} {headers}"),
                zero_test("ip6[0:4] & 0xfffff", !stack.has(P0fQuirk::FlowLabel)),
            ];
        }
        let has_df = stack.has(P0fQuirk::DontFragment);
        let has_zero_id = if has_df { !stack.has(P0fQuirk::NonZeroId) } else { stack.has(P0fQuirk::ZeroId) };
        let mut flags = 0;
        if stack.has(P0fQuirk::ReservedFlag) {
            flags |= RESERVED_FLAG;
        }
        if has_df {
            flags |= DONT_FRAGMENT;
        }
        vec![
            format!("ip[0] & 0xf = {}", 5 + stack.ip_options_length / 4),
            format!("ip[2:2] {comparison} {IPV4_HEADER} + {tcp_length}"),
            format!("ip[6:2] = {flags:#x}"),
            zero_test("ip[4:2]", has_zero_id),
        ]
    }

    /// Returns the terms for the options, and the length of the TCP header.
    fn options(&self, signature: &Signature) -> (Vec<String>, u8) {
        let stack = &signature.stack;
        let mut terms = Vec::new();
        let mut offset = TCP_HEADER;
        for &kind in &stack.layout.kinds {
            let Some(length) = option_length(kind) else { continue };
            match kind {
                option::NOP => terms.push(format!("{} = {kind}", self.tcp(offset, 1))),
                _ => terms.push(format!("{} = 0x{kind:02x}{length:02x}", self.tcp(offset, 2))),
            }
            match kind {
                option::MSS => {
                    terms.extend(signature.mss.map(|mss| format!("{} = {mss}", self.tcp(offset + 2, 2))))
                }
                option::SCALE => terms.push(match (self.tcp(offset + 2, 1), signature.scale) {
                    (load, Some(scale)) => format!("{load} = {scale}"),
                    (load, None) if stack.has(P0fQuirk::ExcessiveScale) => format!("{load} > {MAX_SCALE}"),
                    (load, None) => format!("{load} <= {MAX_SCALE}"),
                }),
                option::TIMESTAMPS => terms.extend([
                    zero_test(&self.tcp(offset + 2, 4), stack.has(P0fQuirk::ZeroTimestamp)),
                    zero_test(&self.tcp(offset + 6, 4), !stack.has(P0fQuirk::NonZeroEchoedTimestamp)),
                ]),
                _ => {}
            }
            offset += length;
        }
        if let Some(padding) = stack.layout.padding {
            // The end-of-list option is a zero too. p0f does not examine the last byte of the padding.
            terms.extend(
                (offset..offset + padding.max(1)).map(|offset| zero_test(&self.tcp(offset, 1), true)),
            );
            offset += 1 + padding;
        }
        (terms, offset)
    }

    /// Returns the expression that loads `width` bytes of the TCP header.
    fn tcp(&self, offset: u8, width: u8) -> String {
        self.load(Bytes::at(offset, width), None)
    }
}

fn zero_test(load: &str, is_zero: bool) -> String {
    format!("{load} {} 0", if is_zero { "=" } else { "!=" })
}
