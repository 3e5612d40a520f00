//! p0f signatures: describes a SYN in p0f's terms and compares each signature with that description.

use std::collections::BTreeSet;

use sluice_policy::pattern::{P0fLayout, P0fQuirk, P0fSignature, P0fTtl, P0fVersion, P0fWindow};

use crate::packet::{Fragment, Packet, Transport};

const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;
const URG: u8 = 0x20;
const ECE_OR_CWR: u8 = 0xc0;

// The kinds of TCP options.
const END_OF_LIST: u8 = 0;
const NO_OPERATION: u8 = 1;
const MSS: u8 = 2;
const WINDOW_SCALE: u8 = 3;
const SACK_PERMITTED: u8 = 4;
const SACK: u8 = 5;
const TIMESTAMPS: u8 = 8;

/// A larger window scale is the quirk `exws`.
const MAX_SCALE: u8 = 14;
/// With a smaller MSS, p0f does not describe the window as a multiple.
const MIN_MSS: usize = 100;
/// The space that the timestamps option takes in each segment.
const TIMESTAMPS_BYTES: usize = 12;

/// Whether the packet is a SYN with one of the signatures.
pub fn matches(wanted: &[P0fSignature], packet: &Packet) -> bool {
    Syn::read(packet).is_some_and(|syn| wanted.iter().any(|signature| syn.has(signature)))
}

#[derive(Default)]
struct Syn {
    is_ipv6: bool,
    ttl: u8,
    ip_options_length: usize,
    /// The bytes of the IP and TCP headers, without IPv6 extension headers.
    headers_length: usize,
    window: u16,
    mss: u16,
    scale: u8,
    timestamp: u32,
    layout: P0fLayout,
    quirks: BTreeSet<P0fQuirk>,
    has_payload: bool,
}

impl Syn {
    fn read(packet: &Packet) -> Option<Syn> {
        let (Transport::Tcp { flags, .. }, Some(ip)) = (packet.transport, packet.ip) else { return None };
        let is_ipv6 = ip.source.is_ipv6();
        // An IPv6 Fragment header is skipped like any other extension header.
        if flags & (FIN | SYN | RST | ACK) != SYN || (!is_ipv6 && packet.fragment != Fragment::Whole) {
            return None;
        }
        let layers = packet.layers;
        let ip_header = packet.frame.get(layers.network?..layers.transport?)?;
        let tcp = packet.frame.get(layers.transport?..layers.payload?)?;
        let mut syn = Syn {
            is_ipv6,
            ttl: ip.hop_limit,
            ip_options_length: if is_ipv6 { 0 } else { ip_header.len() - 20 },
            headers_length: tcp.len() + if is_ipv6 { 40 } else { ip_header.len() },
            window: number(&tcp[14..16]) as u16,
            has_payload: layers.end? > layers.payload?,
            ..Syn::default()
        };
        if is_ipv6 {
            syn.note(P0fQuirk::FlowLabel, number(&ip_header[..4]) & 0xf_ffff != 0);
        } else {
            let id = number(&ip_header[4..6]);
            let dont_fragment = ip_header[6] & 0x40 != 0;
            syn.note(P0fQuirk::DontFragment, dont_fragment);
            syn.note(P0fQuirk::NonZeroId, dont_fragment && id != 0);
            syn.note(P0fQuirk::ZeroId, !dont_fragment && id == 0);
            syn.note(P0fQuirk::ReservedFlag, ip_header[6] & 0x80 != 0);
        }
        let has_nonce_sum = tcp[12] & 1 != 0;
        syn.note(P0fQuirk::Ecn, ip.ecn() != 0 || flags & ECE_OR_CWR != 0 || has_nonce_sum);
        syn.note(P0fQuirk::ZeroSequence, number(&tcp[4..8]) == 0);
        syn.note(P0fQuirk::NonZeroAck, number(&tcp[8..12]) != 0);
        syn.note(P0fQuirk::UrgentPointer, flags & URG == 0 && number(&tcp[18..20]) != 0);
        syn.note(P0fQuirk::UrgentFlag, flags & URG != 0);
        syn.note(P0fQuirk::PushFlag, flags & PSH != 0);
        let is_complete = syn.read_options(&tcp[20..]).is_some();
        syn.note(P0fQuirk::BadOptions, !is_complete);
        Some(syn)
    }

    fn note(&mut self, quirk: P0fQuirk, is_present: bool) {
        if is_present {
            self.quirks.insert(quirk);
        }
    }

    /// Returns `None` where p0f gives up. The option at which it does so is part of the layout.
    fn read_options(&mut self, mut options: &[u8]) -> Option<()> {
        while let Some((&kind, behind)) = options.split_first() {
            if self.layout.kinds.len() == P0fLayout::MAX_OPTIONS {
                return None;
            }
            if kind == END_OF_LIST {
                self.layout.padding = Some(behind.len() as u8);
                // p0f does not examine the last byte of the padding.
                self.note(P0fQuirk::NonZeroPadding, behind.iter().rev().skip(1).any(|byte| *byte != 0));
                break;
            }
            self.layout.kinds.push(kind);
            if kind == NO_OPERATION {
                options = behind;
                continue;
            }
            let declared = *behind.first()?;
            // p0f knows the length of four options, and reads them even if they declare another.
            let length = match (kind, declared) {
                (MSS, _) => 4,
                (WINDOW_SCALE, _) => 3,
                (SACK_PERMITTED, _) => 2,
                (TIMESTAMPS, _) => 10,
                // A SACK option has 10 to 34 bytes. No option is shorter than its kind and length.
                (SACK, ..10 | 35..) | (_, ..2) => return None,
                _ => declared,
            };
            let value = options.get(2..length.into())?;
            self.note(P0fQuirk::BadOptions, declared != length);
            self.read_value(kind, value);
            options = &options[length.into()..];
        }
        Some(())
    }

    fn read_value(&mut self, kind: u8, value: &[u8]) {
        match kind {
            MSS => self.mss = number(value) as u16,
            WINDOW_SCALE => {
                self.scale = value[0];
                self.note(P0fQuirk::ExcessiveScale, self.scale > MAX_SCALE);
            }
            TIMESTAMPS => {
                self.timestamp = number(&value[..4]);
                self.note(P0fQuirk::ZeroTimestamp, self.timestamp == 0);
                self.note(P0fQuirk::NonZeroEchoedTimestamp, number(&value[4..]) != 0);
            }
            _ => {}
        }
    }

    fn has(&self, signature: &P0fSignature) -> bool {
        let ttl_fits = match signature.ttl {
            P0fTtl::Initial(ttl) => {
                ttl.checked_sub(self.ttl).is_some_and(|hops| hops <= P0fTtl::MAX_DISTANCE)
            }
            P0fTtl::AtMost(ttl) => self.ttl <= ttl,
        };
        ttl_fits
            && signature.version.is_none_or(|version| (version == P0fVersion::V6) == self.is_ipv6)
            && usize::from(signature.ip_options_length) == self.ip_options_length
            && signature.mss.is_none_or(|mss| mss == self.mss)
            && signature.scale.is_none_or(|scale| scale == self.scale)
            && signature.has_payload.is_none_or(|has_payload| has_payload == self.has_payload)
            && signature.layout == self.layout
            && signature.quirks.iter().filter(|quirk| !self.ignores(**quirk)).eq(&self.quirks)
            && self.has_window(signature.window)
    }

    /// Whether a signature's quirk belongs to the other IP version. p0f does not ignore `0+` for IPv6.
    fn ignores(&self, quirk: P0fQuirk) -> bool {
        match quirk {
            P0fQuirk::DontFragment | P0fQuirk::NonZeroId | P0fQuirk::ZeroId => self.is_ipv6,
            P0fQuirk::FlowLabel => !self.is_ipv6,
            _ => false,
        }
    }

    fn has_window(&self, wanted: P0fWindow) -> bool {
        match wanted {
            P0fWindow::Any => true,
            P0fWindow::Exactly(size) => self.window == size,
            P0fWindow::DivisibleBy(divisor) => self.window.is_multiple_of(divisor),
            P0fWindow::MssTimes(_) | P0fWindow::MtuTimes(_) => self.window_as_multiple() == Some(wanted),
        }
    }

    /// Tries the likely segment sizes and then the likely MTUs. The first that divides the window decides.
    fn window_as_multiple(&self) -> Option<P0fWindow> {
        let window = usize::from(self.window);
        let mss = usize::from(self.mss);
        if window == 0 || mss < MIN_MSS {
            return None;
        }
        let for_ipv6 = |size: usize| self.is_ipv6.then_some(size);
        let with_timestamps = (self.timestamp != 0).then_some(mss - TIMESTAMPS_BYTES);
        // The constants are Ethernet's MSS for IPv4 and IPv6, each without and with timestamps.
        let segment_sizes =
            [Some(mss), with_timestamps, Some(1460), Some(1448), for_ipv6(1440), for_ipv6(1428)];
        // The IP and TCP headers take at least 40 bytes in IPv4, and 60 in IPv6.
        let mtus = [Some(mss + 40), Some(mss + self.headers_length), for_ipv6(mss + 60), Some(1500)];
        let factor = |sizes: &[Option<usize>]| {
            sizes
                .iter()
                .flatten()
                .find(|size| window.is_multiple_of(**size))
                .map(|size| (window / size) as u16)
        };
        factor(&segment_sizes).map(P0fWindow::MssTimes).or_else(|| factor(&mtus).map(P0fWindow::MtuTimes))
    }
}

/// Reads a big-endian number of up to four bytes.
fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}
