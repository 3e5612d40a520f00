//! Interoperation with BIRD.

use std::net::UdpSocket;
use std::thread::sleep;
use std::time::{Duration, Instant};

use sluice_bgp::Preference::{LastResort, Normal};
use sluice_bgp::{Bfd, Wanted};

use crate::bird::{Bird, EXTERNAL};
use crate::harness::{IPV4, Speaker, routes, wait_for, wanted};
use crate::network::{Network, ip};

const IPV6: &str = "[2001:db8::1]:179";
/// Tolerates a busy machine.
const SLOW_BFD: Bfd = Bfd { interval: Duration::from_millis(300), multiplier: 8 };

#[test]
fn routes_and_attributes_change_within_one_external_session() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |_| {}));
    bird.wait("show route all", &["198.18.0.1/32", "via 192.0.2.2", "2001:db8:1::1/128", "via 2001:db8::2"]);
    speaker.edit(|peer| {
        peer.attributes.communities = vec![64512 << 16 | 7];
        peer.attributes.large_communities = vec![[1, 2, 3]];
    });
    bird.wait("show route all", &["(64512,7)", "(1, 2, 3)", "as_path: 4200000000\n"]);
    speaker.edit(|peer| peer.routes = routes(1, LastResort));
    bird.wait("show route all", &["as_path: 4200000000 4200000000", "med: 1000"]);

    let started = Instant::now();
    speaker.edit(|peer| peer.routes = routes(1_000, Normal));
    bird.wait_for_routes(2_000);
    println!("announced 2,000 routes in {:?}", started.elapsed());

    speaker.wanted.send_modify(|wanted| wanted.other_family.clear());
    bird.wait_for_routes(1_000);
    speaker.wait(|status| (status.announced, status.unannounced, status.drops) == (1_000, 1_000, 0));

    speaker.wanted.send_replace(Wanted::default());
    bird.wait_for_routes(0);
    bird.wait("show protocols", &["Peer de-configured"]);
    wait_for(|| speaker.status.borrow().len(), |&peers| peers == 0);
}

#[test]
fn internal_session_over_ipv6_has_a_password_and_multihop_bfd() {
    let options = r#"local 2001:db8::1; neighbor 2001:db8::2 as 64512; multihop; bfd on; password "secret""#;
    let Some(bird) = Bird::start(options) else { return };
    let speaker = Speaker::start(wanted(IPV6, |peer| {
        peer.config.local_asn = 64512;
        peer.config.password = Some(b"secret".into());
        (peer.config.multihop, peer.config.bfd) = (true, Some(SLOW_BFD));
        peer.attributes.local_preference = Some(250);
    }));
    bird.wait("show route all", &["local_pref: 250", "next_hop: 192.0.2.2", "next_hop: 2001:db8::2"]);
    speaker.edit(|peer| peer.routes = routes(1, LastResort));
    bird.wait("show route all", &["local_pref: 0"]);
    speaker.wait(|status| status.bfd_is_up == Some(true));
}

#[test]
fn router_with_ttl_security_gets_the_routes() {
    for (neighbour, address) in [("192.0.2.2", IPV4), ("2001:db8::2", IPV6)] {
        let options = format!("neighbor {neighbour} as 4200000000; ttl security on");
        let Some(bird) = Bird::start(&options) else { return };
        let _speaker = Speaker::start(wanted(address, |_| {}));
        bird.wait_for_routes(2);
    }
}

#[test]
fn router_behind_a_gateway_needs_multihop() {
    let Some(network) = Network::routed() else { return };
    let bird = Bird::start_in(network, &format!("{EXTERNAL}; local 198.51.100.2; multihop; bfd on"));
    let speaker = Speaker::start(wanted("198.51.100.2:179", |_| {}));
    speaker.wait_for_failure("spec.multihop");
    speaker.edit(|peer| (peer.config.multihop, peer.config.bfd) = (true, Some(SLOW_BFD)));
    bird.wait("show route all", &["198.18.0.1/32", "next_hop: 192.0.2.2", "next_hop: 2001:db8::2"]);
    speaker.wait(|status| status.is_established && status.bfd_is_up == Some(true));
}

#[test]
fn wrong_password_and_local_asn_are_named() {
    let Some(_bird) = Bird::start(r#"neighbor 192.0.2.2 as 64999; password "secret""#) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.config.password = Some(vec![b'x'; 81])));
    speaker.wait_for_failure("1 to 80 bytes");
    speaker.edit(|peer| peer.config.password = Some(b"wrong".into()));
    speaker.wait_for_failure("wrong password");
    speaker.edit(|peer| peer.config.password = Some(b"secret".into()));
    let status = speaker.wait_for_failure("set spec.localAsn");
    // BIRD turns the next attempts away.
    sleep(Duration::from_millis(500));
    assert_eq!(speaker.wait(|_| true), status);
}

#[test]
fn restart_keeps_routes_until_the_state_is_complete() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.routes = routes(2, Normal)));
    bird.wait_for_routes(4);
    speaker.stop();
    let speaker = Speaker::start(Wanted {
        is_complete: false,
        ..wanted(IPV4, |peer| peer.attributes.communities = vec![7])
    });
    bird.wait("show route all table master6", &["(0,7)"]);
    assert_eq!(bird.removals(), 0);
    speaker.wanted.send_modify(|wanted| wanted.is_complete = true);
    bird.wait_for_routes(2);

    speaker.edit(|peer| {
        (peer.config.hold_time, peer.attributes.communities) = (Duration::from_secs(60), vec![8])
    });
    bird.wait("show route all table master6", &["(0,8)"]);
    speaker.wait(|status| status.drops == 1);
    assert_eq!(bird.removals(), 2);
}

#[test]
fn bfd_survives_a_restart_and_detects_silence() {
    let Some(bird) = Bird::start(&format!("{EXTERNAL}; bfd on")) else { return };
    let wanted = wanted(IPV4, |peer| peer.config.bfd = Some(SLOW_BFD));
    let speaker = Speaker::start(wanted.clone());
    bird.wait_for_routes(2);
    bird.wait("show bfd sessions", &["Up", " 2.400"]);
    speaker.stop();
    sleep(SLOW_BFD.interval * 9);
    let speaker = Speaker::start(wanted);
    speaker.wait(|status| status.is_established && status.bfd_is_up == Some(true));
    speaker.edit(|peer| peer.config.bfd = Some(Bfd { multiplier: 3, ..SLOW_BFD }));
    assert_eq!(bird.removals(), 0);
    bird.wait("show bfd sessions", &["Up", " 0.900"]);

    let started = Instant::now();
    ip("route add blackhole 192.0.2.1/32");
    bird.wait_for_routes(0);
    println!("withdrawn after {:?}", started.elapsed());
    speaker.wait(|status| status.bfd_is_up == Some(false) && status.drops == 1);
}

#[test]
fn bfd_guards_the_routes_from_their_first_moment() {
    let Some(bird) = Bird::start(&format!("{EXTERNAL}; bfd on")) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.config.bfd = Some(SLOW_BFD)));
    assert_eq!(speaker.wait(|status| status.is_established).bfd_is_up, Some(true));
    bird.wait_for_routes(2);
}

#[test]
fn taken_bfd_port_does_not_stop_bgp() {
    let Some(bird) = Bird::start("neighbor 2001:db8::2 as 4200000000; bfd on") else { return };
    let other_daemon = UdpSocket::bind("[::]:3784").unwrap();
    let speaker = Speaker::start(wanted(IPV6, |peer| peer.config.bfd = Some(SLOW_BFD)));
    bird.wait_for_routes(2);
    speaker.wait(|status| status.bfd_is_up == Some(false));
    drop(other_daemon);
    speaker.wait(|status| status.bfd_is_up == Some(true) && status.drops == 0);
}
