//! Tests flower filters and fq_codel queues, which need modules of a distribution's kernel.
//!
//! No emulated NIC runs drop filters, so verdicts are tested in software, and hardware up to the driver's refusal.

mod bench;
mod differential;
mod reconcile;

use sluice_e2e::packets::{Ipv4, udp};
use sluice_testkit::netns::mac;

use super::guest::{self, CLIENT_MAC, FRAMES};

const POLICY: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: offloaded}
spec:
  interfaces: {names: [igb]}
  attach: {mode: Offload}
  rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]
";

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn an_offloaded_filter_is_rejected_with_the_drivers_reason() {
    let (mut fleet, _directory) = guest::fleet("off", guest::OFFLOAD_CLIENT);
    guest::move_nic(guest::OFFLOAD_IGB, &fleet.edges[0].netns, "igb");
    guest::configure(&fleet.edges[0].netns, "addr add 10.9.0.1/24 dev igb; link set igb up");
    fleet.write_policy("offloaded.yaml", POLICY).unwrap();
    fleet.start().unwrap();

    let status = guest::wait_for_status(&fleet, "offloaded", |status| status.rejected == 1);
    let failing = &status.failing[0];
    println!("{}: {}", failing.reason, failing.message);
    assert_eq!(failing.reason, "OffloadRefused");
    assert!(failing.message.contains("TC offload is disabled on net device"), "{}", failing.message);
    assert!(failing.message.contains("`ethtool -K igb hw-tc-offload on`"), "{}", failing.message);

    // The agent does not fall back to software.
    let socket = guest::listen(&fleet, 9);
    let to = mac(&fleet.edges[0].netns, "igb").unwrap();
    let header = Ipv4 { source: [10, 9, 0, 2].into(), destination: [10, 9, 0, 1].into(), ..Ipv4::default() };
    let mut datagram = udp(4000, 9);
    datagram[6..8].fill(0);
    guest::send(&fleet, [&to[..], &CLIENT_MAC, &[0x08, 0x00], &header.packet(17, &datagram)].concat());
    assert_eq!(guest::received(&socket, FRAMES), FRAMES);
}
