//! Nodes as JSON.

use serde_json::{Value, json};
use sluice_proto::v1::{Capabilities, Nic, NicDetails, NicRing, NicSriov, NicVirtualFunction, NodeStatus};

use super::findings::Finding;
use crate::health;

/// Describes a node in the list of all nodes.
pub fn summary(node: &NodeStatus) -> Value {
    let facts = node.facts.clone().unwrap_or_default();
    let nics: Vec<Value> = facts.nics.iter().map(nic_summary).collect();
    json!({
        "name": node.name, "connected": node.connected, "version": node.version, "class": node.class,
        "kernel": node.capabilities.as_ref().map(|capabilities| &capabilities.kernel),
        "takes": node.capabilities.as_ref().map(capabilities),
        "program": node.program.map(|program| json!({
            "verifiedInstructions": program.verified_instructions, "jitedBytes": program.jited_bytes,
            "nsPerPacket": or_null(program.ns_per_packet),
        })),
        "epoch": node.epoch.map(|epoch| sluice_plan::Epoch::from(epoch).to_string()), "plan": node.plan_hash,
        "lastSeenMs": node.last_seen, "nics": nics, "addresses": facts.addresses,
        "softnet": {"dropped": facts.softnet_dropped, "timeSqueeze": facts.softnet_time_squeeze},
    })
}

fn nic_summary(nic: &Nic) -> Value {
    let foreign = nic
        .foreign
        .as_ref()
        .map(|foreign| json!({"id": foreign.id, "mode": foreign.mode, "name": foreign.name}));
    json!({
        "name": nic.name, "ifindex": nic.ifindex, "driver": nic.driver, "mac": nic.mac, "speedMbps": nic.speed_mbps,
        "mtu": nic.mtu, "rxQueues": nic.rx_queues, "txQueues": nic.tx_queues, "channels": nic.channels,
        "up": nic.up, "defaultRoute": nic.default_route, "xdpMode": nic.xdp_mode, "xdpFeatures": nic.xdp_features,
        "vlanStripping": nic.vlan_stripping, "lro": nic.lro, "rxDropped": nic.rx_dropped, "rxErrors": nic.rx_errors,
        "rxFcsErrors": nic.rx_fcs_errors, "linkFlaps": nic.link_flaps, "foreign": foreign,
    })
}

fn capabilities(capabilities: &Capabilities) -> Value {
    json!({
        "tcx": capabilities.tcx, "rules": capabilities.entries, "setPrefixes": capabilities.set_prefixes,
        "successors": capabilities.successors,
    })
}

/// Describes one node: its summary, with `details` in each NIC, and the findings.
pub fn diagnosis(node: &NodeStatus, findings: &[Finding]) -> Value {
    let mut value = summary(node);
    for (position, nic) in node.facts.iter().flat_map(|facts| &facts.nics).enumerate() {
        value["nics"][position]["details"] = json!(nic.details.as_ref().map(details));
    }
    value["findings"] = json!(findings);
    value["health"] = node.problems.iter().map(health::structured).collect();
    value
}

fn details(details: &NicDetails) -> Value {
    let ring = |ring: NicRing| json!({"size": ring.size, "max": ring.max});
    let offloads = details
        .offloads
        .iter()
        .map(|offload| (offload.name.clone(), json!({"active": offload.active, "fixed": offload.fixed})));
    let errors = details.errors.iter().map(|counter| {
        let seconds = counter.grew_within_seconds;
        let state =
            json!({"count": counter.count, "growing": seconds > 0, "grewWithinSeconds": or_null(seconds)});
        (counter.name.clone(), state)
    });
    json!({
        "adminUp": details.admin_up, "duplex": or_null(details.duplex.as_str()), "autonegotiation": details.autonegotiation,
        "advertisedSpeedMbps": or_null(details.advertised_speed_mbps), "busAddress": or_null(details.bus_address.as_str()),
        "controller": or_null(details.controller.as_str()), "hasVlanDevices": details.has_vlan_devices,
        "maxChannels": or_null(details.max_channels), "rxRing": details.rx_ring.map(ring), "txRing": details.tx_ring.map(ring),
        "offloads": Value::Object(offloads.collect()), "errors": Value::Object(errors.collect()),
        "carrierLossesMs": details.carrier_losses, "sriov": details.sriov.as_ref().map(sriov),
        "physicalFunction": or_null(details.physical_function.as_str()),
    })
}

fn sriov(sriov: &NicSriov) -> Value {
    let function = |function: &NicVirtualFunction| {
        json!({
            "index": function.index, "busAddress": or_null(function.bus_address.as_str()), "mac": or_null(function.mac.as_str()),
            "vlan": or_null(function.vlan), "spoofCheck": function.spoof_check, "trusted": function.trusted,
            "linkDisabled": function.link_disabled,
        })
    };
    let functions: Vec<Value> = sriov.functions.iter().map(function).collect();
    json!({"enabled": sriov.enabled, "max": sriov.max, "functions": functions})
}

/// Turns protobuf's default, which stands for an absent value, into JSON's null.
fn or_null<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}
