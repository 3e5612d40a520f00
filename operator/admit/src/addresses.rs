//! Parses addresses and prefixes.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_crds::{AddressMatch, Cidr, IpAddress, MAX_ENTRIES, RouterAddress};
use sluice_policy::PrefixSet;

use crate::digits::has_sign_or_leading_zero;
use crate::error::Validator;
use crate::names::set_names;

pub(crate) fn prefix_set(addresses: &AddressMatch, path: &str, validator: &mut Validator) -> PrefixSet {
    let AddressMatch { cidrs, sets, except } = addresses;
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

pub(crate) fn prefixes(cidrs: &[Cidr], path: &str, validator: &mut Validator) -> Vec<IpNet> {
    validator.at_most(cidrs.len(), MAX_ENTRIES, path);
    validator.parse_each(cidrs, path, |cidr| prefix(cidr.as_str()))
}

/// Parses a prefix, or a bare address as a /32 or /128. The error says what to write.
pub fn prefix(text: &str) -> Result<IpNet, String> {
    let not_a_prefix =
        || format!("\"{text}\" is not a prefix: write an address and a length, such as 192.0.2.0/24");
    let net = parse_net(text).ok_or_else(not_a_prefix)?;
    // The API server's CEL library also rejects an IPv4 address that is written as IPv6.
    if let IpAddr::V6(address) = net.addr()
        && address.to_ipv4_mapped().is_some()
    {
        return Err(not_a_prefix());
    }
    if net.trunc() != net {
        return Err(format!("\"{text}\" has host bits set: write {}", net.trunc()));
    }
    Ok(net)
}

/// Parses the address and the length separately, in order to reject leading zeros. Some tools read those as octal.
fn parse_net(text: &str) -> Option<IpNet> {
    let Some((address, length)) = text.split_once('/') else {
        return text.parse::<IpAddr>().ok().map(IpNet::from);
    };
    if has_sign_or_leading_zero(length) {
        return None;
    }
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()
}

/// Requires a global unicast address in its canonical form.
pub(crate) fn unicast(text: &IpAddress, path: &str, validator: &mut Validator) -> Option<IpAddr> {
    address(text.as_str(), is_unicast, "link-local", path, validator)
}

/// Also accepts an IPv4 link-local address. An IPv6 one would need an interface.
pub(crate) fn router(text: &RouterAddress, path: &str, validator: &mut Validator) -> Option<IpAddr> {
    let is_allowed = |address| is_unicast(address) || matches!(address, IpAddr::V4(v4) if v4.is_link_local());
    address(text.as_str(), is_allowed, "IPv6 link-local", path, validator)
}

/// Parses an address, and requires its canonical form. `link_local` is the message's term for the link-local addresses that
/// `is_allowed` rejects.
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
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_loopback() || address.is_multicast() || address.is_unspecified())
}
