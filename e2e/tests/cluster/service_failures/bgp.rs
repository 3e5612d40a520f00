//! Tests Services behind a router. BIRD runs on the client, so the client's own routing table spreads its connections.

use super::*;
use crate::cluster::address;

const OBJECTS: &str = "
{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: routed}, spec: {addresses: [198.18.0.10-198.18.0.20]}}
---
{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressPool, metadata: {name: anycast},
 spec: {addresses: [198.18.0.30], autoAssign: false, withoutEndpoints: Withdraw}}
---
{apiVersion: sluice.dev/v1alpha1, kind: XdpBgpPeer, metadata: {name: router},
 spec: {address: 172.30.0.100, asn: 64512, localAsn: 64513, bfd: {multiplier: 10}, gracefulRestart: {time: 2m}}}";

fn a_router_spreads_a_service_over_three_nodes_and_survives_the_loss_of_one(lan: &Lan) {
    let router = lan.cluster.netns("client");

    let kept = lan.operator_node();
    let lost = NODES.into_iter().find(|node| *node != kept).unwrap();
    lan.add_pod("first", &kept);
    let vip = lan.expose("web", "Local", json!({"metallb.io/loadBalancerIPs": "198.18.0.15"}));
    let next_hops = || router.ip(&["route", "show", "198.18.0.15"]).unwrap().matches("via ").count();
    lan.wait("all nodes announce the VIP", || next_hops() == 3);
    let count = |node| format!("ip daddr 198.18.0.15 rt ip nexthop {} counter;", address(node));
    let table = format!(
        "table ip hops {{ chain out {{ type filter hook postrouting priority 0; {} }}; }}",
        NODES.map(count).concat()
    );
    output(router.command("nft").arg(table)).unwrap();
    let mut held = lan.open(&[vip], 90);
    let counters = output(router.command("nft").arg("list table ip hops")).unwrap();
    assert!(!counters.contains("packets 0 "), "{counters}");
    a_shared_address_without_a_common_node_is_reported(lan, lost);
    only_the_anycast_pool_withdraws_a_service_without_pods(lan);

    lan.cluster.unplug(lost).unwrap();
    lan.wait("the router withdraws the node", || next_hops() == 2);
    held.extend(lan.open(&[vip], 90));
    lan.check(&mut held, "a node was lost");

    let drained = NODES.into_iter().find(|node| ![lost, &kept].contains(node)).unwrap();
    lan.kubectl(&format!("cordon {drained}"));
    sleep(Duration::from_secs(2));
    assert_eq!(next_hops(), 2, "a cordon alone moves no traffic");
    let stop = r#"--patch={"spec":{"template":{"spec":{"nodeSelector":{"stopped":"true"}}}}}"#;
    lan.cluster.kubectl(&["-n", NAMESPACE, "patch", "daemonset/sluice-agent", stop]).unwrap();
    lan.wait("only the cordoned node withdraws", || next_hops() == 1);
    sleep(Duration::from_secs(3));
    lan.check(&mut held, "the agents stopped");
}

fn a_shared_address_without_a_common_node_is_reported(lan: &Lan, other_node: &str) {
    lan.add_pod("second", other_node);
    lan.kubectl("label pod second app=other --overwrite");
    let annotations =
        json!({"sluice.dev/pool": "routed", "sluice.dev/sharing-key": "k", "sluice.dev/forwarding": "None"});
    let vip = lan.expose("one", "Local", annotations.clone());
    let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": {"app": "other"}, "ports": [{"port": 8080}]});
    let metadata = json!({"namespace": "lan", "name": "two", "annotations": annotations});
    lan.cluster
        .apply(
            &json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}).to_string(),
        )
        .unwrap();
    let expected = format!("node {other_node} announces {} and has neither", vip.ip());
    lan.wait("the status explains", || {
        lan.kubectl("get service one -o=jsonpath={.status.conditions}").contains(&expected)
    });
}

fn only_the_anycast_pool_withdraws_a_service_without_pods(lan: &Lan) {
    let vips = [("routed", "198.18.0.20"), ("anycast", "198.18.0.30")];
    for (name, vip) in vips {
        let spec = json!({"type": "LoadBalancer", "loadBalancerIP": vip, "selector": {"app": "other"}, "ports": [{"port": 80}]});
        let metadata = json!({"namespace": "lan", "name": name});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        lan.cluster.apply(&service.to_string()).unwrap();
    }
    let router = lan.cluster.netns("client");
    let next_hops =
        || vips.map(|(_, vip)| router.ip(&["route", "show", vip]).unwrap().matches("via ").count());
    lan.wait("all nodes announce both Services", || next_hops() == [3, 3]);
    lan.kubectl("label pod second app=none --overwrite");
    lan.wait("only the anycast Service is withdrawn", || next_hops() == [3, 0]);
    lan.kubectl("label pod second app=other --overwrite");
    lan.wait("the anycast Service returns", || next_hops() == [3, 3]);
}

fn a_new_or_restarted_node_attracts_nothing_until_the_plans_agree(lan: &Lan) {
    let router = lan.cluster.netns("client");
    let with_operator = lan.operator_node();
    let others: Vec<&str> = NODES.into_iter().filter(|node| *node != with_operator).collect();
    let (stale, new) = (others[0], others[1]);
    let exclusion = format!("label node {new} node.kubernetes.io/exclude-from-external-load-balancers");
    lan.kubectl(&format!("{exclusion}=true"));
    lan.add_pod("first", &with_operator);
    lan.add_pod("second", stale);
    let vip = lan.expose("web", "Local", json!({"sluice.dev/pool": "routed"}));
    let route = || router.ip(&["route", "show", &vip.ip().to_string()]).unwrap();
    lan.wait("two nodes announce the VIP", || route().matches("via ").count() == 2);
    lan.wait("both pods answer", || lan.open(&[vip], 20).iter().any(|one| one.pod == "second"));
    let mut held = lan.open(&[vip], 60);

    let signal = |name| lan.cluster.on_node(stale, &["/usr/bin/pkill", name, "-x", "sluice-agent"]).unwrap();
    signal("-STOP");
    lan.kubectl(&format!("{exclusion}-"));
    for _ in 0..10 {
        sleep(Duration::from_secs(1));
        assert!(!route().contains(&address(new).to_string()), "{}", route());
        lan.check(&mut held, "a node joined");
    }
    signal("-CONT");
    lan.wait("all nodes announce the VIP", || route().matches("via ").count() == 3);
    lan.check(&mut held, "the backend got its plan");

    // The node misses the arrival of a pod, and its next agent cannot reach the operator.
    let firewall = |verb| {
        let rule = [verb, "OUTPUT", "-p", "tcp", "--dport", "9443", "-j", "DROP"];
        output(lan.cluster.netns(stale).command("iptables").args(rule)).unwrap();
    };
    signal("-STOP");
    firewall("-I");
    lan.wait("the router withdraws the node", || route().matches("via ").count() == 2);
    lan.add_pod("third", new);
    lan.wait("the new pod answers", || lan.open(&[vip], 20).iter().any(|one| one.pod == "third"));
    held.extend(lan.open(&[vip], 60));
    signal("-KILL");
    for _ in 0..10 {
        sleep(Duration::from_secs(1));
        lan.check(&mut held, "an agent started with an outdated plan");
    }
    firewall("-D");
    lan.wait("the node has caught up", || route().matches("via ").count() == 3);
    lan.check(&mut held, "the node caught up");
}

mod slow {
    use super::*;

    #[test]
    fn services_behind_a_router() {
        let lan = Lan::start("slr", true);
        let _bird = router::start(&lan.client.0, &NODES);
        OBJECTS.split("---").for_each(|object| _ = lan.cluster.apply(&format!("---{object}")).unwrap());
        lan.run(&[
            ("joining", a_new_or_restarted_node_attracts_nothing_until_the_plans_agree),
            ("loss", a_router_spreads_a_service_over_three_nodes_and_survives_the_loss_of_one),
        ]);
    }
}
