//! Writes dropped packets as pcapng. Each NIC of each node gets an interface, and each packet records why it was dropped.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use sluice_proto::v1::{Drop, DropSample};

use super::line::{mode, place, policy, verdict};
use crate::counter_name;
use crate::evaluate::Decision;
use crate::pcap::{Frame, Writer};

pub struct File {
    writer: Writer,
    /// The pcapng ID of each interface.
    interfaces: HashMap<NodeInterface, u32>,
}

#[derive(PartialEq, Eq, Hash)]
struct NodeInterface {
    node: String,
    interface: String,
}

impl File {
    pub fn create(path: &Path) -> anyhow::Result<File> {
        Ok(File { writer: Writer::create(path)?, interfaces: HashMap::new() })
    }

    pub fn write(&mut self, node: &str, drop: &Drop, sample: &DropSample) -> anyhow::Result<()> {
        let key = NodeInterface { node: node.to_owned(), interface: place(sample) };
        let interface = match self.interfaces.get(&key) {
            Some(number) => *number,
            None => {
                let name = place(sample);
                let number =
                    self.writer.interface(&format!("{node}:{name}"), &format!("{name} of node {node}"))?;
                self.interfaces.insert(key, number);
                number
            }
        };
        let time = Duration::from_nanos(sample.at.try_into().unwrap_or_default());
        let frame = Frame::new(&sample.packet, sample.length, time);
        self.writer.write(interface, &frame, &decision(drop, sample))
    }

    pub fn flush(&mut self) -> anyhow::Result<()> {
        self.writer.flush()
    }

    pub fn finish(self) -> anyhow::Result<()> {
        self.writer.finish()
    }
}

fn decision(drop: &Drop, sample: &DropSample) -> Decision {
    let stage = match sample.stage.as_str() {
        "Default" => "Default",
        "Malformed" => "Malformed",
        "LoadBalancer" => "LoadBalancer",
        _ => "Filter",
    };
    Decision {
        verdict: verdict(sample),
        stage,
        policy: Some(policy(drop)),
        rule: (stage == "Filter").then(|| sample.name.clone()),
        mode: Some(mode(sample)),
        backend: counter_name::backend(&sample.name).map(str::to_owned),
        ..Decision::default()
    }
}
