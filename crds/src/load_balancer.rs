use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::selector::node_selector_schema;
use crate::{Backends, HealthCheck, InterfaceSelector, IpAddress, LabelSelector, XdpLoadBalancerStatus};

/// How many virtual addresses a balancer may have.
pub const MAX_ADDRESSES: usize = 8;
/// How many ports a balancer may have.
pub const MAX_PORTS: usize = 16;

/// An XdpLoadBalancer distributes connections to virtual IPs across backends, in the NIC driver of the selected interfaces.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpLoadBalancer",
    plural = "xdploadbalancers",
    namespaced,
    shortname = "xlb",
    category = "sluice",
    status = "XdpLoadBalancerStatus",
    derive = "PartialEq",
    doc = "An XdpLoadBalancer distributes connections to virtual IPs across backends, in the NIC driver of the \
         selected interfaces.",
    printcolumn(name = "Addresses", type_ = "string", json_path = ".spec.addresses[*]"),
    printcolumn(name = "Healthy", type_ = "string", json_path = ".status.healthy"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        priority = "1"
    ),
    printcolumn(name = "Hash", type_ = "string", json_path = ".status.hash", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for counters and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "!has(self.backends.static) || [true, false].all(v6, self.addresses.exists(a, a.contains(':') == v6) \
     == self.backends.static.exists(b, b.address.contains(':') == v6))",
).message("addresses and backends must have the same IP families: add the missing IPv4 or IPv6 address or backend, or \
     remove the unmatched one"))]
#[x_kube(validation = Rule::new(
    "!has(self.backends.static) || !self.backends.static.exists(b, b.address in self.addresses)",
).message("a virtual IP cannot be its own backend: write the server's own address"))]
pub struct XdpLoadBalancerSpec {
    /// The IPv4 and IPv6 virtual IPs (VIPs). They must be in an address pool of this namespace.
    #[schemars(length(min = 1, max = "MAX_ADDRESSES"))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub addresses: Vec<IpAddress>,
    /// The ports to balance on every VIP. Packets to other ports pass to the node.
    #[schemars(length(min = 1, max = "MAX_PORTS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new(
        "self.transformMapEntry(i, p, {(p.protocol in ['UDP', 'udp', 'Udp'] ? 65536 + p.port : p.port): i}).size() == \
            self.size()",
    ).message("two ports have the same protocol and number: remove one of the two"))]
    pub ports: Vec<ServicePort>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "node_selector_schema")]
    pub node_selector: Option<LabelSelector>,
    /// The interfaces on which packets to the VIPs arrive.
    pub interfaces: InterfaceSelector,
    /// Where the backends come from.
    pub backends: Backends,
    /// How packets reach a backend.
    #[serde(default)]
    pub forwarding: Forwarding,
    /// How connections are distributed.
    #[serde(default)]
    pub hashing: Hashing,
    /// The backend health check. Default: none, so every backend counts as healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
}

/// A port of the VIPs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ServicePort {
    /// The port's name, which identifies its counters and must be unique in the load balancer. Lower-case letters, digits and
    /// -.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// TCP or UDP.
    pub protocol: ServiceProtocol,
    /// The port number, 1 to 65535. Backends serve the same port.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
}

/// The protocol of a balanced port.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[serde(rename_all = "UPPERCASE")]
pub enum ServiceProtocol {
    #[serde(alias = "tcp", alias = "Tcp")]
    Tcp,
    #[serde(alias = "udp", alias = "Udp")]
    Udp,
}

/// The derived schema would omit the aliases.
impl JsonSchema for ServiceProtocol {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ServiceProtocol".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "string", "enum": ["TCP", "UDP", "tcp", "udp", "Tcp", "Udp"]})
    }
}

/// How packets reach a backend.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Forwarding {
    /// IPIP encapsulates the packet in an IP header of the same family (RFC 2003, RFC 2473). Backends reply directly to the
    /// client. Default: IPIP.
    #[serde(default)]
    pub mode: ForwardingMode,
}

/// The kinds of forwarding.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum ForwardingMode {
    #[default]
    #[serde(rename = "IPIP")]
    Ipip,
}

/// How connections are spread over the backends.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Hashing {
    /// The size of the ring: a power of two from 256 to 131072. More slots follow the weights more closely
    /// and take 4 bytes each. Default: 65536.
    #[serde(default = "default_slots")]
    #[schemars(range(min = 256, max = 131072))]
    #[x_kube(validation = Rule::new("self in [256, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536, 131072]")
        .message("slots is not a power of two: write 256, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536 \
            or 131072"))]
    pub slots: u32,
}

impl Default for Hashing {
    fn default() -> Self {
        Self { slots: default_slots() }
    }
}

const fn default_slots() -> u32 {
    65536
}
