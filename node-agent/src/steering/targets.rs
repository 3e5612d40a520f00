//! Resolves the targets of Redirect rules, and reports those that are missing.

use std::collections::BTreeMap;

use sluice_abi::{ANY_QUEUE, TargetKey};
use sluice_datapath::{LinkMode, LocalInterface, RedirectMaps};
use sluice_netdev::Nic;
use sluice_plan::steering::{Redirect, RedirectTarget};
use sluice_problem::{Problem, Reason};

use super::findings::Findings;
use super::node::Node;

/// Adds the interface targets of a plan that has not been validated yet. It ignores failures, which [`sync`] reports later.
pub fn prepare(maps: &RedirectMaps, node: &Node<'_>) {
    for redirect in &node.steering().redirects {
        let has_valid_filter = usize::from(redirect.filter) < node.plan.filters.parts.len();
        if !has_valid_filter {
            continue;
        }
        let RedirectTarget::Interface(name) = &redirect.target else { continue };
        for from in ingress_interfaces(node, redirect.filter) {
            if let Ok(to) = resolve(node, from, name) {
                for key in keys(&redirect.target, from) {
                    _ = maps.insert(&key, to.index);
                }
            }
        }
    }
}

/// Writes the interface targets, and records a finding for each one that is missing or unusable.
pub fn sync(maps: &RedirectMaps, node: &Node<'_>, findings: &mut Findings) {
    let redirects = &node.steering().redirects;
    let mut interfaces = BTreeMap::new();
    for redirect in redirects {
        let RedirectTarget::Interface(name) = &redirect.target else { continue };
        let part = node.filter(redirect.filter);
        for from in ingress_interfaces(node, redirect.filter) {
            match resolve(node, from, name) {
                Ok(to) => {
                    interfaces.extend(keys(&redirect.target, from).map(|key| (key, to.index)));
                    if to.mtu < from.mtu {
                        findings.warn(part, mtu_warning(name, from, to));
                    }
                }
                Err(Obstacle { reason, problem, fix }) => {
                    let effect = fallback_effect(redirect);
                    let detail = format!("the redirect target {name} {problem}, so {effect}: {fix}");
                    findings.reject(part, &from.name, reason, detail);
                }
            }
        }
    }

    if let Err(error) = maps.set_interfaces(&interfaces) {
        for redirect in redirects {
            for from in ingress_interfaces(node, redirect.filter) {
                let detail = format!("cannot write the redirect targets: {error}");
                findings.reject(node.filter(redirect.filter), &from.name, Reason::KernelError, detail);
            }
        }
    }
}

/// Records a finding for each socket that no application has registered.
pub fn check_sockets(maps: &RedirectMaps, node: &Node<'_>, findings: &mut Findings) {
    // The facts can be older than a registration, so ask the kernel before treating an interface as removed.
    let exists = |index| node.facts.nic(index).is_some() || nix::net::if_::if_indextoname(index).is_ok();
    let sockets = maps.sockets(exists).unwrap_or_default();
    for redirect in &node.steering().redirects {
        let RedirectTarget::Socket(name) = &redirect.target else { continue };
        for from in ingress_interfaces(node, redirect.filter) {
            if !is_registered(&sockets, &redirect.target, from) {
                let effect = fallback_effect(redirect);
                let detail = format!(
                    "no application has registered the socket {name}, so {effect}: start the application, or correct redirect.socket"
                );
                findings.reject(node.filter(redirect.filter), &from.name, Reason::SocketMissing, detail);
            }
        }
    }
}

fn fallback_effect(redirect: &Redirect) -> &'static str {
    if redirect.fallback_drops { "its packets are dropped" } else { "its packets pass" }
}

/// Returns the interfaces that the filter at this position selects.
fn ingress_interfaces<'a>(node: &'a Node<'_>, filter: u16) -> impl Iterator<Item = &'a LocalInterface> {
    node.interfaces.iter().filter(move |interface| node.selects(filter, interface))
}

/// Whether an application has registered a socket for the target on this interface.
fn is_registered(sockets: &[TargetKey], target: &RedirectTarget, from: &LocalInterface) -> bool {
    let target = target.id();
    sockets.iter().any(|key| key.target == target && from.ingress_indexes().any(|index| index == key.ingress))
}

fn mtu_warning(name: &str, from: &LocalInterface, to: &Nic) -> Problem {
    let detail = format!(
        "the redirect target {name} has MTU {}, so longer packets from {} are lost: raise it to {}",
        to.mtu, from.name, from.mtu
    );
    Problem::new(Reason::RedirectMtuTooSmall, detail)
}

/// Returns the keys under which the program on `from` looks an interface target up.
fn keys(target: &RedirectTarget, from: &LocalInterface) -> impl Iterator<Item = TargetKey> {
    let target = target.id();
    from.ingress_indexes().map(move |ingress| TargetKey { target, ingress, queue: ANY_QUEUE })
}

/// Says why an interface cannot be a redirect target.
struct Obstacle {
    reason: Reason,
    problem: &'static str,
    fix: &'static str,
}

/// Returns the interface called `name`, if it can send the packets that arrive on `from`.
fn resolve<'a>(node: &Node<'a>, from: &LocalInterface, name: &str) -> Result<&'a Nic, Obstacle> {
    let named =
        node.facts.nics.iter().find(|nic| nic.name == name || nic.alt_names.iter().any(|alt| alt == name));
    let missing = |problem, fix| Obstacle { reason: Reason::RedirectTargetMissing, problem, fix };
    let nic = named.ok_or(missing("does not exist", "create it, or correct redirect.interface"))?;
    if nic.without_ethernet {
        return Err(Obstacle {
            reason: Reason::NoEthernet,
            problem: "does not carry Ethernet frames",
            fix: "name an Ethernet interface",
        });
    }
    if !nic.up {
        return Err(missing("is down", "bring it up, and check its carrier"));
    }

    let outcomes = node.attached.iter().filter(|outcome| outcome.ifindex == from.ifindex);
    let mut attachments = outcomes.filter_map(|outcome| outcome.attachment.as_ref());
    let is_native = attachments.any(|attachment| attachment.mode == LinkMode::Native);
    if is_native && nic.forwards() == Some(false) {
        let fix = match nic.driver.as_deref() {
            Some("veth") => "run `ethtool -K PEER gro on` on its peer, or write attach.mode: Generic",
            _ => "select it in an XdpFilter, which most drivers need, or write attach.mode: Generic",
        };
        return Err(Obstacle {
            reason: Reason::EgressClosed,
            problem: "does not accept frames from native XDP",
            fix,
        });
    }
    Ok(nic)
}
