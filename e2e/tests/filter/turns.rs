//! Tests that nodes attach and detach in turns. The test takes a link down where a physical driver would.

use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::assert_eventually;

const PATIENCE: Duration = Duration::from_secs(90);
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: chargen, action: Drop, match: {protocols: [UDP], destinationPorts: [\"19\"]}}]
";

fn attached(fleet: &Fleet) -> Vec<usize> {
    (0..fleet.edges.len()).filter(|edge| fleet.is_attached(*edge).unwrap()).collect()
}

mod slow {
    use super::*;

    #[test]
    fn a_node_that_loses_its_link_holds_the_others_back_even_under_a_new_leader() {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique("sltn", 3, directory.path())).unwrap();
        fleet.edges.iter_mut().for_each(|edge| edge.arguments.push("--attach-in-turns=always".into()));
        fleet.start().unwrap();
        fleet.write_policy("edge.yaml", FILTER).unwrap();
        assert_eventually("the first attach", PATIENCE, || !attached(&fleet).is_empty());
        let first = attached(&fleet)[0];
        let name = fleet.edges[first].name.clone();
        fleet.hub.ip(&["link", "set", &format!("to-{name}"), "down"]).unwrap();

        drop(fleet.operator.take());
        fleet.start_operator().unwrap();
        let expected = format!("2 left; {name} has not returned from its turn");
        assert_eventually(&expected, PATIENCE, || {
            assert_eq!(attached(&fleet), [first]);
            fleet.statuses().unwrap_or_default().iter().any(|status| status.message.contains(&expected))
        });

        fleet.hub.ip(&["link", "set", &format!("to-{name}"), "up"]).unwrap();
        assert_eventually("the second attach", PATIENCE, || attached(&fleet).len() == 2);
        fleet.wait_ready("edge", 3, "", PATIENCE).unwrap();
        std::fs::remove_file(fleet.policies().join("edge.yaml")).unwrap();
        for left in [2, 1, 0] {
            assert_eventually("the next detach", PATIENCE, || attached(&fleet).len() == left);
        }
    }
}
