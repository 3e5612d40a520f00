//! Exports a mitigation as an XdpFilter, or its evidence as pcapng.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use sluice_crds::XdpFilter;
use sluice_proto::v1::Mitigation;

use crate::args::{Export, Output};
use crate::output::print_structured;
use crate::pcap::{Frame, Writer};

pub fn run(mitigation: &Mitigation, args: &Export, output: Output) -> anyhow::Result<()> {
    let name = &args.mitigation;
    if let Some(path) = &args.evidence {
        return write_evidence(mitigation, name, path);
    }
    ensure!(!mitigation.filter.is_empty(), "{name} has no rules; to get its packets, add --evidence FILE");
    let mut filter: XdpFilter = serde_json::from_str(&mitigation.filter)
        .context("cannot read the operator's answer: upgrade kubectl-sluice")?;
    if let Some(filter_name) = &args.name {
        filter.metadata.name = Some(filter_name.clone());
    }
    print_structured(&filter, if output == Output::Json { Output::Json } else { Output::Yaml })
}

fn write_evidence(mitigation: &Mitigation, name: &str, path: &Path) -> anyhow::Result<()> {
    ensure!(
        !mitigation.evidence.is_empty(),
        "the operator sent no evidence for {name}: you need permission to patch xdpmitigations.sluice.dev"
    );
    let mut writer = Writer::create(path)?;
    let interface = writer.unnamed_interface(&format!("samples of XdpMitigation {name}"))?;
    for packet in &mitigation.evidence {
        let time = Duration::from_millis(packet.at.try_into().unwrap_or_default());
        writer.write_plain(interface, &Frame::new(&packet.packet, packet.length, time))?;
    }
    writer.finish()?;
    eprintln!("wrote {} packets to {}", mitigation.evidence.len(), path.display());
    Ok(())
}
