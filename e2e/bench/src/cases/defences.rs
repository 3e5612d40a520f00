//! Benchmark cases for the defences, each with the rule that the operator would make.

use std::net::Ipv4Addr;

use etherparse::PacketBuilder;
use serde_json::{Value, json};
use sluice_datapath::bench::{Flow, Flows};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::Node;
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, MAC, syn, tcp, udp};

use super::protection::mitigating;
use super::{Packet, Program, Subject};

const PORT: u16 = 80;
const CLIENT_PORT: u16 = 40_000;
const CLIENTS: u32 = 10_000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let subject = |name: &str, node, sent, packets| Subject {
        name: name.to_owned(),
        program: Program::Sampled { node: Box::new(node), watches_drops: false, sent },
        packets,
    };
    let forged = |frame, expected| Packet::new("new source each", frame, Flows::Forged, expected);
    let wanted = |name, flows| Packet::new(name, tcp(DESTINATION), flows, XdpAction::Pass);
    let client = |number: u32| (0xc612_0000 + number).to_be_bytes();
    let clients = (0..CLIENTS).map(client);
    let sent =
        clients.clone().chain([place::CLIENT4.octets()]).map(segment_to).collect::<anyhow::Result<_>>()?;
    let [source_port, destination_port] = [CLIENT_PORT, PORT].map(u16::to_be_bytes);
    let flows = clients.map(|source| Flow { source, source_port, destination_port }).collect();
    let out_of_state = json!({"protocols": ["TCP"], "tcpFlags": {"unset": ["SYN"]}, "connection": "Unknown"});
    let opening = syn(([0; 4], CLIENT_PORT), (DESTINATION, PORT), 0);
    Ok(vec![
        subject("SYN challenge", challenging(PORT)?, Vec::new(), vec![forged(opening, XdpAction::Tx)]),
        subject(
            "out-of-state TCP",
            defending("Drop", PORT, out_of_state.clone())?,
            sent,
            vec![
                forged(tcp(DESTINATION), XdpAction::Drop),
                wanted("one wanted flow", Flows::One),
                wanted("10,000 wanted flows", Flows::Some(flows)),
            ],
        ),
        subject(
            "out-of-state TCP beside 100,000 flows",
            defending("Drop", PORT, out_of_state)?,
            (0..100_000).map(client).map(segment_to).collect::<anyhow::Result<_>>()?,
            vec![forged(tcp(DESTINATION), XdpAction::Drop)],
        ),
        subject(
            "unknown UDP",
            defending("Drop", PORT, json!({"protocols": ["UDP"], "connection": "Unknown"}))?,
            Vec::new(),
            vec![forged(udp([0; 4], PORT), XdpAction::Drop)],
        ),
    ])
}

pub fn challenging(port: u16) -> anyhow::Result<Node> {
    defending(
        "Challenge",
        port,
        json!({"protocols": ["TCP"], "tcpFlags": {"set": ["SYN"], "unset": ["ACK", "RST"]}}),
    )
}

fn defending(action: &str, port: u16, mut matches: Value) -> anyhow::Result<Node> {
    matches["destinations"] = json!({"cidrs": [format!("{}/32", Ipv4Addr::from(DESTINATION))]});
    matches["destinationPorts"] = json!([port]);
    mitigating(vec![json!({"name": "defence", "action": action, "match": matches})])
}

pub fn segment_to(client: [u8; 4]) -> anyhow::Result<Vec<u8>> {
    let (header, mut frame) = (PacketBuilder::ethernet2(MAC, MAC).ipv4(DESTINATION, client, 64), Vec::new());
    header.tcp(PORT, CLIENT_PORT, 1, 1024).ack(1).write(&mut frame, &[])?;
    Ok(frame)
}
