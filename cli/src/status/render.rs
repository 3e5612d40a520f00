//! Renders the status of all policies as tables or JSON.

use std::io;

use comfy_table::{Cell, Table};
use serde_json::{Value, json};
use sluice_crds::{Kind, printable};
use sluice_proto::v1::{ListPoliciesResponse, PolicyStatus, SetStatus};

use super::problems::{self, Installation};
use super::{bgp, hosts};
use crate::block::parts;
use crate::health;
use crate::output::{Head, Tone, print_line, print_table, short, table, toned, wide_table};

/// Without `-o wide`, a table has at most this many rows.
const MAX_ROWS: usize = 10;

/// The policies of one kind.
struct KindTable {
    table: Table,
    /// The number of rows that did not fit.
    omitted: usize,
}

pub fn print_tables(
    response: &ListPoliciesResponse,
    installation: &Installation,
    wide: bool,
) -> anyhow::Result<()> {
    problems::print(response, installation, wide)?;
    let tables =
        Vec::from_iter(Kind::ALL.iter().filter_map(|&kind| table_of_kind(kind, &response.policies, wide)));
    for (index, KindTable { table, omitted }) in tables.iter().enumerate() {
        if index > 0 {
            print_line("")?;
        }
        print_table(table)?;
        if *omitted > 0 {
            print_line(format_args!("{omitted} more: add -o wide"))?;
        }
    }
    bgp::print_sessions(&response.policies)?;
    if tables.is_empty() {
        print_line("No policies.")?;
    }
    hosts::print(&response.hosts)?;
    if wide {
        response.policies.iter().try_for_each(print_unhealthy_backends)?;
    }
    Ok(())
}

/// Returns `None` if there is no policy of this kind to show.
fn table_of_kind(kind: Kind, policies: &[PolicyStatus], wide: bool) -> Option<KindTable> {
    let (heads, cells): (_, Cells) = match kind {
        Kind::XdpFilter => (filter_heads(wide), filter_cells),
        Kind::XdpLoadBalancer => (balancer_heads(wide), balancer_cells),
        Kind::XdpAddressSet => (set_heads(wide), set_cells),
        Kind::XdpProtection => (protection_heads(wide), protection_cells),
        Kind::XdpMitigation => (mitigation_heads(wide), filter_cells),
        Kind::XdpBgpPeer => (["BGP PEER", "SESSIONS", "READY", "REASON"].map(Head::Text).into(), peer_cells),
        Kind::XdpAddressPool => (["POOL", "USAGE", "READY", "REASON"].map(Head::Text).into(), pool_cells),
        Kind::XdpNode => return None,
    };
    // The row of the block list counts the entries of its parts.
    let hides_parts = !wide && policies.len() > 1;

    let of_kind = policies.iter().filter(|policy| policy.kind == kind.name());
    let mut shown =
        Vec::from_iter(of_kind.filter(|policy| !(hides_parts && is_ready_part_of_block_list(policy))));
    let omitted = if wide { 0 } else { shown.len().saturating_sub(MAX_ROWS) };
    if omitted > 0 {
        shown.sort_by_key(|policy| policy.ready == "True");
        shown.truncate(MAX_ROWS);
    }

    let mut table = if wide { wide_table(&heads) } else { table(&heads) };
    for policy in &shown {
        table.add_row(cells(vec![Cell::new(name(policy))], policy, wide));
    }
    (!shown.is_empty()).then_some(KindTable { table, omitted })
}

fn is_ready_part_of_block_list(policy: &PolicyStatus) -> bool {
    policy.set.is_some() && policy.ready == "True" && parts::is_part(&policy.name)
}

fn print_unhealthy_backends(policy: &PolicyStatus) -> io::Result<()> {
    for backend in &policy.unhealthy_backends {
        print_line(format_args!(
            "{}: backend {} is unhealthy: {}",
            name(policy),
            backend.address,
            backend.detail
        ))?;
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
    if wide {
        heads.push(Head::Text("GENERATION"));
    }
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
    if wide {
        cells.push(Cell::new(policy.generation));
    }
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
        .map(|usage| format!("{}: {} used, {} free", usage.family, usage.assigned, usage.available));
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

/// Returns the headings of a kind whose rows end with [`progress_cells`]. `of_kind` follows the name.
fn heads(name_heading: &'static str, of_kind: &[Head], wide: bool) -> Vec<Head> {
    let mut heads = vec![Head::Text(name_heading)];
    heads.extend(of_kind);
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
    let healthy = policy.backends_healthy;
    let total = policy.backends_total;
    let tone = if healthy == total { Tone::Good } else { Tone::Doubtful };
    let draining = match policy.draining_backends.len() {
        0 => String::new(),
        count => format!(" ({count} draining)"),
    };
    cells.push(toned(format!("{healthy}/{total}{draining}"), tone));
    progress_cells(cells, policy, wide)
}

fn progress_cells(mut cells: Vec<Cell>, policy: &PolicyStatus, wide: bool) -> Vec<Cell> {
    let partly = match policy.partly_programmed {
        0 => String::new(),
        nodes => format!(" ({nodes} partly)"),
    };
    cells.extend([
        Cell::new(format!("{}/{}{partly}", policy.programmed, policy.desired)),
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
    let was_fetched = set.last_fetch > 0;
    if !was_fetched {
        return None;
    }
    let time = jiff::Timestamp::from_second(set.last_fetch / 1000).ok()?;
    Some(time.to_string())
}

fn name(policy: &PolicyStatus) -> String {
    let slash = if policy.namespace.is_empty() { "" } else { "/" };
    printable(&format!("{}{slash}{}", policy.namespace, policy.name)).into_owned()
}

pub fn structured(response: &ListPoliciesResponse, installation: &Installation) -> Value {
    let policies: Vec<Value> = response.policies.iter().map(structured_policy).collect();
    let epoch = response.epoch.map(|epoch| sluice_plan::Epoch::from(epoch).to_string());
    let health: Vec<Value> = response.health.iter().map(health::structured).collect();
    json!({
        "epoch": epoch, "policies": policies, "problems": response.problems,
        "health": health, "recovery": response.recovery, "hosts": hosts::structured(&response.hosts),
        "causes": problems::structured(response, installation), "attacks": response.attacks, "overloads": response.overloads,
    })
}

fn structured_policy(policy: &PolicyStatus) -> Value {
    let failing: Vec<Value> = policy
        .failing
        .iter()
        .map(|failing| json!({"node": failing.node, "reason": failing.reason, "message": failing.message}))
        .collect();
    let nodes = json!({
        "desired": policy.desired, "programmed": policy.programmed, "rejected": policy.rejected,
        "unreachable": policy.unreachable, "failing": failing,
    });

    if let Some(set) = &policy.set {
        return json!({
            "kind": policy.kind, "name": policy.name, "uid": policy.uid, "generation": policy.generation,
            "hash": policy.hash, "entries": set.entries, "prefixes": set.prefixes, "kernelBytes": set.kernel_bytes,
            "lastFetch": fetched(set), "error": set.error, "warnings": policy.warnings,
            "nodes": nodes,
            "ready": policy.ready, "reason": policy.reason, "message": policy.message,
        });
    }

    let mut value = json!({
        "kind": policy.kind, "namespace": policy.namespace, "name": policy.name, "uid": policy.uid,
        "generation": policy.generation, "hash": policy.hash, "mode": policy.mode, "rules": policy.rules,
        "nodes": nodes,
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
