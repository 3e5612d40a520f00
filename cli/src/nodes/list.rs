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
    let heads = heads(wide);
    let mut rows = if wide { wide_table(&heads) } else { table(&heads) };
    for node in nodes {
        let nics = node.facts.iter().flat_map(|facts| &facts.nics).filter(|nic| nic.name != "lo");
        let mut lines: Vec<Vec<Cell>> = nics.map(|nic| nic_cells(nic, wide)).collect();
        // A node without interfaces still gets its line.
        if lines.is_empty() {
            lines.push(Vec::new());
        }
        let mut first_cells = node_cells(node, wide);
        let blank_cells = vec![Cell::new(""); first_cells.len()];
        for line in lines {
            rows.add_row(first_cells.into_iter().chain(line));
            first_cells = blank_cells.clone();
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
    let has_never_connected = node.last_seen == 0;
    let agent = if node.connected && node.is_outdated {
        toned("outdated", Tone::Bad)
    } else if node.connected {
        toned("connected", Tone::Good)
    } else if has_never_connected {
        toned("none", Tone::Bad)
    } else {
        toned("silent", Tone::Bad)
    };

    let capabilities = node.capabilities.clone().unwrap_or_default();
    let mut cells = vec![Cell::new(&node.name), agent, Cell::new(&capabilities.kernel)];
    if wide {
        let epoch = node.epoch.map_or_default(|epoch| sluice_plan::Epoch::from(epoch).to_string());
        let tcx = node
            .capabilities
            .as_ref()
            .map_or("-", |capabilities| if capabilities.tcx { "yes" } else { "no" });
        cells.extend([&node.version, tcx, &epoch, &node.plan_hash].map(Cell::new));
        let program = node.program.unwrap_or_default();
        cells.extend([
            number(capabilities.entries.into()),
            number(capabilities.set_prefixes),
            number(program.verified_instructions.into()),
            number(program.jited_bytes.into()),
            number(program.ns_per_packet.into()),
        ]);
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
        cells.extend([Cell::new(nic.mtu), Cell::new(nic.speed_mbps), Cell::new(nic.rx_queues)]);
        cells.extend([nic.rx_dropped, nic.rx_errors].map(Cell::new));
    }
    cells
}
