//! Tests that mitigations spare connections that were already idle when the recorder was attached.

use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use sluice_policy::{Action, Match};

use crate::kernel::frames::{ACK, V4, V6, tcp};
use crate::plans::{compile, mitigation, protection, rule};
use crate::traffic::passes;
use crate::world;

/// Forwards a port, as kube-proxy does for a node port.
const NAT: &str =
    "table ip nat { chain out { type nat hook output priority -100; tcp dport 30080 dnat to :8080; }; }";

#[test]
fn sockets_and_conntrack_supply_the_idle_connections() {
    world::run(|world| {
        std::fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "0").unwrap();
        world::ip(&["link", "set", "lo", "up"]);
        world::ip(&["address", "add", "192.0.2.7/32", "dev", "lo"]);
        world::ip(&["address", "add", "2001:db8::7/128", "dev", "lo", "nodad"]);
        // The kernel adds the address's own route in the background.
        world::ip(&["route", "add", "local", "2001:db8::7", "dev", "lo", "table", "main"]);
        let listener = TcpListener::bind("[::]:8080").unwrap();
        let connect = |server: &str| (TcpStream::connect(server).unwrap(), listener.accept().unwrap());
        // Conntrack starts with the first NAT rule, and so does not know these two.
        let (v4, v6) = (connect("192.0.2.7:8080"), connect("[2001:db8::7]:8080"));
        world::command("nft", &[NAT]);
        let translated = connect("192.0.2.7:30080");
        let [v4, v6, translated] =
            [&v4, &v6, &translated].map(|(client, _)| client.local_addr().unwrap().port());
        let from_v4 =
            |source, destination| V4 { source: "192.0.2.7", ..V4 }.frame(&tcp(source, destination, ACK));
        let frames = [
            from_v4(v4, 8080),
            V6 { source: "2001:db8::7", ..V6 }.frame(&tcp(v6, 8080, ACK)),
            from_v4(translated, 30_080),
            from_v4(v4, 8081),
        ];

        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let all_tcp = rule("tcp", Action::Drop, Match { protocols: vec![6], ..Match::default() });
        datapath.apply(&compile(&[mitigation(vec![all_tcp]), protection(&["eth0"])]), &eth).unwrap();
        let passing = || frames.each_ref().map(|frame| passes("eth0", frame));
        assert_eq!(passing(), [false; 4]);
        let now = Instant::now();
        datapath.seed_flow_table(now).unwrap().join().unwrap();
        assert_eq!(passing(), [true, true, true, false]);

        assert!(datapath.seed_flow_table(now + Duration::from_secs(60)).is_none());
        datapath.seed_flow_table(now + Duration::from_secs(3600)).unwrap().join().unwrap();
    });
}
