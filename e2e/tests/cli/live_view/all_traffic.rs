//! Tests the estimates of `kubectl sluice top` with several senders.

use std::time::Duration;

use serde_json::Value;
use sluice_e2e::packets::build::{Ipv4, udp_carrying};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::{PACKETS_PER_SECOND, SOURCE, Scene, assert_contains};
use crate::cli::fleet::Cli;

const OTHER: &str = "198.51.100.99";
const FRAME_BYTES: usize = 1_000;

fn send(scene: &Scene, port: u16, per_second: u64, count: u64) -> Sender {
    let datagram = udp_carrying(4000, port, &[b'S'; FRAME_BYTES - 42]);
    let mut frame = Ipv4 { source: OTHER.parse().unwrap(), ..Ipv4::default() }.frame(17, &datagram);
    frame[..6].copy_from_slice(&mac(&scene.fleet.edges[0].netns, "eth0").unwrap());
    Sender::start(&scene.fleet.hub, "to-edge-1", per_second, count, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    })
}

fn is_near(rate: &Value, expected: f64) -> bool {
    rate.as_f64().is_some_and(|rate| (rate - expected).abs() < expected * 0.2)
}

mod slow {
    use super::*;

    #[test]
    fn passed_traffic_is_ranked_by_source_target_and_port() {
        let scene = Scene::start("slla");
        let web = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: web}, spec: {interfaces: {names: [eth0]}, \
                   rules: [{name: quic, action: Pass, match: {protocols: [UDP], destinationPorts: ['443']}}]}}";
        scene.fleet.write_policy("web.yaml", web).unwrap();
        let _passing = send(&scene, 443, 1_000, 120_000);
        let view = scene.wait_for_view(&scene.ui(), |view| {
            let sources = &view["allTraffic"]["sources"];
            is_near(&sources[0]["estimatedPps"], 1_000.0)
                && is_near(&sources[1]["estimatedPps"], PACKETS_PER_SECOND as f64)
                && is_near(&view["traffic"]["receivedBps"], 8_300_000.0)
                && view["rules"][0]["samples"][0].is_object()
        });
        let rows = |list: &str| -> Vec<(&str, f64)> {
            let talkers = view["allTraffic"][list].as_array().unwrap().iter().take(2);
            talkers
                .map(|talker| (talker["name"].as_str().unwrap(), talker["droppedShare"].as_f64().unwrap()))
                .collect()
        };
        assert_eq!(rows("sources"), [(OTHER, 0.0), (SOURCE, 1.0)]);
        assert_eq!(rows("ports"), [("UDP 443", 0.0), ("UDP 53", 1.0)]);
        assert_eq!(rows("targets")[0].0, Ipv4::default().destination.to_string());
        assert_eq!(view["rules"][0]["rule"], "quic");
        assert_contains(view["rules"][0]["samples"][0]["packet"].as_str().unwrap(), &[OTHER, ".443: UDP"]);
        assert_contains(&Cli(&scene.fleet).run("top --once").succeeds(), &["ALL TRAFFIC", OTHER, "UDP 443"]);
    }

    #[test]
    fn a_sender_of_bursts_ranks_above_a_smaller_steady_sender() {
        let scene = Scene::start("sllu");
        let ui = scene.ui();
        scene.wait_for_view(&ui, |view| view["sources"]["addresses"][0]["source"] == SOURCE);
        for _ in 0..10 {
            // Each burst lasts 50 ms or less, in which the rule earns one sample.
            send(&scene, 53, 100_000, 10 * PACKETS_PER_SECOND).finish().unwrap();
            std::thread::sleep(Duration::from_millis(900));
        }
        let view = scene.wait_for_view(&ui, |_| true);
        assert_eq!(view["sources"]["addresses"][0]["source"], OTHER, "{:#}", view["sources"]);
    }
}
