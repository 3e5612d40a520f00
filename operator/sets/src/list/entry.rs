//! Parses one entry of a list: an address, a prefix, a network with a netmask, or a range.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};
use sluice_plan::lenient_prefix;

use crate::error::ListError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Address(IpAddr),
    /// May have host bits set.
    Prefix(IpNet),
    Range(Range),
}

/// Two addresses of one family, in ascending order. Both belong to the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    first: IpAddr,
    last: IpAddr,
}

impl Range {
    pub fn new(first: IpAddr, last: IpAddr) -> Option<Range> {
        (first.is_ipv4() == last.is_ipv4() && first <= last).then_some(Range { first, last })
    }

    /// Returns the fewest prefixes that cover exactly this range.
    pub fn prefixes(self) -> IpSubnets {
        match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => Ipv4Subnets::new(first, last, 0).into(),
            (IpAddr::V6(first), IpAddr::V6(last)) => Ipv6Subnets::new(first, last, 0).into(),
            _ => unreachable!("`new` checks the families"),
        }
    }

    /// Whether the ends lie on network boundaries, which two unrelated addresses hardly ever do.
    pub fn is_aligned(self) -> bool {
        let whole_last_byte = bits(self.first) as u8 == 0 && bits(self.last) as u8 == u8::MAX;
        let is_single_prefix = || self.prefixes().nth(1).is_none();
        whole_last_byte || is_single_prefix()
    }
}

pub fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Entry {
    pub fn parse(text: &str) -> Option<Entry> {
        if let Ok(address) = text.parse() {
            return Some(Entry::Address(address));
        }
        if let Some(net) = lenient_prefix(text) {
            return Some(Entry::Prefix(net));
        }
        if let Some((first, last)) = range_ends(text) {
            return Range::new(first, last).map(Entry::Range);
        }
        let (address, length) = text.split_once('/')?;
        let address: IpAddr = address.trim_end().parse().ok()?;
        let length = length.trim_start();
        let net = match length.parse() {
            Ok(mask) => with_netmask(address, mask),
            Err(_) => format!("{address}/{length}").parse().ok(),
        };
        net.map(Entry::Prefix)
    }

    /// Returns the first and the last address.
    pub fn ends(self) -> (IpAddr, IpAddr) {
        match self {
            Entry::Address(address) => (address, address),
            Entry::Prefix(net) => (net.network(), net.broadcast()),
            Entry::Range(Range { first, last }) => (first, last),
        }
    }

    pub fn overlaps(self, other: Entry) -> bool {
        let (first, last) = self.ends();
        let (other_first, other_last) = other.ends();
        first <= other_last && other_first <= last
    }

    /// Like [`Entry::parse`], with an error that names the cause.
    pub fn require(line: usize, text: &str) -> Result<Entry, ListError> {
        Entry::parse(text).ok_or_else(|| rejection(line, text))
    }
}

fn range_ends(text: &str) -> Option<(IpAddr, IpAddr)> {
    let (first, last) = text.split_once(['-', '\u{2013}'])?;
    Some((first.trim_end().parse().ok()?, last.trim_start().parse().ok()?))
}

pub fn with_netmask(address: IpAddr, mask: Ipv4Addr) -> Option<IpNet> {
    // 0.0.0.0 means every address as a netmask, but one host as a Cisco wildcard mask.
    let is_usable = address.is_ipv4() && (!mask.is_unspecified() || address.is_unspecified());
    if !is_usable {
        return None;
    }
    IpNet::with_netmask(address, mask.into()).ok()
}

/// Explains why `text` is not an entry.
pub fn rejection(line: usize, text: &str) -> ListError {
    let word = text.split([' ', '\t', ',', ';', '|']).next().unwrap_or_default();
    let numbers: Vec<&str> = word.split(['.', '/', '-']).collect();
    let is_dotted = numbers.len() >= 4 && numbers.iter().all(|part| part.parse::<u8>().is_ok());
    let has_dotted_mask = is_dotted && numbers.len() == 8 && word.contains('/');
    let problem = match range_ends(text).or_else(|| range_ends(word)) {
        Some((first, last)) if first.is_ipv4() != last.is_ipv4() => {
            "mixes IPv4 and IPv6: write a range within one family".to_owned()
        }
        Some((first, last)) if first > last => format!("is a reversed range: write {last}-{first}"),
        _ if word.parse::<std::net::SocketAddr>().is_ok() => {
            "has a port, but a set holds only addresses: remove the port".to_owned()
        }
        _ if is_dotted && numbers.iter().any(|part| part.len() > 1 && part.starts_with('0')) => {
            "has leading zeros, which some programs read as octal: remove them".to_owned()
        }
        _ if has_dotted_mask => {
            "has an invalid netmask: write one as 255.255.255.0, or a prefix length".to_owned()
        }
        _ => return ListError::no_prefix(line, text),
    };
    ListError::at(line, text, problem)
}
