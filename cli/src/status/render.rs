//! Renders the status of all policies as tables or JSON.

use comfy_table::Cell;
use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_proto::v1::{ListPoliciesResponse, PolicyStatus, SetStatus};

use super::{bgp, failing_nodes, hosts};
use crate::block::parts;
use crate::health;
use crate::output::{Head, Tone, print_line, print_table, short, table, toned, wide_table};

pub fn print_tables(found: &ListPoliciesResponse, wide: bool) -> anyhow::Result<()> {
    // The row of the block list counts the entries of its parts.
    let is_folded = |policy: &PolicyStatus| {
        !wide
            && found.policies.len() > 1
            && policy.set.is_some()
            && policy.ready == "True"
            && parts::is_part(&policy.name)
    };
    let mut printed = false;
    for &kind in Kind::ALL {
        let (heads, cells): (_, Cells) = match kind {
            Kind::XdpFilter => (filter_heads(wide), filter_cells),
            Kind::XdpLoadBalancer => (balancer_heads(wide), balancer_cells),
            Kind::XdpAddressSet => (set_heads(wide), set_cells),
            Kind::XdpProtection => (protection_heads(wide), protection_cells),
            Kind::XdpMitigation => (mitigation_heads(wide), filter_cells),
            Kind::XdpBgpPeer => {
                (["BGP PEER", "SESSIONS", "READY", "REASON"].map(Head::Text).into(), peer_cells)
            }
            Kind::XdpAddressPool => (["POOL", "USAGE", "READY", "REASON"].map(Head::Text).into(), pool_cells),
            Kind::XdpNode => continue,
        };
        let mut policies = found
            .policies
            .iter()
            .filter(|policy| policy.kind == kind.name() && !is_folded(policy))
            .peekable();
        if policies.peek().is_none() {
            continue;
        }
        if printed {
            print_line("")?;
        }
        let mut rows = (if wide { wide_table } else { table })(&heads);
        policies.for_each(|policy| _ = rows.add_row(cells(vec![Cell::new(name(policy))], policy, wide)));
        print_table(&rows)?;
        printed = true;
    }
    bgp::print_sessions(&found.policies)?;
    if !printed {
        print_line("No policies.")?;
    }
    hosts::print(&found.hosts)?;
    for policy in found.policies.iter().filter(|policy| policy.ready != "True") {
        print_line(format_args!("\n{}: {}", name(policy), policy.message))?;
        for failing in failing_nodes::not_in_message(policy) {
            print_line(format_args!("  {}: {}: {}", failing.node, failing.reason, failing.message))?;
        }
    }
    for policy in &found.policies {
        if let Some(error) = policy.set.as_ref().map(|set| &set.error).filter(|error| !error.is_empty()) {
            print_line(format_args!("\n{}: using the last valid version of {error}", name(policy)))?;
        }
        for backend in &policy.unhealthy_backends {
            print_line(format_args!(
                "\n{}: backend {} is unhealthy: {}",
                name(policy),
                backend.address,
                backend.detail
            ))?;
        }
        for warning in &policy.warnings {
            print_line(format_args!("\n{}: warning: {warning}", name(policy)))?;
        }
    }
    for problem in health::causes(&found.health).filter(|problem| !health::is_of_source(problem)) {
        let is_closed_vip = problem.kind == sluice_crds::Kind::XdpLoadBalancer.name()
            && problem.reason == sluice_lint::Reason::ShadowedByFilter.as_str();
        // The other problems of policies were printed above, with more detail.
        if is_closed_vip || found.policies.iter().all(|policy| policy.kind != problem.kind) {
            print_line(format_args!("\n{}", health::line(problem)))?;
        }
    }
    for problem in &found.problems {
        print_line(format_args!("\nnot applied: {problem}"))?;
    }
    for effect in &found.recovery {
        print_line(format_args!("\nrecovery {}", sluice_crds::printable(effect)))?;
    }
    for note in &found.notes {
        print_line(format_args!("\nnote: {note}"))?;
    }
    Ok(())
}

fn filter_heads(wide: bool) -> Vec<Head> {
    heads("FILTER", &[Head::Text("MODE"), Head::Number("RULES")], wide)
}

fn balancer_heads(wide: bool) -> Vec<Head> {
    heads("BALANCER", &[Head::Text("BACKENDS")], wide)
}

fn mitigation_heads(wide: bool) -> Vec<Head> {
    heads("MITIGATION", &[Head::Text("MODE"), Head::Number("RULES")], wide)
}

fn protection_heads(wide: bool) -> Vec<Head> {
    let mut heads = vec![Head::Text("PROTECTION"), Head::Text("MODE"), Head::Number("MITIGATIONS")];
    heads.extend([Head::Text("NODES"), Head::Text("READY"), Head::Text("REASON")]);
    heads.extend(wide.then_some(Head::Text("GENERATION")));
    heads
}

fn protection_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    let nodes = Cell::new(format!("{}/{}", policy.programmed, policy.desired));
    cells.extend([
        Cell::new(&policy.mode),
        Cell::new(policy.active_mitigations),
        nodes,
        ready(policy),
        Cell::new(&policy.reason),
    ]);
    cells.extend(wide.then(|| Cell::new(policy.generation)));
    cells
}

fn peer_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, _wide: bool) -> Vec<Cell> {
    let sessions = Cell::new(format!("{}/{}", policy.programmed, policy.desired));
    cells.extend([sessions, ready(policy), Cell::new(&policy.reason)]);
    cells
}

fn pool_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, _wide: bool) -> Vec<Cell> {
    let usage = policy
        .usage
        .iter()
        .map(|one| format!("{}: {} used, {} free", one.family, one.assigned, one.available));
    cells.extend([Cell::new(usage.collect::<Vec<_>>().join("; ")), ready(policy), Cell::new(&policy.reason)]);
    cells
}

fn set_heads(wide: bool) -> Vec<Head> {
    let mut heads = vec![Head::Text("SET"), Head::Number("ENTRIES"), Head::Number("PREFIXES")];
    heads.extend([Head::Text("NODES"), Head::Text("READY"), Head::Text("REASON")]);
    if wide {
        heads.extend([
            Head::Number("BYTES"),
            Head::Text("FETCHED"),
            Head::Text("GENERATION"),
            Head::Text("HASH"),
        ]);
    }
    heads
}

fn heads(first: &'static str, own: &[Head], wide: bool) -> Vec<Head> {
    let mut heads = vec![Head::Text(first)];
    heads.extend(own);
    heads.extend([Head::Text("NODES"), Head::Number("DROPPED/S"), Head::Text("READY"), Head::Text("REASON")]);
    if wide {
        heads.extend([Head::Number("DROPPED"), Head::Text("GENERATION"), Head::Text("HASH")]);
    }
    heads
}

/// Appends a policy's cells to those that every kind has.
type Cells = fn(Vec<Cell>, &PolicyStatus, bool) -> Vec<Cell>;

fn filter_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    cells.extend([Cell::new(&policy.mode), Cell::new(policy.rules)]);
    progress_cells(cells, policy, wide)
}

fn balancer_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    let (healthy, total) = (policy.backends_healthy, policy.backends_total);
    let tone = if healthy == total { Tone::Good } else { Tone::Doubtful };
    let draining = match policy.draining_backends.len() {
        0 => String::new(),
        count => format!(" ({count} draining)"),
    };
    cells.push(toned(format!("{healthy}/{total}{draining}"), tone));
    progress_cells(cells, policy, wide)
}

fn progress_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    cells.extend([
        Cell::new(format!("{}/{}", policy.programmed, policy.desired)),
        Cell::new(drop_rate(policy)),
        ready(policy),
        Cell::new(&policy.reason),
    ]);
    if wide {
        cells.extend([
            Cell::new(policy.dropped_packets),
            Cell::new(policy.generation),
            Cell::new(&policy.hash),
        ]);
    }
    cells
}

/// The rate is unknown if none of the policy's nodes reports.
fn drop_rate(policy: &PolicyStatus) -> String {
    let is_unknown = policy.desired > 0 && policy.unreachable >= policy.desired;
    if is_unknown { "-".to_owned() } else { short(policy.dropped_per_second) }
}

fn ready(policy: &PolicyStatus) -> Cell {
    let tone = match policy.ready.as_str() {
        "True" => Tone::Good,
        "False" => Tone::Bad,
        _ => Tone::Doubtful,
    };
    toned(&policy.ready, tone)
}

fn set_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    let set = policy.set.clone().unwrap_or_default();
    cells.extend([
        Cell::new(set.entries),
        Cell::new(set.prefixes),
        Cell::new(format!("{}/{}", policy.programmed, policy.desired)),
        ready(policy),
        Cell::new(&policy.reason),
    ]);
    if wide {
        cells.extend([
            Cell::new(set.kernel_bytes),
            Cell::new(fetched(&set).unwrap_or_else(|| "-".to_owned())),
            Cell::new(policy.generation),
            Cell::new(&policy.hash),
        ]);
    }
    cells
}

/// Returns the time of the last fetch in RFC 3339 format, in whole seconds.
fn fetched(set: &SetStatus) -> Option<String> {
    let at = jiff::Timestamp::from_second(set.last_fetch / 1000).ok()?;
    (set.last_fetch > 0).then(|| at.to_string())
}

fn name(policy: &PolicyStatus) -> String {
    let slash = if policy.namespace.is_empty() { "" } else { "/" };
    sluice_crds::printable(&format!("{}{slash}{}", policy.namespace, policy.name)).into_owned()
}

pub fn structured(found: &ListPoliciesResponse) -> Value {
    let policies: Vec<Value> = found.policies.iter().map(structured_policy).collect();
    let epoch = found.epoch.map(|epoch| sluice_plan::Epoch::from(epoch).to_string());
    let health: Vec<Value> = found.health.iter().map(health::structured).collect();
    json!({
        "epoch": epoch, "policies": policies, "problems": found.problems, "notes": found.notes,
        "health": health, "recovery": found.recovery, "hosts": hosts::structured(&found.hosts),
    })
}

fn structured_policy(policy: &PolicyStatus) -> Value {
    let failing: Vec<Value> = policy
        .failing
        .iter()
        .map(|one| json!({"node": one.node, "reason": one.reason, "message": one.message}))
        .collect();
    if let Some(set) = &policy.set {
        return json!({
            "kind": policy.kind, "name": policy.name, "uid": policy.uid, "generation": policy.generation,
            "hash": policy.hash, "entries": set.entries, "prefixes": set.prefixes, "kernelBytes": set.kernel_bytes,
            "lastFetch": fetched(set), "error": set.error, "warnings": policy.warnings,
            "nodes": {
                "desired": policy.desired, "programmed": policy.programmed, "rejected": policy.rejected,
                "unreachable": policy.unreachable, "failing": failing,
            },
            "ready": policy.ready, "reason": policy.reason, "message": policy.message,
        });
    }
    let mut value = json!({
        "kind": policy.kind, "namespace": policy.namespace, "name": policy.name, "uid": policy.uid,
        "generation": policy.generation, "hash": policy.hash, "mode": policy.mode, "rules": policy.rules,
        "nodes": {
            "desired": policy.desired, "programmed": policy.programmed, "rejected": policy.rejected,
            "unreachable": policy.unreachable, "failing": failing,
        },
        "droppedPackets": policy.dropped_packets, "droppedPerSecond": policy.dropped_per_second,
        "backends": {"healthy": policy.backends_healthy, "total": policy.backends_total},
        "ready": policy.ready, "reason": policy.reason, "message": policy.message,
        "warnings": policy.warnings,
    });
    if policy.kind == Kind::XdpLoadBalancer.name() {
        value["backends"]["draining"] = policy.draining_backends.clone().into();
    }
    if policy.kind == Kind::XdpProtection.name() {
        value["activeMitigations"] = policy.active_mitigations.into();
    }
    for usage in &policy.usage {
        value[usage.family.to_lowercase()] =
            json!({"assigned": usage.assigned, "available": usage.available});
    }
    if policy.kind == Kind::XdpBgpPeer.name() {
        value["sessions"] = policy.sessions.iter().map(bgp::structured).collect();
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drop_rate_is_unknown_if_all_nodes_are_unreachable() {
        let rate =
            |unreachable| drop_rate(&PolicyStatus { desired: 2, unreachable, ..PolicyStatus::default() });
        assert_eq!([rate(1), rate(2)], ["0", "-"]);
    }
}
