//! Formats a dropped packet as one line of text or JSON.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{Drop, DropBatch, DropSample};

use super::flow::Flow;
use super::packet::summary;
use crate::origin;

/// Formats the local time and the packet like tcpdump, followed by the policy and rule that dropped the packet.
pub fn text(node: &str, drop: &Drop, sample: &DropSample) -> String {
    let time = time(sample).to_zoned_datetime(TimeZone::system()).strftime("%H:%M:%S.%6f");
    let DropSample { name, stage, length, packet, .. } = sample;
    let packet = summary(packet, *length);
    let mode = if sample.audited { ", Audit: would drop" } else { "" };
    format!(
        "{time} {node} {} {packet}, length {length} -- {}: {name} ({stage}{mode})",
        place(sample),
        policy(drop)
    )
}

/// Returns the interface, as `eth0:egress` for an outgoing packet.
pub fn place(sample: &DropSample) -> String {
    if sample.outgoing { format!("{}:egress", sample.interface) } else { sample.interface.clone() }
}

pub fn verdict(sample: &DropSample) -> &'static str {
    if sample.audited { "Pass" } else { "Drop" }
}

pub fn mode(sample: &DropSample) -> &'static str {
    if sample.audited { "Audit" } else { "Enforce" }
}

pub fn direction(sample: &DropSample) -> &'static str {
    if sample.outgoing { "Out" } else { "In" }
}

pub fn structured(batch: &DropBatch, drop: &Drop, sample: &DropSample) -> Value {
    let Drop { kind, namespace, policy, sample: _ } = drop;
    let DropSample { name, stage, interface, length, packet, weight, .. } = sample;
    let flow = Flow::of(packet);
    let ports = flow.and_then(|flow| flow.ports);
    let source = flow.map_or_default(|flow| flow.source.to_string());
    let origin = batch.origins.iter().find(|origin| origin.address == source).map(origin::from_answer);
    json!({
        "time": time(sample).to_string(), "node": batch.node, "interface": interface,
        "direction": direction(sample), "verdict": verdict(sample), "mode": mode(sample),
        "kind": kind, "namespace": namespace, "policy": policy, "rule": name, "stage": stage,
        "summary": summary(packet, *length), "length": length, "packet": hex::encode(packet),
        "sourceAddress": flow.map(|flow| flow.source), "destinationAddress": flow.map(|flow| flow.destination),
        "protocol": flow.map(|flow| flow.protocol),
        "sourcePort": ports.map(|ports| ports.source), "destinationPort": ports.map(|ports| ports.destination),
        "weight": weight, "samplingRate": weight, "origin": origin,
    })
}

/// Returns the policy as `NAME` or `NAMESPACE/NAME`.
pub fn policy(drop: &Drop) -> String {
    let slash = if drop.namespace.is_empty() { "" } else { "/" };
    printable(&format!("{}{slash}{}", drop.namespace, drop.policy)).into_owned()
}

fn time(sample: &DropSample) -> Timestamp {
    Timestamp::from_nanosecond(sample.at.into()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::frame;

    fn fields(packet: Vec<u8>, weight: u32) -> Value {
        let line = structured(
            &DropBatch::default(),
            &Drop::default(),
            &DropSample { packet, weight, ..DropSample::default() },
        );
        let names = [
            "sourceAddress",
            "destinationAddress",
            "protocol",
            "sourcePort",
            "destinationPort",
            "samplingRate",
        ];
        names.iter().map(|name| line.get(*name).unwrap().clone()).collect()
    }

    #[test]
    fn json_has_the_addresses_ports_and_sampling_rate() {
        let v4 = "ip src=192.0.2.1 dst=192.0.2.2";
        let v6 = "ip6 src=2001:db8::1 dst=2001:db8::2";
        for (description, expected) in [
            (format!("{v4} / tcp sport=4000 dport=23"), json!(["192.0.2.1", "192.0.2.2", 6, 4000, 23, 8])),
            (
                format!("eth / vlan id=7 / {v6} / udp sport=1 dport=54"),
                json!(["2001:db8::1", "2001:db8::2", 17, 1, 54, 8]),
            ),
            (
                format!("{v6} / frag more=1 / udp sport=1 dport=54"),
                json!(["2001:db8::1", "2001:db8::2", 17, 1, 54, 8]),
            ),
            (format!("{v4} / gre"), json!(["192.0.2.1", "192.0.2.2", 47, null, null, 8])),
            ("arp".to_owned(), json!([null, null, null, null, null, 8])),
        ] {
            assert_eq!(fields(frame(&description).unwrap(), 8), expected, "{description}");
        }
    }

    #[test]
    fn a_later_fragment_has_no_ports_and_an_old_agent_no_rate() {
        let mut packet = frame("ip src=192.0.2.1 dst=192.0.2.2 / udp").unwrap();
        packet[20..22].copy_from_slice(&[0, 1]);
        assert_eq!(fields(packet, 8), json!(["192.0.2.1", "192.0.2.2", 17, null, null, 8]));
    }
}
