//! SSRF protection: the author of an address set must not be able to make the operator connect to internal addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use sluice_plan::{FeedCredential, FeedTarget, Fleet};

/// The settings that determine which servers the operator may connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// The `feedTargets` of the fleet configuration.
    pub allowed: Vec<FeedTarget>,
    pub credentials: Vec<FeedCredential>,
    /// Addresses of the fleet itself: nodes, Services, pods, the API server.
    pub own: BTreeSet<IpAddr>,
}

impl Targets {
    pub fn new(fleet: &Fleet, own: BTreeSet<IpAddr>) -> Targets {
        Targets { allowed: fleet.feed_targets.clone(), credentials: fleet.feed_credentials.clone(), own }
    }

    /// Whether the fleet configuration allows this host name, whatever it resolves to.
    pub fn trusts(&self, name: &str, port: u16) -> bool {
        let is_named =
            |target: &FeedTarget| target.host.as_ref().is_some_and(|host| host.eq_ignore_ascii_case(name));
        self.allowed.iter().any(|target| is_named(target) && target.allows_port(port))
    }

    /// # Errors
    /// The address is forbidden. The error describes its kind.
    pub fn check(&self, address: SocketAddr) -> Result<(), &'static str> {
        let is_listed = |target: &FeedTarget| {
            let inside = target.prefix.parse::<IpNet>().is_ok_and(|prefix| prefix.contains(&address.ip()));
            inside && target.allows_port(address.port())
        };
        if self.allowed.iter().any(is_listed) {
            return Ok(());
        }
        if self.own.contains(&address.ip()) {
            return Err("an address of the fleet itself");
        }
        match forbidden(address.ip()) {
            Some(kind) => Err(kind),
            None => Ok(()),
        }
    }
}

/// Describes the address if it is a special-purpose address (IANA's registries, RFC 6890) or a cloud's metadata address.
fn forbidden(address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V4(v4) => forbidden_v4(v4),
        IpAddr::V6(v6) => forbidden_v6(v6),
    }
}

fn forbidden_v4(address: Ipv4Addr) -> Option<&'static str> {
    let [a, b, c, _] = address.octets();
    let kind = match (a, b, c) {
        (127, ..) => "a loopback address",
        (10, ..) | (172, 16..=31, _) | (192, 168, _) => "a private address",
        (100, 64..=127, _) => "a private address (RFC 6598)",
        (169, 254, _) => "a link-local address",
        (0, ..) => "not a host address",
        (168, 63, 129) => "a cloud's metadata address",
        (192, 0, 0) | (192, 0, 2) | (198, 18..=19, _) | (198, 51, 100) | (203, 0, 113) => {
            "a special-purpose address"
        }
        (192, 88, 99) => "a special-purpose address",
        (224..=239, ..) => "a multicast address",
        (240.., ..) => "a reserved address",
        _ => return None,
    };
    Some(kind)
}

fn forbidden_v6(address: Ipv6Addr) -> Option<&'static str> {
    if let Some(v4) = address.to_ipv4_mapped().or_else(|| translated(address)) {
        return forbidden_v4(v4);
    }
    let segments = address.segments();
    let kind = match segments {
        _ if address.is_loopback() => "a loopback address",
        _ if address.is_unspecified() => "not a host address",
        [0xfe80..=0xfebf, ..] => "a link-local address",
        [0xfc00..=0xfdff, ..] | [0xfec0..=0xfeff, ..] => "a private address",
        [0xff00..=0xffff, ..] => "a multicast address",
        [0x2001, 0x0000..=0x01ff, ..] | [0x2001, 0x0db8, ..] => "a special-purpose address",
        [0x3fff, 0x0000..=0x0fff, ..] => "a special-purpose address",
        [0x2000..=0x3fff, ..] => return None,
        _ => "a reserved address",
    };
    Some(kind)
}

/// The IPv4 host that NAT64 (RFC 6052) or 6to4 (RFC 3056) leads to.
fn translated(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let octets = address.octets();
    let v4_at_byte = |at: usize| Some(Ipv4Addr::from(*octets[at..].first_chunk::<4>()?));
    match address.segments() {
        [0x64, 0xff9b, 0, 0, 0, 0, ..] => v4_at_byte(12),
        [0x2002, ..] => v4_at_byte(2),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(targets: &Targets, address: &str) -> Result<(), &'static str> {
        targets.check(SocketAddr::new(address.parse().expect("an address"), 443))
    }

    /// Only classifies addresses: nothing here opens a socket.
    #[test]
    fn internal_addresses_are_rejected_in_every_notation() {
        let none = Targets::default();
        for (address, kind) in [
            ("127.0.0.1", "loopback"),
            ("127.255.255.254", "loopback"),
            ("::1", "loopback"),
            ("::ffff:127.0.0.1", "loopback"),
            ("64:ff9b::7f00:1", "loopback"),
            ("2002:7f00:1::1", "loopback"),
            ("10.0.0.1", "private"),
            ("172.16.0.1", "private"),
            ("172.31.255.255", "private"),
            ("192.168.1.1", "private"),
            ("::ffff:192.168.1.1", "private"),
            ("64:ff9b::a00:1", "private"),
            ("100.64.0.1", "private"),
            ("100.100.100.200", "private"),
            ("fd00:ec2::254", "private"),
            ("fec0::1", "private"),
            ("169.254.169.254", "link-local"),
            ("::ffff:169.254.0.1", "link-local"),
            ("64:ff9b::a9fe:1", "link-local"),
            ("fe80::1", "link-local"),
            ("168.63.129.16", "metadata"),
            ("0.0.0.0", "not a host address"),
            ("::", "not a host address"),
            ("224.0.0.1", "multicast"),
            ("ff02::1", "multicast"),
            ("255.255.255.255", "reserved"),
            ("192.0.0.192", "special"),
            ("198.18.0.1", "special"),
            ("2001:db8::1", "special"),
            ("2001::1", "special"),
            ("100::1", "reserved"),
            ("::7f00:1", "reserved"),
        ] {
            let said = check(&none, address).expect_err(address);
            assert!(said.contains(kind), "{address}: {said}");
        }
        for address in [
            "1.1.1.1",
            "172.15.255.255",
            "172.32.0.1",
            "100.63.255.255",
            "2606:4700::1111",
            "64:ff9b::101:101",
        ] {
            assert_eq!(check(&none, address), Ok(()), "{address}");
        }
    }

    #[test]
    fn the_fleets_own_addresses_are_blocked_unless_in_feed_targets() {
        let own = [IpAddr::from([1, 1, 1, 1])].into();
        let target = |prefix: &str, ports: &[u16]| FeedTarget {
            prefix: prefix.to_owned(),
            ports: ports.to_vec(),
            host: None,
        };
        let mut targets = Targets { allowed: vec![target("10.1.0.0/16", &[443])], own, ..Targets::default() };
        assert_eq!(check(&targets, "1.1.1.1"), Err("an address of the fleet itself"));
        assert_eq!(check(&targets, "10.1.2.3"), Ok(()));
        assert!(check(&targets, "10.2.0.1").is_err());
        assert!(targets.check(SocketAddr::from(([10, 1, 2, 3], 80))).is_err(), "another port");
        targets.allowed = vec![target("1.1.1.1/32", &[])];
        assert_eq!(check(&targets, "1.1.1.1"), Ok(()));
    }
}
