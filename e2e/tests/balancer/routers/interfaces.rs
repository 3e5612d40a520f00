//! Tests VIPs whose traffic arrives on an interface without the default route.

use super::*;

#[test]
fn the_interface_that_leads_to_a_peer_balances_too() {
    let site = Site::start("slrn", 1);
    site.second_link(&["198.18.0.1/24", "2001:db8:2::1/64"], &["198.18.0.11/24", "2001:db8:2::11/64"]);
    site.router.configure(&["neighbor 198.18.0.11 peer-group nodes"]);
    site.peer(json!({"address": "198.18.0.1"}));
    site.wait_until_served(&VIPS);
    assert_eq!(VIPS.map(|vip| site.next_hops(vip)), [["198.18.0.11"], ["2001:db8:2::11"]]);

    site.peer(json!({"address": "198.18.0.1", "cidrs": ["198.19.0.0/24"]}));
    site.wait(|| !sh(site.lan.node(1), "ip link show eth1").contains("xdp"));
}
