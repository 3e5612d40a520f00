//! Chooses the address from which this node connects to a peer. No I/O.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_netdev::Facts;

/// Returns the node's lowest address in the prefix, preferably one that is not deprecated.
pub fn choose(prefix: IpNet, facts: &Facts) -> Result<IpAddr, String> {
    let inside = facts.addresses.iter().filter(|local| !local.vip && prefix.contains(&local.address));
    let chosen = inside.min_by_key(|local| (facts.unpreferred.contains(*local), local.address));
    chosen.map(|local| local.address).ok_or_else(|| {
        format!(
            "spec.sourceAddress: this node has no address in {prefix}: add one, write a prefix that has an address of each \
             node, or narrow spec.nodeSelector"
        )
    })
}

#[cfg(test)]
mod tests {
    use sluice_netdev::NodeAddr;

    use super::*;
    use crate::balancer::node_view::fixtures::{address, ip};

    #[test]
    fn vips_are_never_chosen_and_deprecated_addresses_last() {
        let (vip, old) =
            (NodeAddr { vip: true, ..address(1, "2001:db8::1", 128) }, address(2, "2001:db8::2", 64));
        let addresses = [vip, old, address(1, "2001:db8::3", 128), address(2, "2001:db8::4", 64)].into();
        let facts = Facts { addresses, unpreferred: [old].into(), ..Facts::default() };
        for (prefix, expected) in [
            ("2001:db8::/64", Some("2001:db8::3")),
            ("2001:db8::2/128", Some("2001:db8::2")),
            ("2001:db8::1/128", None),
        ] {
            assert_eq!(choose(prefix.parse().unwrap(), &facts).ok(), expected.map(ip), "{prefix}");
        }
    }
}
