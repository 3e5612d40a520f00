//! Tests filters in front of the balancer.

use std::time::Duration;

use anyhow::Context;
use sluice_e2e::traffic::clients::Clients;
use sluice_proto::v1::ListRequest;
use sluice_testkit::process::eventually;

use super::fixture::{CLIENT, PATIENCE, Shop, VIP4, WEIGHTS};
use super::traffic::to_vip;

const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: front}
spec:
  nodeSelector: {matchLabels: {role: edge}}
  interfaces: {names: [eth0]}
  rules:
  - {name: web, action: Pass, match: {destinations: {cidrs: [203.0.113.10/32]}, protocols: [TCP], destinationPorts: [\"80\"]}}
  - {name: no-dns, action: Drop, match: {protocols: [UDP], destinationPorts: [\"53\"]}}
";

pub fn a_pass_reaches_the_balancer_and_a_drop_does_not(shop: &Shop) {
    let unfiltered = applied_plan(shop).unwrap();
    shop.fleet.write_policy("front.yaml", FILTER).unwrap();
    shop.fleet.wait_ready("front", 1, "", PATIENCE).unwrap();
    let balanced = |port: &str| -> u64 {
        let name = |number| format!("{VIP4}:{port}>10.80.{number}.2");
        WEIGHTS.iter().map(|(number, _)| shop.counted("edge-1", &name(*number), "pass")).sum()
    };
    let before = balanced("53/UDP");
    shop.send(1, 500, |number| to_vip(CLIENT, 5000 + number as u16, 53));
    shop.expect("packets that the filter drops", 500, |shop| shop.counted("edge-1", "no-dns", "drop"));
    assert_eq!(balanced("53/UDP"), before, "a dropped packet reaches no backend");

    // Connections of the earlier steps may have sent their last packets since the filter was loaded.
    let passed_before = shop.counted("edge-1", "web", "pass");
    let passed = || shop.counted("edge-1", "web", "pass") - passed_before;
    let (before, clients) = (
        balanced("80/TCP"),
        Clients::start(&shop.fleet.hub, Shop::vip("IPv4"), 21_000..21_020, Duration::from_millis(1)),
    );
    eventually(PATIENCE, || Ok((clients.log().answers.values().sum::<u64>() >= 20).then_some(()))).unwrap();
    assert!(clients.log().failures.is_empty(), "{:?}", clients.log().failures);
    drop(clients);
    // The balancer must forward every packet that the rule passed.
    eventually(PATIENCE, || {
        let passed = passed();
        Ok((passed >= 100 && balanced("80/TCP") - before == passed).then_some(()))
    })
    .unwrap_or_else(|error| {
        let (passed, balanced) = (passed(), balanced("80/TCP") - before);
        panic!(
            "{error:#}: {passed} passed, {balanced} balanced in {:?}{}",
            shop.fleet.counters(),
            shop.log_tails()
        )
    });
    std::fs::remove_file(shop.fleet.policies().join("front.yaml")).unwrap();
    // The node drops datagrams until it has applied the deletion, and later steps count every datagram.
    eventually(PATIENCE, || Ok((applied_plan(shop)? == unfiltered).then_some(())))
        .unwrap_or_else(|error| panic!("the deleted filter remains: {error:#}{}", shop.log_tails()));
}

/// Returns the hash of the plan that the balancer node has applied.
fn applied_plan(shop: &Shop) -> anyhow::Result<String> {
    shop.fleet.ask(async |mut operator| {
        let nodes = operator.list_nodes(ListRequest::default()).await?.into_inner().nodes;
        Ok(nodes.into_iter().find(|node| node.name == "edge-1").context("edge-1 is unknown")?.plan_hash)
    })
}
