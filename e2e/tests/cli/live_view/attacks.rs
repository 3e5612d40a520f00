//! Tests how the live page shows a mitigation.

use std::net::Ipv4Addr;

use sluice_e2e::packets::build::{Ipv4, udp_carrying};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::{Scene, assert_contains};
use crate::cli::fleet::PATIENCE;

/// With one more protection, these take all places that a mitigation could get.
const FILLERS: usize = 63;

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, \
         spec: {{interfaces: {{names: [eth0]}}, {spec}}}}}\n"
    )
}

mod slow {
    use super::*;

    #[test]
    fn a_flood_that_no_node_drops_is_not_shown_as_dropped() {
        let scene = Scene::start("slld");
        let filler = |number| {
            let spec = format!("mode: Observe, targets: {{cidrs: [198.19.{number}.0/24]}}");
            object("XdpProtection", &format!("f{number}"), &spec)
        };
        let protection = object(
            "XdpProtection",
            "guard",
            "threshold: {packetsPerSecond: 1000}, defences: {unrequestedUdp: false}",
        );
        let objects: String = (0..FILLERS).map(filler).chain([protection]).collect();
        scene.fleet.write_policy("full.yaml", &objects).unwrap();
        scene.fleet.wait_ready("f0", 1, "", PATIENCE).unwrap();

        let node = mac(&scene.fleet.edges[0].netns, "eth0").unwrap();
        let reply = [&b"\x97\0\x03\x2a"[..], &[0; 436]].concat();
        let _flood = Sender::start(&scene.fleet.hub, "to-edge-1", 3_000, 360_000, move |index, buffer| {
            let (source, destination) = (Ipv4Addr::new(198, 18, 0, index as u8), Ipv4Addr::new(10, 80, 1, 2));
            let datagram = udp_carrying(123, 2_000 + index as u16 % 500, &reply);
            let frame = Ipv4 { source, destination, ..Ipv4::default() }.frame(17, &datagram);
            buffer[..frame.len()].copy_from_slice(&frame);
            buffer[..6].copy_from_slice(&node);
            frame.len()
        });
        let ui = scene.ui();
        let view = scene.wait_for_view(&ui, |view| view["attacks"][0]["phase"] == "Unmitigated");
        assert_eq!(view["attacks"][0]["dropping"], "nowhere");
        assert_eq!(view["attacks"][0]["state"], "Passing");
        let page = scene.browse(&ui.url);
        assert_contains(&page, &[">Passing", "1 not stopped", "could not load the rules"]);
        assert!(!page.contains(">Stopped") && !page.contains("all stopped"), "{page}");
    }
}
