//! One entry of a pool's `addresses`.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::field::Field;
use crate::report::Result;

pub struct Addresses {
    pub first: IpAddr,
    pub last: IpAddr,
    /// The entry as an XdpAddressPool writes it.
    pub text: String,
}

impl Addresses {
    pub fn read(field: &Field) -> Result<Addresses> {
        field.parse(
            "a prefix such as 192.0.2.0/28, or an ascending range such as 192.0.2.10-192.0.2.20",
            parse,
        )
    }
}

fn parse(text: &str) -> Option<Addresses> {
    let Some((start, length)) = text.split_once('/') else {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        return range(address(first)?, address(last)?);
    };
    let prefix = IpNet::new(address(start)?, length.trim().parse().ok()?).ok()?.trunc();
    let addresses = range(prefix.network(), prefix.broadcast())?;
    // MetalLB assigns the first and the last address of a prefix, but Sluice assigns them only in a range. IPv4 addresses
    // are scarce, so an IPv4 prefix is written as a range.
    if addresses.first.is_ipv4() {
        return Some(addresses);
    }
    Some(Addresses { text: prefix.to_string(), ..addresses })
}

fn range(first: IpAddr, last: IpAddr) -> Option<Addresses> {
    if first > last || first.is_ipv4() != last.is_ipv4() {
        return None;
    }
    let text = if first == last { first.to_string() } else { format!("{first}-{last}") };
    Some(Addresses { first, last, text })
}

pub fn address(text: &str) -> Option<IpAddr> {
    Some(text.trim().parse::<IpAddr>().ok()?.to_canonical())
}
