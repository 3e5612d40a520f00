//! Builds IPv4 and IPv6 headers. A description can override lengths and protocol numbers to make a malformed packet.

use std::net::{Ipv4Addr, Ipv6Addr};

use etherparse::{IpDscp, IpEcn, IpFragOffset, IpNumber, Ipv4Header, Ipv4Options, Ipv6FlowLabel, Ipv6Header};

use super::inner::Inner;
use super::layer::{Layer, ipv4, ipv6, unknown};

pub const CLIENT4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub const HOST4: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const CLIENT6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 1);
const HOST6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 2, 0, 0, 0, 0, 1);
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;

pub fn v4(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let mut options = layer.bytes("options")?;
    options.resize(options.len().next_multiple_of(4), 0);
    let options =
        Ipv4Options::try_from(&options[..]).map_err(|_| "options is longer than 40 bytes: shorten it")?;
    let header_length = Ipv4Header::MIN_LEN + options.len();
    let class = traffic_class(layer, "tos")?;
    let offset = layer.number("offset", 0u16)?;
    let flags = layer.take("flags", fragment_flags)?.unwrap_or_default();
    let mut header = Ipv4Header {
        dscp: IpDscp::try_new(class >> 2).expect("six bits"),
        ecn: IpEcn::try_new(class & 3).expect("two bits"),
        total_len: layer.number("len", (header_length + inner.bytes.len()) as u16)?,
        identification: layer.number("id", 1)?,
        dont_fragment: flags.dont_fragment,
        more_fragments: flags.more_fragments,
        fragment_offset: fragment_offset(offset)?,
        time_to_live: layer.number("ttl", 64)?,
        protocol: IpNumber(match layer.given_number("proto")? {
            Some(number) => number,
            None => inner.protocol()?,
        }),
        header_checksum: 0,
        source: layer.take("src", ipv4)?.unwrap_or(CLIENT4).octets(),
        destination: layer.take("dst", ipv4)?.unwrap_or(HOST4).octets(),
        options,
    };
    header.header_checksum = header.calc_header_checksum();
    let mut bytes = header.to_bytes().to_vec();
    // The library cannot write a wrong version or header length. They are the two halves of the first byte.
    let version = layer.number("version", 4u8)? & 0x0f;
    let header_words = layer.number("ihl", bytes[0] & 0x0f)? & 0x0f;
    bytes[0] = (version << 4) | header_words;
    bytes.extend(&inner.bytes);
    Ok(Inner { bytes, ether_type: Some(IPV4), protocol: Some(IpNumber::IPV4.0), ..Inner::default() })
}

pub fn v6(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let header = Ipv6Header {
        traffic_class: traffic_class(layer, "class")?,
        flow_label: Ipv6FlowLabel::try_new(layer.number("flow", 0u32)? & 0xf_ffff).expect("twenty bits"),
        payload_length: layer.number("len", inner.bytes.len() as u16)?,
        next_header: IpNumber(match layer.given_number("next")? {
            Some(number) => number,
            None => inner.protocol()?,
        }),
        hop_limit: layer.number("hop", 64)?,
        source: layer.take("src", ipv6)?.unwrap_or(CLIENT6).octets(),
        destination: layer.take("dst", ipv6)?.unwrap_or(HOST6).octets(),
    };
    let mut bytes = header.to_bytes().to_vec();
    // The library cannot write a wrong version. It is the upper half of the first byte.
    let version = layer.number("version", 6u8)? & 0x0f;
    bytes[0] = (version << 4) | (bytes[0] & 0x0f);
    bytes.extend(&inner.bytes);
    Ok(Inner { bytes, ether_type: Some(IPV6), protocol: Some(IpNumber::IPV6.0), ..Inner::default() })
}

/// Reads the traffic class, given as a whole byte or as `dscp` and `ecn`.
fn traffic_class(layer: &mut Layer, byte_key: &'static str) -> Result<u8, String> {
    let whole_byte = layer.number(byte_key, 0u8)?;
    let dscp = layer.bit_field("dscp", 6)? as u8;
    let ecn = layer.bit_field("ecn", 2)? as u8;
    Ok(whole_byte | (dscp << 2) | ecn)
}

#[derive(Default)]
struct FragmentFlags {
    dont_fragment: bool,
    more_fragments: bool,
}

fn fragment_flags(text: &str) -> Result<FragmentFlags, String> {
    let mut flags = FragmentFlags::default();
    for flag in text.split(',') {
        match flag {
            "DF" => flags.dont_fragment = true,
            "MF" => flags.more_fragments = true,
            other => return Err(unknown("has no such flag", other, &["DF", "MF"])),
        }
    }
    Ok(flags)
}

/// Converts an offset in bytes to the header's 8-byte units.
pub fn fragment_offset(bytes: u16) -> Result<IpFragOffset, String> {
    if !bytes.is_multiple_of(8) {
        return Err(format!(
            "offset={bytes} is in bytes and must be a multiple of 8: write {}",
            bytes / 8 * 8
        ));
    }
    Ok(IpFragOffset::try_new(bytes / 8).expect("thirteen bits are left"))
}
