//! Tests that BFD withdraws a failed node, and no working one.

use std::time::{Duration, Instant};

use super::*;

/// With these timers, only BFD can withdraw a route before the test gives up.
fn with_bfd(prefix: &str, has_graceful_restart: bool) -> Site {
    let site = Site::start(prefix, 3);
    let restart = json!({"enabled": has_graceful_restart, "time": "10m"});
    site.peer(json!({"bfd": {}, "holdTime": "3m", "gracefulRestart": restart}));
    site.wait(|| site.is_routed_to(&[1, 2, 3]) && site.router.bfd_sessions() == 3);
    site.wait(|| site.readiness("border").starts_with("Programmed"));
    site
}

mod slow {
    use super::*;

    #[test]
    fn a_link_that_fails_in_either_direction_is_withdrawn_despite_graceful_restart() {
        let site = with_bfd("slro", true);
        for (netns, interface, remaining) in
            [(&site.lan.fleet.hub, "to-edge-2", [1, 3]), (site.lan.node(3), "eth0", [1, 2])]
        {
            sh(netns, &format!("tc qdisc add dev {interface} root pfifo limit 0"));
            let failed = Instant::now();
            site.wait(|| site.is_routed_to(&remaining));
            println!("the router withdrew the node after {:?}", failed.elapsed());
            sh(netns, &format!("tc qdisc del dev {interface} root"));
            site.wait(|| site.is_routed_to(&[1, 2, 3]) && site.router.bfd_sessions() == 3);
        }
    }

    #[test]
    fn a_router_that_turns_bfd_off_keeps_the_routes_even_without_graceful_restart() {
        let site = with_bfd("slrb", false);
        site.turn_off_bfd();
        // This covers the detection time and the probe of the connection.
        let end = Instant::now() + Duration::from_secs(3);
        site.wait(|| {
            assert!(site.is_routed_to(&[1, 2, 3]), "{}", site.router.log());
            Instant::now() > end && site.readiness("border").contains("BFD is down")
        });
    }
}
