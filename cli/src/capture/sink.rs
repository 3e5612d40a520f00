//! Writes captured packets as text lines, JSON lines or pcapng.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{CaptureEvent, CapturedPacket, PacketOrigin};

use super::origin::{comment, decision, place};
use crate::args::{Capture, DropsOutput};
use crate::drops::packet::summary;
use crate::output::{print_json_line, print_line};
use crate::pcap::{Frame, Writer};

pub enum Sink {
    Text(TimeZone),
    Json,
    Pcapng {
        writer: Box<Writer>,
        /// The number of each interface that the file describes, by name.
        interfaces: HashMap<String, u32>,
    },
}

impl Sink {
    /// Refuses to write packets' bytes to a terminal.
    pub fn check(args: &Capture) -> anyhow::Result<()> {
        if let Some(path) = &args.write {
            Writer::is_standard_output(path)?;
        }
        Ok(())
    }

    pub fn open(args: &Capture) -> anyhow::Result<Sink> {
        let writer = match (&args.write, args.output) {
            (None, DropsOutput::Text) => return Ok(Sink::Text(TimeZone::system())),
            (None, DropsOutput::Json) => return Ok(Sink::Json),
            (Some(path), _) => Writer::create(path)?,
        };
        Ok(Sink::Pcapng { writer: Box::new(writer), interfaces: HashMap::new() })
    }

    /// The output is complete and readable after each event.
    pub fn write(&mut self, event: &CaptureEvent) -> anyhow::Result<()> {
        let node = &event.node;
        for packet in &event.packets {
            let origin = event.origins.get(packet.origin as usize);
            let origin =
                origin.with_context(|| format!("{} sent a packet without its origin", printable(node)))?;
            match self {
                Sink::Text(zone) => print_line(printable(&text(zone, node, origin, packet)))?,
                Sink::Json => print_json_line(&structured(node, origin, packet))?,
                Sink::Pcapng { writer, interfaces } => {
                    let interface = interface_number(writer, interfaces, node, origin)?;
                    let time = Duration::from_nanos(packet.at.try_into().unwrap_or_default());
                    let frame = Frame::new(&packet.packet, packet.length, time);
                    let decision = decision(origin);
                    writer.write_with_comment(interface, &frame, &decision, comment(&decision))?;
                }
            }
        }
        if let Sink::Pcapng { writer, .. } = self { writer.flush() } else { Ok(()) }
    }

    pub fn finish(self) -> anyhow::Result<()> {
        if let Sink::Pcapng { writer, .. } = self { writer.finish() } else { Ok(()) }
    }
}

/// Returns the number of the packet's interface in the file, after adding the interface if it is new.
fn interface_number(
    writer: &mut Writer,
    interfaces: &mut HashMap<String, u32>,
    node: &str,
    origin: &PacketOrigin,
) -> anyhow::Result<u32> {
    let name = format!("{node}:{}", place(origin));
    if let Some(number) = interfaces.get(&name) {
        return Ok(*number);
    }
    let description = format!("{} of node {node}", place(origin));
    let number = writer.interface(&name, &description)?;
    interfaces.insert(name, number);
    Ok(number)
}

fn text(zone: &TimeZone, node: &str, origin: &PacketOrigin, packet: &CapturedPacket) -> String {
    let time = time(packet).to_zoned_datetime(zone.clone()).strftime("%H:%M:%S.%6f");
    let headers = summary(&packet.packet, packet.length);
    let length = packet.length;
    format!("{time} {node} {} {headers}, length {length} -- {}", place(origin), comment(&decision(origin)))
}

fn structured(node: &str, origin: &PacketOrigin, packet: &CapturedPacket) -> Value {
    let decision = decision(origin);
    let would_drop = origin.would_drop.as_ref().map(|rule| json!({"policy": rule.policy, "rule": rule.name}));
    json!({
        "time": time(packet).to_string(), "node": node, "interface": origin.interface, "hook": origin.hook,
        "verdict": decision.verdict, "kind": origin.kind, "namespace": origin.namespace, "policy": origin.policy,
        "rule": origin.name, "stage": decision.stage, "backend": decision.backend.unwrap_or_default(),
        "summary": summary(&packet.packet, packet.length), "length": packet.length,
        "packet": hex::encode(&packet.packet), "wouldDrop": would_drop,
    })
}

fn time(packet: &CapturedPacket) -> Timestamp {
    Timestamp::from_nanosecond(packet.at.into()).unwrap_or_default()
}
