//! Prints the open ports of outward interfaces, for `nodes NODE` and `why ADDRESS`.

use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{InterfacePorts, OpenPorts};

use crate::output::{Head, print_line, print_table, wide_table};

pub fn print(interfaces: &[InterfacePorts]) -> std::io::Result<()> {
    for found in interfaces {
        let name = printable(&found.interface);
        if found.open.is_empty() {
            print_line(format_args!("\nOpen ports on {name}: {}", without_ports(found)))?;
            continue;
        }
        print_line(format_args!("\nOpen ports on {name}:"))?;
        let mut rows = wide_table(&["PORTS", "PROTOCOL", "FAMILY", "FROM"].map(Head::Text));
        for open in &found.open {
            let from = format!("{}{}", printable(&open.from), condition(open));
            rows.add_row([open.ports.join(","), open.protocols.join(","), open.families.join(","), from]);
        }
        print_table(&rows)?;
    }
    Ok(())
}

/// Describes the ports that one address reaches.
pub fn summary(found: &InterfacePorts) -> String {
    let words = |open: &OpenPorts| {
        format!("{} {}{}", open.protocols.join(" and "), open.ports.join(","), condition(open))
    };
    let ports = match found.open.is_empty() {
        true => without_ports(found),
        false => Vec::from_iter(found.open.iter().map(words)).join("; "),
    };
    format!("ports open to it on {} of {}: {ports}", found.interface, found.node)
}

fn without_ports(found: &InterfacePorts) -> String {
    if found.unknown.is_empty() { "none".to_owned() } else { format!("unknown, because {}", found.unknown) }
}

fn condition(open: &OpenPorts) -> &'static str {
    if open.conditional { " (only some packets)" } else { "" }
}

pub fn structured(interfaces: &[InterfacePorts]) -> Value {
    let row = |OpenPorts { protocols, ports, families, from, conditional }: &OpenPorts| json!({"protocols": protocols, "ports": ports, "families": families, "from": from, "conditional": conditional});
    let interface = |InterfacePorts { node, interface, open, unknown }: &InterfacePorts| {
        let open = unknown.is_empty().then(|| Vec::from_iter(open.iter().map(row)));
        json!({"node": node, "interface": interface, "open": open, "unknown": open.is_none().then_some(unknown)})
    };
    interfaces.iter().map(interface).collect()
}
