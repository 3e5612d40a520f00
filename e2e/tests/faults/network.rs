//! Tests an unresponsive, slow or lossy network between the agent and the operator.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::traffic::Traffic;
use sluice_proto::v1::PolicyStatus;
use sluice_testkit::process::eventually;

use super::fault_proxy::{ALL, DELAY, FaultyLink, NONE, Relay, THREE_OF_TEN};
use super::probes::{self, Probes};
use super::{PATIENCE, finish, flow, start};

/// A node counts as unreachable this long after its last message. The status may lag by `STATUS_DELAY`.
const UNREACHABLE: Duration = Duration::from_secs(15);
const STATUS_DELAY: Duration = Duration::from_secs(2);

fn link(fleet: &Fleet, edge: usize) -> FaultyLink {
    let hub = (&fleet.hub, format!("to-edge-{}", edge + 1));
    FaultyLink::new([hub, (&fleet.edges[edge].netns, "eth0".to_owned())])
}

fn relay(fleet: &mut Fleet, edge: usize) -> Relay {
    let operator: SocketAddr = fleet.edges[edge].operator.parse().unwrap();
    let relay = Relay::start(&fleet.hub, operator);
    fleet.edges[edge].operator = relay.address.to_string();
    relay
}

/// Waits until the second node has the new version and the first is reported as unreachable. Returns the time until that report.
/// The new version must never be Ready in the meantime.
fn wait_for_partial_update(fleet: &Fleet, before: &PolicyStatus, begun: Instant) -> Duration {
    let mut unreachable = None;
    let waited = eventually(PATIENCE, || {
        let status = fleet.statuses()?.into_iter().find(|status| status.name == "edge").unwrap();
        assert!(status.hash == before.hash || status.ready != "True", "{status:?}");
        if status.failing.iter().any(|node| node.node == "edge-1" && node.reason == "Unreachable") {
            unreachable = unreachable.or(Some(begun.elapsed()));
            assert_ne!(status.ready, "True");
        }
        let is_there = status.hash != before.hash && status.programmed == 1;
        Ok(unreachable.filter(|_| is_there))
    });
    waited.unwrap_or_else(|error| panic!("{error:#}: {:?}{}", fleet.statuses(), fleet.log_tails()))
}

mod slow {
    use super::*;

    /// The first node's link drops all TCP packets, which leaves its stream half-open. The second node's link drops 30%.
    #[test]
    fn edits_reach_nodes_despite_a_partition_and_packet_loss() {
        let (mut fleet, _directory) = crate::faults::fleet("slfn", 2);
        probes::write_objects(&fleet);
        fleet.write_policy("edge.yaml", &probes::policy(0)).unwrap();
        fleet.start().unwrap();
        let first = fleet.wait_ready("edge", 2, "", PATIENCE).unwrap();
        let links = [0, 1].map(|edge| link(&fleet, edge));
        let nodes: Vec<(Probes, Traffic)> =
            (0..2).map(|edge| (Probes::new(&fleet, edge), start(&fleet, usize::from(edge)))).collect();

        let begun = Instant::now();
        links[0].set_loss(ALL);
        links[1].set_loss(THREE_OF_TEN);
        fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
        let silent_for = wait_for_partial_update(&fleet, &first, begun);
        println!(
            "partition → unreachable: {silent_for:?}; applied over the lossy link after {:?}",
            begun.elapsed()
        );
        assert!(silent_for <= UNREACHABLE + STATUS_DELAY, "{silent_for:?}");
        for ((probes, _), version) in nodes.iter().zip([0, 1]) {
            probes.assert_newest(version);
        }

        links.iter().for_each(|link| link.set_loss(NONE));
        fleet.wait_ready("edge", 2, &first.hash, PATIENCE).unwrap();
        for (probes, traffic) in nodes {
            probes.assert_newest(1);
            flow(&traffic);
            finish(traffic);
        }
    }

    /// Covers both an established stream and a new one.
    #[test]
    fn edits_reach_a_node_despite_seconds_of_latency() {
        let (mut fleet, _directory) = crate::faults::fleet("slfw", 1);
        probes::write_objects(&fleet);
        fleet.write_policy("edge.yaml", &probes::policy(0)).unwrap();
        fleet.start_operator().unwrap();
        let relay = relay(&mut fleet, 0);
        fleet.start_agent(0).unwrap();
        let (first, probes, traffic) = crate::faults::watch(&fleet, "edge");

        relay.slow_down();
        let begun = Instant::now();
        fleet.write_policy("edge.yaml", &probes::policy(1)).unwrap();
        let second = fleet.wait_ready("edge", 1, &first, PATIENCE).unwrap().hash;
        println!("over an established stream: Ready after {:?}", begun.elapsed());
        assert!(begun.elapsed() >= 2 * DELAY, "the relay delays messages");
        probes.assert_newest(1);

        relay.cut();
        let begun = Instant::now();
        fleet.write_policy("edge.yaml", &probes::policy(2)).unwrap();
        fleet.wait_ready("edge", 1, &second, 2 * PATIENCE).unwrap();
        println!("over a new stream: Ready after {:?}", begun.elapsed());
        probes.assert_newest(2);
        flow(&traffic);
        finish(traffic);
    }
}
