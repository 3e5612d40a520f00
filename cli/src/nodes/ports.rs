//! Prints the open ports of outward interfaces, for `nodes NODE` and `why ADDRESS`.

use serde_json::{Value, json};
use sluice_crds::{abridged, printable};
use sluice_policy::short_list;
use sluice_proto::v1::{InterfacePorts, OpenPorts};

use crate::output::{Head, print_line, print_table, wide_table};

/// A table has at most this many rows, and a row names at most this many ports. `-o json` has them all.
const MAX_LISTED: usize = 20;

pub fn print(interfaces: &[InterfacePorts]) -> std::io::Result<()> {
    for ports in interfaces {
        let name = printable(&ports.interface);
        if ports.open.is_empty() {
            print_line(format_args!("\nOpen ports on {name}: {}", without_ports(ports)))?;
        } else {
            print_line(format_args!("\nOpen ports on {name}:"))?;
            print_rows(&ports.open, "FROM")?;
        }
        let Some(outgoing) = &ports.outgoing else { continue };
        if outgoing.open.is_empty() {
            print_line(format_args!("\nOutgoing connections on {name}: none"))?;
        } else {
            print_line(format_args!("\nOutgoing connections on {name}:"))?;
            print_rows(&outgoing.open, "TO")?;
        }
    }
    Ok(())
}

fn print_rows(openings: &[OpenPorts], peers_heading: &'static str) -> std::io::Result<()> {
    let mut rows = wide_table(&["PORTS", "PROTOCOL", "FAMILY", peers_heading].map(Head::Text));
    for open in openings.iter().take(MAX_LISTED) {
        let peers = format!("{}{}", printable(&abridged(&open.from)), condition(open));
        rows.add_row([
            short_list(&open.ports, MAX_LISTED, ","),
            open.protocols.join(","),
            open.families.join(","),
            peers,
        ]);
    }
    print_table(&rows)?;
    match openings.len().saturating_sub(MAX_LISTED) {
        0 => Ok(()),
        omitted => print_line(format_args!("{omitted} more rows: add -o json")),
    }
}

/// Describes the ports that one address reaches.
pub fn summary(interface: &InterfacePorts) -> String {
    let describe = |open: &OpenPorts| {
        format!(
            "{} {}{}",
            open.protocols.join(" and "),
            short_list(&open.ports, MAX_LISTED, ","),
            condition(open)
        )
    };
    let ports = if interface.open.is_empty() {
        without_ports(interface)
    } else {
        short_list(interface.open.iter().map(describe), MAX_LISTED, "; ")
    };
    format!("ports open to it on {} of {}: {ports}", interface.interface, interface.node)
}

fn without_ports(interface: &InterfacePorts) -> String {
    if interface.unknown.is_empty() {
        "none".to_owned()
    } else {
        format!("unknown, because {}", interface.unknown)
    }
}

fn condition(open: &OpenPorts) -> &'static str {
    if open.conditional { " (only some packets)" } else { "" }
}

pub fn structured(interfaces: &[InterfacePorts]) -> Value {
    interfaces.iter().map(structured_interface).collect()
}

fn structured_interface(ports: &InterfacePorts) -> Value {
    let InterfacePorts { node, interface, open, unknown, outgoing } = ports;
    let is_known = unknown.is_empty();
    json!({
        "node": node,
        "interface": interface,
        "open": is_known.then(|| structured_rows(open, "from")),
        "outgoing": outgoing.as_ref().map(|outgoing| structured_rows(&outgoing.open, "to")),
        "unknown": (!is_known).then_some(unknown),
    })
}

fn structured_rows(openings: &[OpenPorts], peers_key: &str) -> Value {
    let row = |open: &OpenPorts| {
        let OpenPorts { protocols, ports, families, from, conditional } = open;
        json!({"protocols": protocols, "ports": ports, "families": families, peers_key: from, "conditional": conditional})
    };
    openings.iter().map(row).collect()
}
