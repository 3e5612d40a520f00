//! Blackhole routes with BIRD as the router.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_bgp::Attributes;
use sluice_bgp::Preference::{LastResort, Normal};

use crate::bird::{Bird, EXTERNAL};
use crate::harness::{IPV4, Speaker, routes, wait_for, wanted};

const BLACKHOLE: u32 = 65535 << 16 | 666;

fn blackholes(per_family: u16, communities: Vec<u32>) -> BTreeMap<IpAddr, Attributes> {
    let attributes = Attributes { communities, ..Attributes::default() };
    routes(per_family, Normal).keys().map(|&host| (host, attributes.clone())).collect()
}

#[track_caller]
fn wait_for_community(bird: &Bird, community: &str, routes: usize) -> String {
    let line = format!("community: {community}\n");
    wait_for(|| bird.ask("show route all"), |answer| answer.matches(&line).count() == routes)
}

#[test]
fn route_is_replaced_and_restored_without_a_withdrawal() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| {
        (peer.routes, peer.attributes.communities) = (routes(1, LastResort), vec![7]);
    }));
    wait_for_community(&bird, "(0,7)", 2);
    speaker.edit(|peer| peer.blackholes = blackholes(1, vec![BLACKHOLE]));
    assert!(!wait_for_community(&bird, "(65535,666)", 2).contains("med:"));
    let status = speaker.wait(|status| status.blackholes.len() == 2);
    assert_eq!((status.announced, status.announced_ipv6, status.unannounced), (2, 1, 0));
    speaker.edit(|peer| peer.blackholes = blackholes(1, vec![8]));
    wait_for_community(&bird, "(0,8)", 2);

    speaker.edit(|peer| peer.blackholes.clear());
    assert!(wait_for_community(&bird, "(0,7)", 2).contains("med: 1000"));
    speaker.wait(|status| status.blackholes.is_empty() && status.drops == 0);
    assert_eq!(bird.removals(), 0);
}

#[test]
fn blackhole_without_a_route_is_announced_and_withdrawn() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.blackholes = blackholes(2, vec![BLACKHOLE])));
    wait_for_community(&bird, "(65535,666)", 4);
    speaker.wait(|status| (status.blackholes.len(), status.announced, status.unannounced) == (4, 2, 0));
    speaker.edit(|peer| peer.blackholes.clear());
    bird.wait_for_routes(2);
}

#[test]
fn unsendable_blackhole_is_reported_and_leaves_the_route() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.blackholes = blackholes(1, (0..1_024).collect())));
    bird.wait_for_routes(2);
    assert!(speaker.wait_for_upstream_failure("communities do not fit").blackholes.is_empty());
    speaker.edit(|peer| peer.blackholes = blackholes(1, vec![BLACKHOLE]));
    speaker.wanted.send_modify(|wanted| wanted.other_family.clear());
    assert_eq!(speaker.wait_for_upstream_failure("no next hop for IPv6").blackholes.len(), 1);
}
