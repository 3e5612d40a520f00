//! Names the cluster's CNI and Service proxy, and checks the settings that conflict with Sluice. No I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_index::{CiliumXdp, CniConflict, calico_conflict};
use sluice_source::kubernetes::cni::felix_removes_xdp;

use super::facts::Facts;
use super::outcome::{Judged, Verdict, passed, problem, some_of};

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
    let sets = facts.daemon_sets.as_ref()?.iter();
    let sets =
        sets.filter(|set| set.status.as_ref().is_none_or(|status| status.desired_number_scheduled > 0));
    let names: Vec<String> =
        sets.map(|set| format!("{}/{}", set.namespace().unwrap_or_default(), set.name_any())).collect();
    Ok(products
        .iter()
        .filter(|(part, _)| names.iter().any(|name| name.contains(part)))
        .map(|(_, product)| *product)
        .collect())
}

pub fn cni(facts: &Facts) -> Judged {
    let by_daemon_set = running(facts, CNIS);
    let mut found = by_daemon_set.clone().unwrap_or_default();
    found.extend(matches!(facts.cilium, Ok(Some(_))).then_some("Cilium"));
    found.extend(matches!(facts.felix, Ok(Some(_))).then_some("Calico"));
    if found.is_empty() {
        by_daemon_set?;
        return Err("no known CNI has a DaemonSet; k3s and others embed theirs".to_owned());
    }
    passed(Vec::from_iter(found).join(", "))
}

/// Returns the CNI that replaces kube-proxy.
fn replacement(facts: &Facts) -> Option<&'static str> {
    let cilium = facts.cilium.iter().flatten().filter_map(|config| config.get("kube-proxy-replacement"));
    let has_cilium = cilium.into_iter().any(|value| value == "true" || value == "strict");
    let has_calico = facts.felix.iter().flatten().any(|spec| spec["bpfEnabled"] == true);
    has_cilium
        .then_some("Cilium's kube-proxy replacement")
        .or(has_calico.then_some("Calico's eBPF data plane"))
}

/// kubeadm's ConfigMap often outlives kube-proxy, so only the DaemonSet shows that it runs.
fn has_kube_proxy(facts: &Facts) -> Result<bool, String> {
    Ok(!running(facts, &[("kube-proxy", "")])?.is_empty())
}

pub fn service_proxy(facts: &Facts) -> Judged {
    let mode = facts
        .kube_proxy
        .iter()
        .flatten()
        .next()
        .map(|config| config["mode"].as_str().filter(|mode| !mode.is_empty()));
    let kube_proxy = mode
        .map_or("kube-proxy".to_owned(), |mode| format!("kube-proxy in {} mode", mode.unwrap_or("iptables")));
    match (replacement(facts), has_kube_proxy(facts)) {
        (Some(replacement), Ok(true)) => passed(format!("{replacement}, beside {kube_proxy}")),
        (Some(replacement), _) => passed(replacement),
        (None, runs) => runs?
            .then_some(kube_proxy)
            .map_or_else(|| Err("kube-proxy has no DaemonSet; k3s and others embed it".to_owned()), passed),
    }
}

fn conflict(CniConflict { problem: message, fix, reserves_hook, .. }: CniConflict) -> Judged {
    problem(if reserves_hook { Verdict::Failed } else { Verdict::Warning }, message, fix)
}

pub fn cilium_xdp(facts: &Facts) -> Judged {
    match facts.cilium.as_ref()? {
        Some(config) => {
            CiliumXdp::of(config).map_or_else(|| passed("Cilium uses no XDP"), |xdp| conflict(xdp.conflict()))
        }
        None if running(facts, CNIS)?.contains("Cilium") => {
            Err("cilium-config is not in kube-system, cilium or cilium-system".to_owned())
        }
        None => passed("Cilium is not installed"),
    }
}

pub fn calico_xdp(facts: &Facts) -> Judged {
    match facts.felix.as_ref()? {
        Some(spec) if felix_removes_xdp(spec) => conflict(calico_conflict()),
        Some(_) => passed("Felix leaves XDP programs alone"),
        None if !running(facts, CNIS)?.is_disjoint(&["Calico", "Canal"].into()) => {
            Err("Calico runs without the FelixConfiguration default, so check that xdpEnabled is false"
                .to_owned())
        }
        None => passed("Calico is not installed"),
    }
}

pub fn strict_arp(facts: &Facts) -> Judged {
    if replacement(facts).is_some() && !has_kube_proxy(facts)? {
        return passed("kube-proxy does not run");
    }
    let config = facts
        .kube_proxy
        .as_ref()?
        .as_ref()
        .ok_or("kube-proxy has no ConfigMap; in IPVS mode it needs strictARP")?;
    match (config["mode"] == "ipvs", config["ipvs"]["strictARP"] == true) {
        (false, _) => passed("kube-proxy does not use IPVS"),
        (true, true) => passed("kube-proxy has strictARP"),
        (true, false) => problem(
            Verdict::Warning,
            "kube-proxy uses IPVS without strictARP, so every node answers ARP for a Service's address",
            "set ipvs.strictARP to true with `kubectl edit configmap kube-proxy -n kube-system`, and restart kube-proxy",
        ),
    }
}

pub fn other_load_balancers(facts: &Facts) -> Judged {
    let fix = "leave the Helm value services.default false and give Sluice's Services its loadBalancerClass, or remove the other one";
    let running = running(facts, LOAD_BALANCERS);
    if let Some(product) = running.iter().flatten().next() {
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
        return running.and_then(|_| passed("none was found"));
    }
    problem(Verdict::Warning, format!("another controller has given an address to {}", some_of(&names)), fix)
}

/// Whether a Service without a class has an address, but no condition from Sluice.
fn has_foreign_address(service: &Service) -> bool {
    let (Some(spec), Some(status)) = (&service.spec, &service.status) else { return false };
    let has_address =
        status.load_balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten()).next().is_some();
    let is_own =
        status.conditions.iter().flatten().any(|condition| condition.type_.starts_with("sluice.dev/"));
    spec.load_balancer_class.is_none() && has_address && !is_own
}
