//! Derives the signature of a SYN.

use std::collections::BTreeSet;

use sluice_plan::protocol::TCP;
use sluice_policy::pattern::{P0fLayout, P0fQuirk, P0fSignature, P0fTtl, P0fVersion, P0fWindow};

use super::options::{self, IPV4_HEADER, IPV6_HEADER, Size, TCP_HEADER};
use super::window::{DIVISORS, Divisor, MIN_MSS, Scope, Unit};

/// Returns the signature of a SYN, which matches that SYN. `ip_packet` begins with the IP header and may lack the payload.
///
/// No field is a wildcard. The TTL is p0f's guess of the initial TTL, in the form `255-` if that is more than 35 hops away.
/// Returns `None` for a packet that no signature matches, or whose headers are cut off.
pub fn of_packet(ip_packet: &[u8]) -> Option<P0fSignature> {
    let ip = match ip_packet.first()? >> 4 {
        4 => read_ipv4(ip_packet)?,
        6 => read_ipv6(ip_packet)?,
        _ => return None,
    };
    let tcp = ip_packet.get(ip.tcp_start..)?;
    let data_offset_words = tcp.get(12)? >> 4;
    let tcp_length = data_offset_words * 4;
    let options = read_options(tcp.get(TCP_HEADER.into()..tcp_length.into())?);
    let payload_length = ip.total_length.checked_sub(ip.tcp_start + usize::from(tcp_length))?;
    let [fin, syn, rst, push, ack, urgent] = [0, 1, 2, 3, 4, 5].map(|bit| tcp[13] >> bit & 1 != 0);
    if !syn || fin || rst || ack {
        return None;
    }
    let has_nonce_sum = tcp[12] & 1 != 0;
    let has_ece_or_cwr = tcp[13] & 0xc0 != 0;
    let tcp_quirks = present([
        (P0fQuirk::Ecn, has_nonce_sum || has_ece_or_cwr),
        (P0fQuirk::ZeroSequence, is_zero(&tcp[4..8])),
        (P0fQuirk::NonZeroAck, !is_zero(&tcp[8..12])),
        (P0fQuirk::UrgentPointer, !urgent && !is_zero(&tcp[18..20])),
        (P0fQuirk::UrgentFlag, urgent),
        (P0fQuirk::PushFlag, push),
    ]);
    let initial = initial_ttl(ip.ttl);
    let is_near = initial - ip.ttl <= P0fTtl::MAX_DISTANCE;
    Some(P0fSignature {
        version: Some(ip.version),
        ttl: if is_near { P0fTtl::Initial(initial) } else { P0fTtl::AtMost(initial) },
        ip_options_length: ip.options_length,
        mss: Some(options.mss),
        window: window_form(u16::from_be_bytes([tcp[14], tcp[15]]), &ip, tcp_length, &options),
        scale: Some(options.scale),
        layout: options.layout,
        quirks: ip.quirks.into_iter().chain(tcp_quirks).chain(options.quirks).collect(),
        has_payload: Some(payload_length > 0),
    })
}

/// Returns p0f's guess: the nearest of the usual initial TTLs.
pub(super) fn initial_ttl(observed: u8) -> u8 {
    [32, 64, 128].into_iter().find(|initial| observed <= *initial).unwrap_or(u8::MAX)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

fn present<const N: usize>(quirks: [(P0fQuirk, bool); N]) -> Vec<P0fQuirk> {
    quirks.into_iter().filter_map(|(quirk, is_present)| is_present.then_some(quirk)).collect()
}

struct Ip {
    version: P0fVersion,
    ttl: u8,
    options_length: u8,
    quirks: Vec<P0fQuirk>,
    tcp_start: usize,
    total_length: usize,
}

fn read_ipv4(packet: &[u8]) -> Option<Ip> {
    let header: &[u8; IPV4_HEADER as usize] = packet.first_chunk()?;
    let header_length = (header[0] & 0x0f) * 4;
    let is_fragment = header[6] & 0x3f != 0 || header[7] != 0;
    if header[9] != TCP || is_fragment {
        return None;
    }
    let dont_fragment = header[6] & 0x40 != 0;
    let has_id = !is_zero(&header[4..6]);
    Some(Ip {
        version: P0fVersion::V4,
        ttl: header[8],
        options_length: header_length.checked_sub(IPV4_HEADER)?,
        quirks: present([
            (P0fQuirk::DontFragment, dont_fragment),
            (P0fQuirk::NonZeroId, dont_fragment && has_id),
            (P0fQuirk::ZeroId, !dont_fragment && !has_id),
            (P0fQuirk::Ecn, header[1] & 3 != 0),
            (P0fQuirk::ReservedFlag, header[6] & 0x80 != 0),
        ]),
        tcp_start: header_length.into(),
        total_length: u16::from_be_bytes([header[2], header[3]]).into(),
    })
}

fn read_ipv6(packet: &[u8]) -> Option<Ip> {
    let header: &[u8; IPV6_HEADER as usize] = packet.first_chunk()?;
    let mut next_header = header[6];
    let mut tcp_start = header.len();
    while next_header != TCP {
        let &[next, length, offset_high, offset_low] = packet.get(tcp_start..)?.first_chunk()?;
        tcp_start += match next_header {
            // Hop-by-Hop, Routing, Destination Options, Mobility, HIP and Shim6.
            0 | 43 | 60 | 135 | 139 | 140 => 8 * (usize::from(length) + 1),
            // Authentication.
            51 => 4 * (usize::from(length) + 2),
            // Fragment, at offset 0.
            44 if offset_high == 0 && offset_low >> 3 == 0 => 8,
            _ => return None,
        };
        next_header = next;
    }
    let payload_length = usize::from(u16::from_be_bytes([header[4], header[5]]));
    let is_jumbogram = payload_length == 0 && header[6] == 0;
    Some(Ip {
        version: P0fVersion::V6,
        ttl: header[7],
        options_length: 0,
        quirks: present([
            (P0fQuirk::Ecn, header[1] & 0x30 != 0),
            (P0fQuirk::FlowLabel, header[1] & 0x0f != 0 || !is_zero(&header[2..4])),
        ]),
        tcp_start,
        total_length: if is_jumbogram { packet.len() } else { header.len() + payload_length },
    })
}

#[derive(Default)]
struct Options {
    layout: P0fLayout,
    mss: u16,
    scale: u8,
    is_timestamped: bool,
    quirks: BTreeSet<P0fQuirk>,
}

fn read_options(mut rest: &[u8]) -> Options {
    let mut parsed = Options::default();
    while let Some(&kind) = rest.first()
        && parsed.layout.kinds.len() < P0fLayout::MAX_OPTIONS
    {
        if kind == options::END_OF_LIST {
            parsed.layout.padding = Some(rest.len() as u8 - 1);
            // p0f does not examine the last byte of the padding.
            let examined = rest.get(1..rest.len() - 1).unwrap_or_default();
            if !is_zero(examined) {
                parsed.quirks.insert(P0fQuirk::NonZeroPadding);
            }
            return parsed;
        }
        parsed.layout.kinds.push(kind);
        let size = match options::size(kind) {
            Size::Fixed(size) => Some(size),
            Size::Declared(sizes) => rest.get(1).copied().filter(|size| sizes.contains(size)),
        };
        let Some((option, behind)) = size.and_then(|size| rest.split_at_checked(size.into())) else { break };
        parsed.record(option);
        rest = behind;
    }
    if !rest.is_empty() {
        parsed.quirks.insert(P0fQuirk::BadOptions);
    }
    parsed
}

impl Options {
    fn record(&mut self, option: &[u8]) {
        let has_wrong_length = option.get(1).is_some_and(|length| usize::from(*length) != option.len());
        if has_wrong_length {
            self.quirks.insert(P0fQuirk::BadOptions);
        }
        match *option {
            [options::MSS, _, high, low] => self.mss = u16::from_be_bytes([high, low]),
            [options::WINDOW_SCALE, _, scale] => {
                self.scale = scale;
                if scale > options::MAX_SCALE {
                    self.quirks.insert(P0fQuirk::ExcessiveScale);
                }
            }
            [options::TIMESTAMPS, ..] => {
                self.is_timestamped = !is_zero(&option[2..6]);
                self.quirks.extend(present([
                    (P0fQuirk::ZeroTimestamp, !self.is_timestamped),
                    (P0fQuirk::NonZeroEchoedTimestamp, !is_zero(&option[6..])),
                ]));
            }
            _ => {}
        }
    }
}

/// Returns the window as p0f prints it: as a multiple of the MSS or MTU if possible, and otherwise as a number.
fn window_form(window: u16, ip: &Ip, tcp_length: u8, options: &Options) -> P0fWindow {
    if window == 0 || options.mss < MIN_MSS {
        return P0fWindow::Exactly(window);
    }
    let is_ipv6 = ip.version == P0fVersion::V6;
    let headers = tcp_length + if is_ipv6 { IPV6_HEADER } else { IPV4_HEADER + ip.options_length };
    let multiple = DIVISORS.into_iter().find_map(|(unit, divisor, scope)| {
        let applies = match scope {
            Scope::All => true,
            Scope::Timestamped => options.is_timestamped,
            Scope::Ipv6 => is_ipv6,
        };
        let divisor = match divisor {
            Divisor::Constant(bytes) => bytes,
            Divisor::MssPlus(bytes) => options.mss.checked_add_signed(bytes)?,
            Divisor::MssPlusHeaders => options.mss.checked_add(headers.into())?,
        };
        let form = if unit == Unit::Mss { P0fWindow::MssTimes } else { P0fWindow::MtuTimes };
        (applies && window.is_multiple_of(divisor)).then(|| form(window / divisor))
    });
    multiple.unwrap_or(P0fWindow::Exactly(window))
}
