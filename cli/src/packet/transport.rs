//! Builds transport headers, tunnel headers and the payload.

use etherparse::{IpNumber, TcpHeader, UdpHeader};
use sluice_crds::{IcmpFamily, PORT_NAMES};

use super::inner::Inner;
use super::layer::{Layer, hex, unknown};
use super::tcp_options;

/// The TCP flags, from the lowest bit to the highest.
const FLAG_NAMES: [&str; 8] = ["FIN", "SYN", "RST", "PSH", "ACK", "URG", "ECE", "CWR"];
/// The same flags as scapy writes them.
const FLAG_LETTERS: &str = "FSRPAUEC";
const SYN: u8 = 0b10;
/// Offsets in the TCP header.
const DATA_OFFSET_BYTE: usize = 12;
const FLAGS_BYTE: usize = 13;
/// The ports of a description that names none.
const CLIENT_PORT: u16 = 40_000;
const HTTP_PORT: u16 = 80;
const DNS_PORT: u16 = 53;

fn with_header(protocol: IpNumber, header: &[u8], inner: &Inner) -> Inner {
    Inner { bytes: [header, &inner.bytes].concat(), protocol: Some(protocol.0), ..Inner::default() }
}

pub fn tcp(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let (source, destination) = ports(layer, HTTP_PORT)?;
    let mut header =
        TcpHeader::new(source, destination, layer.number("seq", 1)?, layer.number("window", 65535)?);
    header.acknowledgment_number = layer.number("ack", 0)?;
    header.urgent_pointer = layer.number("urg", 0)?;
    let mut options = layer.take("options", tcp_options::parse)?.unwrap_or_default();
    options.resize(options.len().next_multiple_of(4), 0);
    header.set_options_raw(&options).map_err(|_| "options is longer than 40 bytes: shorten it")?;
    let mut bytes = header.to_bytes().to_vec();
    let data_offset = layer.number("doff", bytes[DATA_OFFSET_BYTE] >> 4)?;
    bytes[DATA_OFFSET_BYTE] = data_offset << 4;
    bytes[FLAGS_BYTE] = layer.take("flags", tcp_flags)?.unwrap_or(SYN);
    Ok(with_header(IpNumber::TCP, &bytes, inner))
}

/// Parses a list of names or letters, such as `SYN,ACK` or `S,A`. Letters may also be joined, as in `SA` or `S.`.
fn tcp_flags(text: &str) -> Result<u8, String> {
    let mut mask = 0;
    for word in text.split(',') {
        match flag_by_name(word).or_else(|| flags_by_letters(word)) {
            Some(flags) => mask |= flags,
            None => return Err(unknown("has no such flag", word, &FLAG_NAMES)),
        }
    }
    Ok(mask)
}

fn flag_by_name(word: &str) -> Option<u8> {
    let bit = FLAG_NAMES.iter().position(|name| *name == word)?;
    Some(1 << bit)
}

/// Rejects a repeated letter, which suggests a misspelt name.
fn flags_by_letters(word: &str) -> Option<u8> {
    let mut mask = 0;
    for letter in word.chars() {
        // tcpdump writes ACK as a dot, and CWR as W.
        let letter = match letter {
            '.' => 'A',
            'W' => 'C',
            other => other,
        };
        let flag = 1 << FLAG_LETTERS.find(letter)?;
        if mask & flag != 0 {
            return None;
        }
        mask |= flag;
    }
    Some(mask)
}

pub fn udp(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let (source_port, destination_port) = ports(layer, DNS_PORT)?;
    let length = layer.number("len", (UdpHeader::LEN + inner.bytes.len()) as u16)?;
    let header = UdpHeader { source_port, destination_port, length, checksum: 0 };
    Ok(with_header(IpNumber::UDP, &header.to_bytes(), inner))
}

/// Builds a DCCP, SCTP or UDP-Lite header. All bytes after the ports are zero.
pub fn ports_only(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let (protocol, length) = match layer.name.as_str() {
        "dccp" => (IpNumber::DCCP, 12),
        "sctp" => (IpNumber::SCTP, 12),
        _ => (IpNumber::UDP_LITE, 8),
    };
    let (source, destination) = ports(layer, HTTP_PORT)?;
    let mut header = [source.to_be_bytes(), destination.to_be_bytes()].concat();
    header.resize(length, 0);
    Ok(with_header(protocol, &header, inner))
}

/// Reads the source port and the destination port.
fn ports(layer: &mut Layer, default_destination: u16) -> Result<(u16, u16), String> {
    let source = layer.number_or_name("sport", PORT_NAMES, CLIENT_PORT)?;
    let destination = layer.number_or_name("dport", PORT_NAMES, default_destination)?;
    Ok((source, destination))
}

pub fn icmp(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let (protocol, family, echo_request) = match layer.name.as_str() {
        "icmp" => (IpNumber::ICMP, IcmpFamily::IPv4, 8),
        _ => (IpNumber::IPV6_ICMP, IcmpFamily::IPv6, 128),
    };
    let icmp_type = layer.number_or_name("type", family.type_names(), echo_request)?;
    let code = layer.number("code", 0u8)?;
    // The checksum is 0. The identifier and the sequence number are 1.
    let header = [icmp_type, code, 0, 0, 0, 1, 0, 1];
    Ok(with_header(protocol, &header, inner))
}

pub fn gre(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let ether_type: u16 = match layer.given_number("type")? {
        Some(number) => number,
        None => inner.ether_type()?,
    };
    let flags_and_version = [0u8; 2];
    Ok(with_header(IpNumber::GRE, &[&flags_and_version[..], &ether_type.to_be_bytes()].concat(), inner))
}

pub fn esp(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    let spi = layer.number("spi", 256u32)?;
    let sequence = layer.number("seq", 1u32)?;
    Ok(with_header(
        IpNumber::ENCAPSULATING_SECURITY_PAYLOAD,
        &[spi.to_be_bytes(), sequence.to_be_bytes()].concat(),
        inner,
    ))
}

/// Builds the last layer from the given bytes, followed by `size` zeros.
pub fn payload(layer: &mut Layer, inner: &Inner) -> Result<Inner, String> {
    if !inner.name.is_empty() {
        return Err(format!("{} follows it: write payload last", inner.name));
    }
    let digits = layer.take_bare_words();
    let mut bytes = hex(&digits).map_err(|error| format!("\"{digits}\" {error}"))?;
    bytes.resize(bytes.len() + usize::from(layer.number("size", 0u16)?), 0);
    Ok(Inner { bytes, ..Inner::default() })
}
