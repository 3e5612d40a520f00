//! Tests that an agent arms its defences under traffic, without the operator.

use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::clients::{self, Clients};
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::servers::Servers;
use sluice_e2e::protection::{PROTECTION, SERVER, protection_above};
use sluice_frames::clients::{ECHO_PORT, frame};
use sluice_frames::floods::Flood;

use super::guest::{TIMEOUT, assert_in_guest};

/// An emulated guest cannot take much more.
const RATE: u64 = 300;

fn assert_dropped(fleet: &Fleet, mut flooding: Flooding, name: &str) {
    let is_dropped = (0..20).any(|_| flooding.share_dropped_during(Duration::from_secs(3)) >= 0.75);
    assert!(is_dropped, "{name} passes{}", fleet.log_tails());
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_node_stops_floods_and_enforces_a_capacity() {
    assert_in_guest();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("ks", 1, directory.path())).unwrap();
    let services =
        format!("services: [{{protocol: UDP, port: {ECHO_PORT}, capacity: {{newFlowsPerSecond: 20}}}}]");
    fleet.write_policy("protection.yaml", &protection_above("{packetsPerSecond: 50}", &[&services])).unwrap();
    clients::prepare(&fleet).unwrap();
    let _servers = Servers::start(&fleet.edges[0].netns).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready(PROTECTION, 1, "", TIMEOUT).unwrap();
    fleet.operator = None;

    let (clients, started) = (Clients::start(&fleet, 10), Instant::now());
    for flood in [Flood::Syn, Flood::Ack, Flood::Ntp] {
        let flooding = Flooding::at_rate(&fleet, RATE, move |number| flood.frame(number, SERVER));
        assert_dropped(&fleet, flooding.unwrap(), &format!("{flood:?}"));
    }
    let requests = clients.since(started);
    assert!(requests.sent > 0 && requests.failures.is_empty(), "{requests:?}");
    let answered = Flooding::at_rate(&fleet, RATE, |number| frame(number << 3 | 7, 1 << 22, SERVER));
    assert_dropped(&fleet, answered.unwrap(), "a flood of requests");
}
