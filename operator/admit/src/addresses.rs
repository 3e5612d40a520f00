//! Addresses and prefixes as text.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_crds::{AddressMatch, Cidr, IpAddress, MAX_ENTRIES, RouterAddress};
use sluice_policy::PrefixSet;

use crate::error::Validator;
use crate::names::set_names;

pub(crate) fn prefix_set(found: &AddressMatch, path: &str, validator: &mut Validator) -> PrefixSet {
    let AddressMatch { cidrs, sets, except } = found;
    if cidrs.is_empty() && sets.is_empty() && except.is_empty() {
        validator.reject(path, "no prefix is set: write cidrs, sets or except, or remove the field");
    }
    let sets = set_names(sets, &format!("{path}.sets"), validator);
    let mut set = PrefixSet { sets, ..PrefixSet::default() };
    for net in prefixes(cidrs, &format!("{path}.cidrs"), validator) {
        set.push(net);
    }
    for net in prefixes(except, &format!("{path}.except"), validator) {
        set.push_exception(net);
    }
    set
}

pub(crate) fn prefixes(found: &[Cidr], path: &str, validator: &mut Validator) -> Vec<IpNet> {
    validator.at_most(found.len(), MAX_ENTRIES, path);
    let parsed = found.iter().enumerate().filter_map(|(index, cidr)| {
        prefix(cidr.as_str()).map_err(|message| validator.reject(format!("{path}[{index}]"), message)).ok()
    });
    parsed.collect()
}

/// Parses a prefix, or a bare address as a /32 or /128. The error says what to write.
pub fn prefix(text: &str) -> Result<IpNet, String> {
    let form = format!("\"{text}\" is not a prefix: write an address and a length, such as 192.0.2.0/24");
    // Parts apart: both parsers refuse leading zeros, which some tools read as octal.
    let parts = text.split_once('/').filter(|(_, length)| *length == "0" || !length.starts_with(['0', '+']));
    let parsed = parts.and_then(|(address, length)| Some((address.parse().ok()?, length.parse().ok()?)));
    let net = parsed.and_then(|(address, length)| IpNet::new(address, length).ok());
    let net = net.or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from)).ok_or_else(|| form.clone())?;
    // The API server's CEL library does not take IPv4 written as IPv6 either.
    if let IpAddr::V6(address) = net.addr()
        && address.to_ipv4_mapped().is_some()
    {
        return Err(form);
    }
    if net.trunc() != net {
        return Err(format!("\"{text}\" has host bits set: write {}", net.trunc()));
    }
    Ok(net)
}

/// A canonical global unicast address.
pub(crate) fn unicast(found: &IpAddress, path: &str, validator: &mut Validator) -> Option<IpAddr> {
    address(found.as_str(), is_unicast, "link-local", path, validator)
}

/// Also accepts an IPv4 link-local address. An IPv6 one would need an interface.
pub(crate) fn router(found: &RouterAddress, path: &str, validator: &mut Validator) -> Option<IpAddr> {
    let is_allowed = |address| is_unicast(address) || matches!(address, IpAddr::V4(v4) if v4.is_link_local());
    address(found.as_str(), is_allowed, "IPv6 link-local", path, validator)
}

/// `link_local` describes the link-local addresses that `is_allowed` rejects.
fn address(
    text: &str,
    is_allowed: fn(IpAddr) -> bool,
    link_local: &str,
    path: &str,
    validator: &mut Validator,
) -> Option<IpAddr> {
    let Ok(address) = text.parse::<IpAddr>() else {
        let message =
            format!("\"{text}\" is not an IP address: write one such as 203.0.113.10 or 2001:db8::10");
        validator.reject(path, message);
        return None;
    };
    if address.to_string() != text {
        validator.reject(path, format!("\"{text}\" is not in canonical form: write {address}"));
    } else if !is_allowed(address) {
        let message =
            format!("is a loopback, {link_local}, multicast or unspecified address: write a unicast address");
        validator.reject(path, format!("\"{text}\" {message}"));
    }
    Some(address)
}

pub(crate) fn is_unicast(address: IpAddr) -> bool {
    let special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    !(special || address.is_loopback() || address.is_multicast() || address.is_unspecified())
}
