//! The table of all nodes.

use comfy_table::Cell;
use sluice_proto::v1::{Nic, NodeStatus};

use crate::output::{Head, Tone, print_line, print_table, table, toned, wide_table};

/// Prints a line for each interface. A node's own columns are on its first line.
pub fn print(nodes: &[NodeStatus], wide: bool) -> anyhow::Result<()> {
    if nodes.is_empty() {
        print_line("No nodes.")?;
        return Ok(());
    }
    let mut rows = (if wide { wide_table } else { table })(&heads(wide));
    for node in nodes {
        let nics = node.facts.iter().flat_map(|facts| &facts.nics).filter(|nic| nic.name != "lo");
        let mut lines: Vec<Vec<Cell>> = nics.map(|nic| nic_cells(nic, wide)).collect();
        if lines.is_empty() {
            lines.push(Vec::new());
        }
        let mut own = node_cells(node, wide);
        for line in lines {
            let empty = own.iter().map(|_| Cell::new("")).collect();
            rows.add_row(std::mem::replace(&mut own, empty).into_iter().chain(line));
        }
    }
    Ok(print_table(&rows)?)
}

fn heads(wide: bool) -> Vec<Head> {
    let mut heads = vec![Head::Text("NODE"), Head::Text("AGENT"), Head::Text("KERNEL")];
    if wide {
        heads.extend(["VERSION", "TCX", "EPOCH", "PLAN"].map(Head::Text));
        heads.extend(["RULES-MAX", "SET-PREFIXES-MAX", "VERIFIED", "CODE", "NS/PACKET"].map(Head::Number));
    }
    heads.extend([Head::Text("INTERFACE"), Head::Text("DRIVER"), Head::Text("XDP")]);
    if wide {
        heads.extend(["MTU", "MBIT/S", "RX-QUEUES", "RX-DROPPED", "RX-ERRORS"].map(Head::Number));
    }
    heads
}

fn node_cells(node: &NodeStatus, wide: bool) -> Vec<Cell> {
    let agent = match node.connected {
        true => toned("connected", Tone::Good),
        false if node.last_seen == 0 => toned("none", Tone::Bad),
        false => toned("silent", Tone::Bad),
    };
    let takes = node.capabilities.clone().unwrap_or_default();
    let mut cells = vec![Cell::new(&node.name), agent, Cell::new(&takes.kernel)];
    if wide {
        let epoch = node.epoch.map(|epoch| sluice_plan::Epoch::from(epoch).to_string()).unwrap_or_default();
        let tcx = node.capabilities.as_ref().map_or("-", |takes| if takes.tcx { "yes" } else { "no" });
        cells.extend([&node.version, tcx, &epoch, &node.plan_hash].map(Cell::new));
        let program = node.program.unwrap_or_default();
        let program =
            [program.verified_instructions, program.jited_bytes, program.ns_per_packet].map(u64::from);
        cells.extend([takes.entries.into(), takes.set_prefixes].into_iter().chain(program).map(number));
    }
    cells
}

/// Shows 0, which means unknown, as a dash.
fn number(number: u64) -> Cell {
    if number == 0 { Cell::new("-") } else { Cell::new(number) }
}

fn nic_cells(nic: &Nic, wide: bool) -> Vec<Cell> {
    let xdp = match &nic.foreign {
        Some(foreign) => {
            let name = if foreign.name.is_empty() { "foreign program" } else { &foreign.name };
            toned(format!("{name} (id {}, {})", foreign.id, foreign.mode), Tone::Doubtful)
        }
        None if nic.xdp_mode.is_empty() => Cell::new("-"),
        None => Cell::new(&nic.xdp_mode),
    };
    let mut cells = vec![Cell::new(&nic.name), Cell::new(&nic.driver), xdp];
    if wide {
        cells.extend(
            [nic.mtu.into(), nic.speed_mbps.into(), nic.rx_queues.into()].map(|value: u64| Cell::new(value)),
        );
        cells.extend([nic.rx_dropped, nic.rx_errors].map(Cell::new));
    }
    cells
}
