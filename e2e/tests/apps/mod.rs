//! Tests that no kind of real client is served less often with Sluice than without it. Run them with `make test-apps`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod crowd;
mod crowdsec;
mod floods;
mod game_guide;
mod limits;
mod mixes;
mod overloads;
mod rations;
mod scenario;
mod stage;

use std::thread::sleep;
use std::time::Duration;

use sluice_e2e::protection::{SERVER, SERVER6};

use floods::*;
use scenario::{Place, Scenario};
use stage::{RATE, Stage};

const DNS: Scenario = Scenario {
    server: ("nsd", 53),
    address: SERVER,
    place: Place::Node,
    spec: "",
    firewall: "",
    has_operator: true,
    regulars: &[],
    newcomers: &["powerdns", "unbound", "dig"],
    flood: queries,
    after: 1,
    dropped: 0.99,
    warning: None,
};
/// The trickle is 4 % of these floods.
const WEB: Scenario = Scenario {
    server: ("nginx", 80),
    newcomers: &["curl", "curl_behind_nat"],
    flood: syns,
    dropped: 0.9,
    ..DNS
};
const UDP: Scenario = Scenario { after: 4, ..WEB };
const TIME: Scenario = Scenario {
    server: ("chrony", 123),
    regulars: &["chrony"],
    newcomers: &["chrony"],
    flood: junk::<123>,
    ..UDP
};

mod slow {
    use super::*;

    #[test]
    fn forged_queries_at_nsd() {
        let newcomers = &["powerdns", "unbound", "unbound_farm", "bind", "dig", "dig_without_edns", "glibc"];
        Scenario { regulars: &["dig"], newcomers, ..DNS }.check();
    }

    #[test]
    fn forged_queries_at_knot_beside_health_checks() {
        let (regulars, newcomers) = (&["dnsdist"], &["busybox", "unbound", "dig"]);
        Scenario { server: ("knot", 53), regulars, newcomers, flood: queries_with_edns, after: 6, ..DNS }
            .check();
    }

    #[test]
    fn a_client_without_tcp_gets_in_by_repeating_if_the_flood_imitates_it() {
        Scenario { server: ("knot", 53), newcomers: &["busybox_twice"], ..DNS }.check();
    }

    #[test]
    fn forged_queries_at_a_capacity_without_the_operator() {
        let spec = "services: [{protocol: UDP, port: 53, capacity: {newFlowsPerSecond: 25}}]";
        Scenario { spec, has_operator: false, ..DNS }.check();
    }

    #[test]
    fn forged_queries_over_ipv6() {
        Scenario { address: SERVER6, ..DNS }.check();
    }

    #[test]
    fn forged_queries_at_a_pod() {
        Scenario { place: Place::Pod, ..DNS }.check();
    }

    #[test]
    fn forged_queries_at_a_vip() {
        Scenario { place: Place::Vip, ..DNS }.check();
    }

    #[test]
    fn forged_queries_behind_a_firewall_that_blocks_tcp() {
        let firewall = "chain c { type filter hook forward priority 0; tcp dport 53 drop; };";
        // The first PowerDNS shows the node that TCP fails. The last one meets a node that has stopped truncating.
        let newcomers = &["powerdns", "unbound", "dig", "bind", "glibc", "powerdns"];
        Scenario { firewall, regulars: &["dig"], newcomers, warning: Some("DnsTcpUnreachable"), ..DNS }
            .check();
    }

    #[test]
    fn junk_at_bind() {
        Scenario { server: ("bind", 53), flood: junk::<53>, ..DNS }.check();
    }

    #[test]
    fn syns_at_nginx() {
        WEB.check();
    }

    #[test]
    fn syns_at_haproxy() {
        Scenario { server: ("haproxy", 80), newcomers: &["curl", "busybox_wget"], ..WEB }.check();
    }

    #[test]
    fn syns_behind_a_firewall_that_drops_resets() {
        let firewall = "chain c { type filter hook prerouting priority -300; tcp flags == rst drop; };";
        let newcomers = &["health_checker", "curl", "curl_behind_nat"];
        Scenario { firewall, newcomers, warning: Some("ChallengeUnanswered"), ..WEB }.check();
    }

    #[test]
    fn syns_through_a_translating_balancer() {
        let firewall =
            "chain c { type nat hook postrouting priority 50; tcp dport 80 snat to 198.18.0.0:1024-30000; };";
        let (clients, warning) = (&["impatient_curl"], Some("SourcesTranslated"));
        Scenario {
            firewall,
            regulars: clients,
            newcomers: clients,
            flood: translated_syns,
            dropped: 0.0,
            warning,
            ..WEB
        }
        .check();
    }

    #[test]
    fn syns_at_a_one_way_router() {
        Scenario { place: Place::BehindOneWayRouter, ..WEB }.check();
    }

    #[test]
    fn junk_at_chrony() {
        TIME.check();
    }

    #[test]
    fn junk_of_the_clients_length_at_chrony_without_the_operator() {
        let flood = |number, server| datagram(number, server, 123, &[0; 48]);
        // The flow table has forgotten the regulars by then. Nothing tells a new client's only poll from this flood.
        Scenario { flood, has_operator: false, newcomers: &[], after: 35, ..TIME }.check();
    }

    #[test]
    fn junk_at_random_ports_beside_rsyslog() {
        Scenario { server: ("rsyslog", 514), newcomers: &["logger"], flood: junk::<0>, ..UDP }.check();
    }

    #[test]
    fn junk_at_ngtcp2() {
        Scenario {
            server: ("ngtcp2", 443),
            regulars: &["ngtcp2"],
            newcomers: &["ngtcp2"],
            flood: junk::<443>,
            ..UDP
        }
        .check();
    }

    #[test]
    fn junk_at_wireguard() {
        let clients = &["wireguard"];
        Scenario {
            server: ("wireguard", 51_820),
            regulars: clients,
            newcomers: clients,
            flood: junk::<51_820>,
            ..UDP
        }
        .check();
    }

    #[test]
    fn bots_with_kept_sockets_at_openvpn() {
        let (server, clients) = (("openvpn", 1194), &["openvpn"]);
        Scenario {
            server,
            regulars: clients,
            newcomers: clients,
            flood: junk_of_bots::<1194>,
            after: 8,
            ..UDP
        }
        .check();
    }

    #[test]
    fn forged_players_at_a_game() {
        // The server holds the slots of the first forged players for 32 s.
        Scenario { server: ("game", 7777), newcomers: &["game"], flood: game_requests, after: 40, ..UDP }
            .check();
    }

    #[test]
    fn a_crowd_loses_nothing_at_a_stalled_or_restarting_server() {
        let messages = |number, server| datagram(number, server, 514, b"<30>host: a message");
        let scenarios = [
            Scenario {
                server: ("with_outage chrony STOP", 123),
                flood: time_requests,
                has_operator: false,
                ..TIME
            },
            Scenario { server: ("with_outage chrony TERM", 123), flood: time_requests, ..TIME },
            Scenario { server: ("with_outage rsyslog TERM", 514), flood: messages, ..TIME },
        ];
        for scenario in scenarios {
            let stage = Stage::start(&scenario, "Auto").unwrap();
            let mut crowd = stage.flood(RATE, scenario.flood);
            sleep(Duration::from_secs(4));
            std::fs::write(stage.directory.path().join("outage"), "").unwrap();
            assert_eq!(
                crowd.share_dropped_during(Duration::from_secs(9)),
                0.0,
                "{}{}",
                scenario.server.0,
                stage.fleet.log_tails()
            );
        }
    }
}
