//! Tests the harness with many nodes, a distant client and an evenly paced flood.

mod scenarios;

use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::flood::Flooding;
use sluice_e2e::protection::{PATIENCE, SERVER};
use sluice_frames::floods::Flood;
use sluice_testkit::delay_line::Path;
use sluice_testkit::frame_sender::Pacing;
use sluice_testkit::process::eventually;
use sluice_testkit::skips_privileged;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: ntp, action: Drop, match: {protocols: [UDP], sourcePorts: [123]}}]
";

#[test]
fn a_distant_client_reaches_eight_nodes_that_drop_an_even_flood() {
    if skips_privileged() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("slh8", 8, directory.path())).unwrap();
    fleet.route_between_edges().unwrap();
    fleet.write_policy("edge.yaml", FILTER).unwrap();
    fleet.start().unwrap();
    let client = fleet.distant_host(Path::lossless(ROUND_TRIP)).unwrap();
    fleet.wait_ready("edge", 8, "", PATIENCE).unwrap();

    let mut flood =
        Flooding::paced(Pacing::Even, &fleet, 2_000, |number| Flood::Ntp.frame(number, SERVER)).unwrap();
    for (number, edge) in (1..).zip(&fleet.edges) {
        let _listener = edge.netns.inside(|| Ok(TcpListener::bind("[::]:80")?)).unwrap();
        for address in [format!("10.80.{number}.2:80"), format!("[fd80:{number}::2]:80")] {
            let start = Instant::now();
            client.netns.inside(|| Ok(TcpStream::connect_timeout(&address.parse()?, PATIENCE)?)).unwrap();
            assert!(start.elapsed() >= ROUND_TRIP, "{address} answered in {:?}", start.elapsed());
        }
    }
    assert_eq!(eventually(PATIENCE, || Ok(flood.outcome())).unwrap().share_dropped, 1.0);
}
