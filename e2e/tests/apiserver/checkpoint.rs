//! Tests that an operator without a volume continues from its checkpoint in a real API server.

mod faults;
mod scale;
mod site;

use std::io::{Read, Write};
use std::net::{Ipv6Addr, TcpListener};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use sluice_raft::Backup;

use super::switch::Switch;
use super::{PATIENCE, services};
use site::Site;

fn filter(condition: &Value) -> Value {
    json!({"interfaces": {"names": ["eth0"]}, "rules": [{"name": "bad", "action": "Drop", "match": condition}]})
}

fn port_filter(port: i64) -> Value {
    filter(&json!({"protocols": ["UDP"], "destinationPorts": [port.to_string()]}))
}

fn staged_filter(port: i64, hold: &str) -> Value {
    let mut spec = port_filter(port);
    spec["rollout"] = json!({"steps": [{"nodes": "1", "hold": hold}]});
    spec
}

/// Adds a filter whose feed answers once. Its list is large enough for the checkpoint to need a part.
fn add_feed(site: &Site) {
    let (listener, mut random) = (TcpListener::bind("127.0.0.1:0").unwrap(), StdRng::seed_from_u64(1));
    let url = format!("http://{}/list", listener.local_addr().unwrap());
    let line = |_| format!("{}\n", Ipv6Addr::from_bits(0x2001_0db8 << 96 | random.random::<u128>() >> 32));
    let list: String = (0..15_000).map(line).collect();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{list}", list.len()).unwrap();
    });
    site.apply("XdpAddressSet", "feed", &json!({"feeds": [{"url": url}]}));
    site.apply("XdpFilter", "feed", &filter(&json!({"sources": {"sets": ["feed"]}})));
    site.server.wait_for_condition("xdpfilter/feed", "Programmed");
}

mod slow {
    use super::*;

    #[test]
    fn a_new_pod_changes_nothing_on_the_nodes() {
        let mut site = Site::start("slcn", 2);
        add_feed(&site);
        site.apply("XdpFilter", "typo", &port_filter(1));
        site.apply("XdpFilter", "staged", &staged_filter(2, "1h"));
        site.wait("both filters are enforced", || {
            site.generations("typo") == [1, 1] && site.generations("staged") == [1, 0]
        });
        site.apply("XdpFilter", "typo", &filter(&json!({"pcap": "udp prot 53"})));
        site.apply("XdpProtection", "edge", &json!({"interfaces": {"names": ["eth0"]}}));
        let address = services::serve(&site.server, "shop");
        site.sluice("mitigations pause").unwrap();
        site.sluice("revoke stolen --force").unwrap();
        site.wait("an idle fleet writes only its Lease", || {
            let before = site.writes().len();
            sleep(Duration::from_secs(35));
            let writes = site.writes().split_off(before);
            !writes.is_empty() && writes.iter().all(|(_, resource)| resource == "leases")
        });

        let before = Vec::from_iter(site.nodes.iter().map(site::Node::now));
        site.replace();
        site.replace();
        site.wait_for_status("paused");
        for (node, before) in site.nodes.iter().zip(before) {
            for after in node.history.lock().unwrap().iter().filter(|after| after.epoch > before.epoch) {
                assert_eq!((&after.filters, &after.resources), (&before.filters, &before.resources));
            }
        }
        assert_ne!(services::serve(&site.server, "another"), address);
        assert_eq!(services::serve(&site.server, "shop"), address);
        site.apply("XdpFilter", "typo", &port_filter(3));
        site.wait("an edit does not wait for the feed", || site.generations("typo") == [3, 3]);
        site.kill();
        assert!(Backup::read(&site.data().join("raft")).unwrap().unwrap().state.series("stolen") > 0);
    }

    /// `SLUICE_SEED` selects other moments.
    #[test]
    fn kills_during_edits_and_rollouts_undo_nothing() {
        let mut random =
            StdRng::seed_from_u64(std::env::var("SLUICE_SEED").map_or(1, |seed| seed.parse().unwrap()));
        let mut site = Site::start("slck", 3);
        site.apply("XdpFilter", "held", &staged_filter(1, "1h"));
        for round in 1..=12 {
            site.apply("XdpFilter", "staged", &staged_filter(100 + round, "1s"));
            site.apply("XdpFilter", "edited", &port_filter(200 + round));
            sleep(Duration::from_secs_f64(2.0 * random.random::<f64>().powi(4)));
            site.operator.process.signal(Signal::SIGSTOP).unwrap();
            // Now only the checkpoint has the version that the nodes may have received.
            site.apply("XdpFilter", "edited", &filter(&json!({"pcap": "udp prot 53"})));
            if random.random_bool(0.3) {
                site.kill();
                site.start_successor();
                sleep(Duration::from_millis(random.random_range(1000..2500)));
            }
            site.replace();
            site.wait("the rollout completes", || site.generations("staged") == [round; 3]);
            assert_eq!(site.generations("held"), [1, 0, 0]);
        }
        for node in &site.nodes {
            let history = node.history.lock().unwrap();
            for name in ["held", "staged", "edited"] {
                let generations = Vec::from_iter(history.iter().map(|one| one.filters.get(name).copied()));
                assert!(
                    generations.is_sorted() && (name == "held" || generations.last() > Some(&None)),
                    "{name}: {generations:?}"
                );
            }
        }
    }

    #[test]
    fn a_frozen_predecessor_exits_without_writing() {
        let mut site = Site::start("slcf", 2);
        site.operator.process.signal(Signal::SIGSTOP).unwrap();
        let credential = site.writes()[0].0.clone();
        let mut predecessor = site.start_successor();
        services::apply(&site.server, "shop", json!({}));
        site.apply("XdpFilter", "new", &port_filter(1));
        site.wait("the successor serves the nodes", || site.generations("new") == [1, 1]);
        let before = site.writes().len();
        predecessor.process.signal(Signal::SIGCONT).unwrap();
        assert!(!predecessor.process.wait(PATIENCE).unwrap().success());
        assert!(predecessor.log().contains("another operator pod has taken over"), "{}", predecessor.log());
        site.wait("the audit log has caught up", || site.writes().len() > before + 2);
        assert_eq!(site.writes()[before..].iter().find(|(writer, _)| *writer == credential), None);
    }

    #[test]
    fn a_successor_is_ready_while_its_predecessor_still_works() {
        let mut site = Site::start("slcr", 1);
        let predecessor = site.start_successor();
        site.wait("the successor is ready", || site.operator.is_ready());
        site.apply("XdpFilter", "edited", &port_filter(1));
        site.wait("the predecessor applies an edit", || site.generations("edited") == [1]);
        assert!(!site.operator.log().contains("serving"), "{}", site.operator.log());

        assert!(predecessor.process.end(Signal::SIGTERM).success());
        site.apply("XdpFilter", "edited", &port_filter(2));
        site.wait("the successor applies an edit", || site.generations("edited") == [2]);
    }

    #[test]
    fn an_evicted_operator_exits_without_a_kubelet_once_its_replacement_runs() {
        let mut site = Site::start("slce", 1);
        for name in ["pod-0", "pod-1"] {
            let labels = json!({"app.kubernetes.io/component": "operator"});
            let metadata =
                json!({"name": name, "namespace": crate::apiserver::server::NAMESPACE, "labels": labels});
            let spec = json!({"nodeName": "node-1", "serviceAccountName": "sluice-operator", "containers": [{"name": "a", "image": "a"}]});
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
            site.server.cluster.apply(&pod.to_string()).unwrap();
        }
        site.kubectl("delete pod pod-0 --wait=false");
        assert!(site.operator.process.wait(Duration::from_secs(12)).is_err(), "it has no replacement yet");
        site.kubectl(r#"patch pod pod-1 --subresource=status --patch={"status":{"phase":"Running"}}"#);
        assert!(site.operator.process.wait(PATIENCE).unwrap().success());
    }

    #[test]
    fn a_flood_is_stopped_without_the_api_server_and_its_mitigation_reaches_the_next_pod() {
        let mut site = Site::start("slco", 1);
        let switch =
            Switch::protected(&site.server, &site.operator, "edge", 1, "interfaces: {names: [eth0]}");
        site.server.wait_for_condition("xdpprotection/edge", "Programmed");
        let before = site.nodes[0].now().filters;
        site.server.cluster.script("control-plane.sh", &["stop", "kube-apiserver"]).unwrap();
        // The Lease expires meanwhile.
        sleep(Duration::from_secs(16));
        switch.flood_with(site.nodes[0].agent.flows.clone());
        site.wait("the node has a mitigation", || site.nodes[0].now().filters.len() > before.len());
        let mitigated = site.nodes[0].now();
        let is_unsaved = || site.sluice("status -o json").unwrap().contains("NotSaved");
        site.wait("the status shows the risk", is_unsaved);
        site.server.cluster.script("control-plane.sh", &["start", "kube-apiserver"]).unwrap();
        site.wait("the checkpoint is saved", || !is_unsaved());
        site.replace();
        for later in
            site.nodes[0].history.lock().unwrap().iter().filter(|later| later.epoch > mitigated.epoch)
        {
            assert!(later.filters.keys().eq(mitigated.filters.keys()), "{later:?} after {mitigated:?}");
        }
    }
}
