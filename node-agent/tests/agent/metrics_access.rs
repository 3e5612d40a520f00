//! Who may read the agent's metrics and probes.

use crate::Node;
use crate::network::{Network, eventually};
use crate::operator::Operator;

const STRANGER: &str = "192.0.2.7";
const PROMETHEUS: &str = "198.51.100.7";

#[test]
fn a_public_address_reads_metrics_only_if_it_is_listed() {
    let Some(network) = Network::new("scrape") else { return };
    for address in [STRANGER, PROMETHEUS] {
        network.edge.ip(&["address", "add", address, "dev", "lo"]).expect("add the address");
    }
    let get = |source: &str, path: &str| {
        let url = format!("http://127.0.0.1:9500{path}");
        network.edge.run("curl", &["-sS", "--interface", source, &url]).unwrap_or_default()
    };
    let node = Node::new(&network);
    network.in_hub(async {
        let operator = Operator::start(node.dir.path()).await;
        let _agent = node.start_with(&["--metrics-sources", PROMETHEUS]);
        eventually("the probe to answer a stranger", || get(STRANGER, "/healthz").trim() == "ok");
        assert_eq!(get(STRANGER, "/readyz").trim(), "not ready");
        assert!(get(STRANGER, "/metrics").starts_with("192.0.2.7 may not read metrics"));
        for source in ["127.0.0.1", PROMETHEUS] {
            assert!(get(source, "/metrics").contains("sluice_agent_operator_connected"), "{source}");
        }
        operator.stop().await;
    });
}
