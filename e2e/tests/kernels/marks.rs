//! Tests the marks of the XDP hook. A build machine's own kernel may deny XDP programs the metadata that carries them.

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::simple;
use sluice_e2e::traffic::marks::MarkCounter;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::run;

use super::guest::{self, CLIENT_MAC, FRAMES, received, wait_for_status};

const MARKED: u16 = 5004;
const UNMARKED: u16 = 5005;
const FILTER: &str = r#"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: marks}
spec:
  interfaces: {names: [eth0]}
  attach: {mode: MODE}
  rules:
  - {name: marked, action: Mark, mark: {value: 16, mask: 255}, match: {destinationPorts: ["5004"]}}
"#;

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn nftables_sees_the_mark_of_native_xdp() {
    assert_marked("Native");
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn nftables_sees_the_mark_of_generic_xdp() {
    assert_marked("Generic");
}

fn assert_marked(mode: &str) {
    guest::assert_in_guest();
    run("modprobe", &["nf_tables"]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("mrk", 1, directory.path())).unwrap();
    fleet.write_policy("marks.yaml", &FILTER.replace("MODE", mode)).unwrap();
    fleet.start().unwrap();
    let status = wait_for_status(&fleet, "marks", |status| status.ready == "True" || status.rejected == 1);
    // Marks need the tcx of Linux 6.6.
    if run("uname", &["-r"]).unwrap().starts_with("6.1.") {
        assert_eq!(status.failing[0].reason, "MarksRefused");
        return;
    }
    assert_eq!(status.ready, "True", "{status:?}");

    let counter = MarkCounter::install(&fleet.edges[0].netns).unwrap();
    for (port, marked) in [(UNMARKED, 0), (MARKED, FRAMES)] {
        let socket = guest::listen(&fleet, port);
        send(&fleet, port);
        assert_eq!(received(&socket, FRAMES), FRAMES);
        assert_eq!(counter.packets().unwrap(), marked, "after the frames for port {port}");
    }
}

fn send(fleet: &Fleet, port: u16) {
    let to = mac(&fleet.edges[0].netns, "eth0").unwrap();
    let frame = simple::udp(CLIENT_MAC, to, [10, 80, 1, 1], [10, 80, 1, 2], 4000, port);
    let sender = Sender::start(&fleet.hub, "to-edge-1", 200, FRAMES, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    });
    assert_eq!(sender.finish().unwrap(), FRAMES);
}
