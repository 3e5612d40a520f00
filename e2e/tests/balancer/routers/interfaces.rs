//! Tests VIPs whose traffic arrives on an interface without the default route.

use super::*;

#[test]
fn the_interface_that_leads_to_a_peer_balances_too() {
    let site = Site::start("slrn", 1);
    site.second_link(&["198.18.0.1/24", "2001:db8:2::1/64"], &["198.18.0.11/24", "2001:db8:2::11/64"]);
    site.router.configure(&["neighbor 198.18.0.11 peer-group nodes"]);
    site.turn_off_bfd();
    site.peer(json!({"address": "198.18.0.1"}));
    site.wait_until_served(&VIPS);
    assert_eq!(VIPS.map(|vip| site.next_hops(vip)), [["198.18.0.11"], ["2001:db8:2::11"]]);

    site.peer(json!({"address": "198.18.0.1", "cidrs": ["198.19.0.0/24"]}));
    site.wait(|| !sh(site.lan.node(1), "ip link show eth1").contains("xdp"));
}

mod slow {
    use super::*;

    #[test]
    fn a_pool_outside_the_subnets_of_all_nodes_is_announced() {
        let site = Site::start("slro", 1);
        // The router has the public subnets on a LAN where the node has only private addresses.
        site.second_link(&["203.0.113.1/24", "2001:db8:f::1/64"], &["198.18.0.11/24", "2001:db8:2::11/64"]);
        site.write("XdpAddressPool", "public", &json!({"addresses": ["203.0.113.8/29", "2001:db8:f::/120"]}));
        site.balancer("web", json!({"interfaces": {"names": ["eth1"]}}));
        site.wait_until_served(&VIPS);
        site.wait(|| site.lan.status("web")["announcements"].as_array().map_or(0, Vec::len) == 2);
    }

    #[test]
    fn an_interface_without_an_address_answers_unless_the_pool_turns_layer2_off() {
        let site = Site::start("slra", 1);
        site.second_link(&["203.0.113.1/24", "2001:db8:f::1/64"], &[]);
        site.balancer("web", json!({"interfaces": {"names": ["eth1"]}}));
        site.wait_until_served(&VIPS);
        let announcements = || site.lan.status("web")["announcements"].as_array().map_or(0, Vec::len);
        site.wait(|| announcements() == 2);

        sh(&site.lan.fleet.hub, "ip link set second down");
        site.wait(|| {
            let readiness = site.readiness("web");
            readiness.starts_with("NotAnnounced") && readiness.contains("eth1 on node")
        });
        // The kernel has removed the IPv6 address.
        sh(&site.lan.fleet.hub, "ip link set second up; ip addr replace 2001:db8:f::1/64 dev second nodad");
        site.wait_until_served(&VIPS);
        site.wait(|| announcements() == 2);

        let pool = |enabled| {
            let spec =
                json!({"addresses": ["203.0.113.8/29", "2001:db8:f::/120"], "layer2": {"enabled": enabled}});
            site.write("XdpAddressPool", "dmz", &spec);
        };
        let forget = || sh(&site.lan.fleet.hub, "ip neigh flush dev second; ip -6 neigh flush dev second");
        pool(false);
        site.wait(|| announcements() == 0);
        forget();
        assert!(VIPS.iter().all(|vip| site.lan.ask(vip, 80, 1).is_err()));

        // With an address in another subnet, the interface answers because the pool asks for it.
        sh(site.lan.node(1), "ip addr add 198.18.0.11/24 dev eth1");
        pool(true);
        forget();
        site.wait_until_served(&VIPS);
    }
}
