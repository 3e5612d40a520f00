use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Condition;
use crate::condition::conditions_schema;

/// The maximum number of network cards in a status.
pub const MAX_NICS: usize = 256;

/// An XdpNode reports a node's kernel, NICs, drivers, XDP modes and problems, as its agent sees them. The operator writes it.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpNode",
    plural = "xdpnodes",
    shortname = "xn",
    category = "sluice",
    status = "XdpNodeStatus",
    derive = "PartialEq",
    doc = "An XdpNode reports a node's kernel, NICs, drivers, XDP modes and problems, as its agent sees them. \
         The operator writes it.",
    printcolumn(name = "Kernel", type_ = "string", json_path = ".status.kernel"),
    printcolumn(name = "Agent", type_ = "string", json_path = ".status.agentVersion"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Nics", type_ = "string", json_path = ".status.nics[*].name", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct XdpNodeSpec {}

/// The node's state as reported by its agent. It is written only on change, and has no plan, hash or epoch.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpNodeStatus {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The kernel's release, as `uname -r` prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub kernel: Option<String>,
    /// The version of the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub agent_version: Option<String>,
    /// The network interfaces that a program can be attached to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_NICS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub nics: Vec<Nic>,
    /// Losses in the kernel's receive path after the driver (/proc/net/softnet_stat, summed over all CPUs).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub softnet: Option<Softnet>,
}

/// A network interface.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Nic {
    /// The interface's name.
    #[schemars(length(max = 15))]
    pub name: String,
    /// The driver (ethtool).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub driver: Option<String>,
    /// The link speed in Mbit/s. Absent if the driver does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speed_mbps: Option<u32>,
    /// The largest layer-3 packet in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// The hardware queues in use (ethtool channels).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queues: Option<NicQueues>,
    /// How Sluice's program is attached. Absent if it is not attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub xdp_mode: Option<XdpMode>,
    /// The driver's XDP features, as the kernel's netdev family names them (basic, redirect, ndo-xmit, rx-sg …).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 32)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub xdp_features: Vec<String>,
    /// True if the NIC strips VLAN tags before XDP sees the frame.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vlan_stripping: Option<bool>,
    /// True if large receive offload is on, which is incompatible with XDP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lro: Option<bool>,
    /// Packets that the interface dropped on receive since boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rx_dropped: Option<u64>,
    /// Receive errors since boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rx_errors: Option<u64>,
    /// Frames with a checksum (FCS) error since boot. They indicate a faulty cable, transceiver or NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rx_fcs_errors: Option<u64>,
    /// How often the link has gone down since the agent first saw the interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_flaps: Option<u64>,
    /// Another tool's XDP program on this interface. Sluice never replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_program: Option<ForeignProgram>,
}

/// The hardware queues of an interface.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NicQueues {
    /// Receive queues, combined ones included.
    pub rx: u32,
    /// Transmit queues, combined ones included.
    pub tx: u32,
}

/// How an XDP program is attached.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum XdpMode {
    Native,
    Generic,
    Offload,
}

/// An XDP program that is not Sluice's.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ForeignProgram {
    /// The kernel's id of the program, as `bpftool prog` shows it.
    pub id: u32,
    /// How it is attached.
    pub mode: XdpMode,
    /// The program's name, if the agent can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub name: Option<String>,
}

/// Losses after the driver since boot.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Softnet {
    /// Packets dropped because a CPU's backlog was full.
    pub dropped: u64,
    /// How often a CPU stopped receiving because its budget was used up, with packets left.
    pub time_squeeze: u64,
}
