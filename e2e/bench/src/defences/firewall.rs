//! Writes the policies of the guides on firewalls, blocking addresses and countries, and a load balancer.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use sluice_e2e::harness::fleet::Fleet;

const POLICIES: &str = include_str!("firewall.yaml");
const BLOCKED: u32 = 10_000;
/// The country has this many /21 networks, which are 3 % of the flood's sources, and a quarter as many IPv6 networks.
const COUNTRY: u32 = 8_000;

/// Returns the names of the policies.
pub fn write_policies(fleet: &Fleet) -> anyhow::Result<[&'static str; 5]> {
    std::fs::create_dir(fleet.policies().join("lists"))?;
    let (blocked, networks) = lists()?;
    std::fs::write(fleet.policies().join("lists/blocked.txt"), blocked)?;
    std::fs::write(fleet.policies().join("lists/networks.csv"), networks)?;
    fleet.write_policy("firewall.yaml", POLICIES)?;
    Ok(["block-list", "mail", "countries", "firewall", "web"])
}

/// Returns a block list and a country database. Their networks are spread over the sources of the floods.
fn lists() -> anyhow::Result<(String, String)> {
    let mut blocked = String::new();
    let mut networks = "start_ip,end_ip,country\n".to_owned();
    let spread = |number: u32| 0x4000_0000 | number.wrapping_mul(0x9e37_79b1) >> 3;
    let v6 = |number| Ipv6Addr::from_bits(0x2a00 << 112 | u128::from(spread(number)) << 80);
    for number in 0..BLOCKED {
        let address = if number % 10 == 0 {
            IpAddr::from(v6(!number))
        } else {
            Ipv4Addr::from_bits(spread(!number)).into()
        };
        writeln!(blocked, "{address}")?;
    }
    for number in 0..COUNTRY {
        let [first, last] = [spread(number) & !0x7ff, spread(number) | 0x7ff].map(Ipv4Addr::from_bits);
        writeln!(networks, "{first},{last},NL")?;
    }
    for first in (0..COUNTRY / 4).map(|number| v6(number).to_bits() >> 92 << 92) {
        writeln!(
            networks,
            "{},{},NL",
            Ipv6Addr::from_bits(first),
            Ipv6Addr::from_bits(first | ((1 << 92) - 1))
        )?;
    }
    Ok((blocked, networks))
}
