//! The settings of the actions Redirect and Shape, and the rules that steer packets to a NIC's queues.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Cidr;
use crate::numbers::{Numbers, number_type};

/// The maximum number of steering rules that a filter may have.
pub const MAX_STEERING_RULES: usize = 64;
/// The highest receive queue that a rule may name.
pub const MAX_QUEUE: u16 = 4095;
/// The queue of action Shape holds at least one merged packet.
pub const MIN_QUEUE_BYTES: u32 = 1 << 16;
pub const MAX_QUEUE_BYTES: u32 = 1 << 30;

number_type! {
    /// A receive queue of the NIC, `"4"`, or a range, `"4-7"`.
    QueueRange, Numbers { noun: "a queue", last: MAX_QUEUE, names: &[], open: true, examples: "\"0\", \"4-7\" or \"8-\"" }
}

/// Where action Redirect sends a packet, unchanged.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("has(self.interface) != has(self.socket)")
    .message("a redirect needs one target: write either interface or socket"))]
pub struct Redirect {
    /// The interface of the node that transmits the packet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub interface: Option<String>,
    /// The name under which an application registers its AF_XDP sockets with the agent, one for each receive queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub socket: Option<String>,
    /// The action for a packet while its interface or socket is missing. Default: Pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<Fallback>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum Fallback {
    Pass,
    Drop,
}

/// The rate of action Shape. All packets of the rule share it, on each interface of each node.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Shape {
    /// Bits per second as tc writes them, such as 500kbit, 20Mbit or 2.5Gbit. The rate counts Ethernet frames.
    #[schemars(length(min = 1, max = 20))]
    pub rate: String,
    /// The size of the queue. Packets are dropped when it is full. Default: 50 ms of the rate, and at least 128 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = "MIN_QUEUE_BYTES", max = "MAX_QUEUE_BYTES"))]
    pub queue_bytes: Option<u32>,
}

/// Sends packets to one receive queue, with an ntuple filter in the NIC. A field that is not set matches everything.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SteeringRule {
    /// The name that messages use for this rule. Lower-case letters, digits and -.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The receive queue, counted from 0.
    #[schemars(range(max = "MAX_QUEUE"))]
    pub queue: u16,
    /// The transport protocol.
    pub protocol: SteeringProtocol,
    /// The source address or prefix. A rule without addresses applies to IPv4 and IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Cidr>,
    /// The destination address or prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<Cidr>,
    /// The source port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_port: Option<u16>,
    /// The destination port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination_port: Option<u16>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum SteeringProtocol {
    Tcp,
    Udp,
    Sctp,
}
