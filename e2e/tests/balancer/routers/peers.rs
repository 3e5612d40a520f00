//! Tests sessions with routers as people configure them.

use super::*;

#[test]
fn the_configuration_of_the_guide_spreads_the_vips_and_accepts_no_others() {
    let site = Site::start("slrg", 3);
    site.balancer("other", json!({"addresses": ["198.19.0.10"]}));
    site.wait(|| site.readiness("other").starts_with("Programmed"));
    site.peer(json!({"bfd": {"multiplier": 20}}));
    site.wait(|| site.is_routed_to(&[1, 2, 3]) && site.router.bfd_sessions() == 3);
    site.wait_until_served(&VIPS);
    assert_eq!(site.next_hops("198.19.0.10"), [""; 0]);
}

mod slow {
    use super::*;

    #[test]
    fn a_router_with_ttl_security_gets_the_vips() {
        let site = Site::start("slrt", 1);
        site.router.configure(&["neighbor nodes ttl-security hops 1"]);
        site.turn_off_bfd();
        site.peer(json!({}));
        site.wait_until_served(&VIPS);
    }

    #[test]
    fn a_deprecated_address_is_not_the_next_hop() {
        let site = Site::start("slrd", 1);
        sh(site.lan.node(1), "ip addr add 2001:db8:0:9::11/64 dev eth0 nodad preferred_lft 0 valid_lft 7200");
        site.turn_off_bfd();
        site.peer(json!({}));
        site.wait_until_served(&VIPS);
        assert!(site.is_routed_to(&[1]));
    }

    #[test]
    fn a_router_with_an_ipv4_link_local_address_gets_both_families() {
        let site = Site::start("slrl", 1);
        site.second_link(&["169.254.42.1/30", "2001:db8:2::1/64"], &["2001:db8:2::11/64"]);
        sh(site.lan.node(1), "ip addr add 169.254.42.2/30 dev eth1 scope link");
        site.router.configure(&["neighbor 169.254.42.2 peer-group nodes"]);
        site.peer(json!({"address": "169.254.42.1", "bfd": {"multiplier": 20}}));
        site.wait_until_served(&VIPS);
        site.wait(|| site.router.bfd_sessions() == 1);
        assert_eq!(VIPS.map(|vip| site.next_hops(vip)), [["169.254.42.2"], ["2001:db8:2::11"]]);
    }

    #[test]
    fn a_vip_is_not_ready_while_only_nodes_without_a_session_serve_it() {
        let site = Site::start("slrv", 1);
        site.turn_off_bfd();
        site.peer(json!({}));
        site.wait_until_served(&VIPS);
        let on =
            |role| json!({"addresses": ["203.0.113.20"], "nodeSelector": {"matchLabels": {"role": role}}});
        site.balancer("other", on("web"));
        site.wait(|| site.readiness("other").starts_with("NotAnnounced"));
        site.wait_until_served(&VIPS);
        site.balancer("other", on("edge"));
        site.wait(|| {
            site.readiness("other").starts_with("Programmed") && site.next_hops("203.0.113.20").len() == 1
        });
    }

    #[test]
    fn each_node_connects_from_its_address_in_the_source_prefix() {
        let site = Site::start("slrs", 2);
        site.router
            .configure(&["neighbor 192.0.2.101 peer-group nodes", "neighbor 192.0.2.102 peer-group nodes"]);
        sh(site.lan.node(1), "ip addr add 192.0.2.101/24 dev eth0");
        site.peer(json!({"sourceAddress": "192.0.2.96/28", "bfd": {"multiplier": 20}}));
        site.wait(|| site.readiness("border").contains("edge-2: SessionDown: spec.sourceAddress"));
        sh(site.lan.node(2), "ip addr add 192.0.2.102/24 dev eth0");
        site.wait(|| {
            site.next_hops(VIPS[0]) == ["192.0.2.101", "192.0.2.102"] && site.router.bfd_sessions() == 2
        });
        site.wait_until_served(&VIPS);

        site.peer(json!({"bfd": {"multiplier": 20}}));
        site.wait(|| site.is_routed_to(&[1, 2]));
    }
}
