//! Names the cluster's CNI and Service proxy, and checks the settings that conflict with Sluice. No I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_index::{CiliumXdp, CniConflict, calico_conflict};
use sluice_source::kubernetes::cni::felix_removes_xdp;

use super::facts::Facts;
use super::outcome::{CheckResult, Verdict, abbreviated_list, passed, problem};

/// A part of a DaemonSet's name, and the product that it belongs to.
type Products = [(&'static str, &'static str)];

const CNIS: &Products = &[
    ("cilium", "Cilium"),
    ("calico-node", "Calico"),
    ("canal", "Canal"),
    ("flannel", "Flannel"),
    ("antrea-agent", "Antrea"),
    ("kube-router", "kube-router"),
    ("kube-ovn-cni", "Kube-OVN"),
    ("ovnkube-node", "OVN-Kubernetes"),
    ("weave-net", "Weave Net"),
    ("kindnet", "kindnet"),
    ("aws-node", "Amazon VPC CNI"),
];
const LOAD_BALANCERS: &Products = &[
    ("metallb", "MetalLB"),
    ("kube-vip", "kube-vip"),
    ("svclb-", "k3s ServiceLB"),
    ("purelb", "PureLB"),
    ("openelb", "OpenELB"),
    ("loxilb", "LoxiLB"),
];

/// Returns the products that run a DaemonSet on some node. The namespace counts as part of the name.
fn running(facts: &Facts, products: &Products) -> Result<BTreeSet<&'static str>, String> {
    let mut running = BTreeSet::new();
    for set in facts.daemon_sets.as_ref()? {
        if set.status.as_ref().is_some_and(|status| status.desired_number_scheduled <= 0) {
            continue;
        }
        let name = format!("{}/{}", set.namespace().unwrap_or_default(), set.name_any());
        for (name_part, product) in products {
            if name.contains(name_part) {
                running.insert(*product);
            }
        }
    }
    Ok(running)
}

pub fn cni(facts: &Facts) -> CheckResult {
    let by_daemon_set = running(facts, CNIS);
    let mut cnis = by_daemon_set.clone().unwrap_or_default();
    if matches!(facts.cilium, Ok(Some(_))) {
        cnis.insert("Cilium");
    }
    if matches!(facts.felix, Ok(Some(_))) {
        cnis.insert("Calico");
    }
    if cnis.is_empty() {
        // If the DaemonSets were unreadable, that error explains the empty result.
        by_daemon_set?;
        return Err("no known CNI has a DaemonSet; k3s and others embed theirs".to_owned());
    }
    passed(Vec::from_iter(cnis).join(", "))
}

/// Returns the CNI that replaces kube-proxy.
fn kube_proxy_replacement(facts: &Facts) -> Option<&'static str> {
    if let Ok(Some(cilium)) = &facts.cilium
        && let Some(setting) = cilium.get("kube-proxy-replacement")
        && (setting == "true" || setting == "strict")
    {
        return Some("Cilium's kube-proxy replacement");
    }
    if let Ok(Some(felix)) = &facts.felix
        && felix["bpfEnabled"] == true
    {
        return Some("Calico's eBPF data plane");
    }
    None
}

/// kubeadm's ConfigMap often outlives kube-proxy, so only the DaemonSet shows that it runs.
fn has_kube_proxy(facts: &Facts) -> Result<bool, String> {
    Ok(!running(facts, &[("kube-proxy", "kube-proxy")])?.is_empty())
}

pub fn service_proxy(facts: &Facts) -> CheckResult {
    let kube_proxy = describe_kube_proxy(facts);
    match (kube_proxy_replacement(facts), has_kube_proxy(facts)) {
        (Some(replacement), Ok(true)) => passed(format!("{replacement}, beside {kube_proxy}")),
        (Some(replacement), _) => passed(replacement),
        (None, Ok(true)) => passed(kube_proxy),
        (None, Ok(false)) => Err("kube-proxy has no DaemonSet; k3s and others embed it".to_owned()),
        (None, Err(reason)) => Err(reason),
    }
}

fn describe_kube_proxy(facts: &Facts) -> String {
    let Ok(Some(config)) = &facts.kube_proxy else { return "kube-proxy".to_owned() };
    let mode = match config["mode"].as_str() {
        None | Some("") => "iptables",
        Some(mode) => mode,
    };
    format!("kube-proxy in {mode} mode")
}

fn conflict(CniConflict { problem: message, fix, reserves_hook, .. }: CniConflict) -> CheckResult {
    problem(if reserves_hook { Verdict::Failed } else { Verdict::Warning }, message, fix)
}

pub fn cilium_xdp(facts: &Facts) -> CheckResult {
    match facts.cilium.as_ref()? {
        Some(config) => match CiliumXdp::of(config) {
            Some(xdp) => conflict(xdp.conflict()),
            None => passed("Cilium uses no XDP"),
        },
        None if running(facts, CNIS)?.contains("Cilium") => {
            Err("cilium-config is not in kube-system, cilium or cilium-system".to_owned())
        }
        None => passed("Cilium is not installed"),
    }
}

pub fn calico_xdp(facts: &Facts) -> CheckResult {
    match facts.felix.as_ref()? {
        Some(spec) if felix_removes_xdp(spec) => conflict(calico_conflict()),
        Some(_) => passed("Felix leaves XDP programs alone"),
        None if running(facts, CNIS)?.iter().any(|cni| matches!(*cni, "Calico" | "Canal")) => {
            Err("Calico runs without the FelixConfiguration default, so check that xdpEnabled is false"
                .to_owned())
        }
        None => passed("Calico is not installed"),
    }
}

pub fn strict_arp(facts: &Facts) -> CheckResult {
    if kube_proxy_replacement(facts).is_some() && !has_kube_proxy(facts)? {
        return passed("kube-proxy does not run");
    }
    let Some(config) = facts.kube_proxy.as_ref()? else {
        return Err("kube-proxy has no ConfigMap; in IPVS mode it needs strictARP".to_owned());
    };
    if config["mode"] != "ipvs" {
        return passed("kube-proxy does not use IPVS");
    }
    if config["ipvs"]["strictARP"] == true {
        return passed("kube-proxy has strictARP");
    }
    problem(
        Verdict::Warning,
        "kube-proxy uses IPVS without strictARP, so every node answers ARP for a Service's address",
        "set ipvs.strictARP to true with `kubectl edit configmap kube-proxy -n kube-system`, and restart kube-proxy",
    )
}

pub fn other_load_balancers(facts: &Facts) -> CheckResult {
    let fix = "leave the Helm value services.default false and give Sluice's Services its loadBalancerClass, or remove the other one";
    let running = running(facts, LOAD_BALANCERS);
    if let Ok(products) = &running
        && let Some(product) = products.first()
    {
        return problem(
            Verdict::Warning,
            format!("{product} runs, and may claim the Services without a loadBalancerClass"),
            fix,
        );
    }

    let foreign = facts.services.as_ref()?.iter().filter(|service| has_foreign_address(service));
    let names: Vec<String> = foreign
        .map(|service| format!("{}/{}", service.namespace().unwrap_or_default(), service.name_any()))
        .collect();
    if names.is_empty() {
        // Without the DaemonSets, the result is unknown.
        running?;
        return passed("none was found");
    }
    problem(
        Verdict::Warning,
        format!("another controller has given an address to {}", abbreviated_list(&names)),
        fix,
    )
}

/// Whether a Service without a class has an address, but no condition from Sluice.
fn has_foreign_address(service: &Service) -> bool {
    let (Some(spec), Some(status)) = (&service.spec, &service.status) else { return false };
    let ingress = status.load_balancer.as_ref().and_then(|balancer| balancer.ingress.as_ref());
    let has_address = ingress.is_some_and(|addresses| !addresses.is_empty());
    let is_served_by_sluice =
        status.conditions.iter().flatten().any(|condition| condition.type_.starts_with("sluice.dev/"));
    spec.load_balancer_class.is_none() && has_address && !is_served_by_sluice
}
