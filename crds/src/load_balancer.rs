use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::selector::node_selector_schema;
use crate::{
    Backends, Capacity, Draining, Forwarding, Hashing, HealthCheck, InterfaceSelector, IpAddress,
    LabelSelector, MAX_ADDRESSES, MAX_PORTS, XdpLoadBalancerStatus,
};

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
    printcolumn(name = "Announcer", type_ = "string", json_path = ".status.announcements[*].node"),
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
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Generation", type_ = "integer", json_path = ".metadata.generation"),
    printcolumn(name = "Observed", type_ = "integer", json_path = ".status.observedGeneration"),
    printcolumn(name = "Hash", type_ = "string", json_path = ".status.hash", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for counters and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "!has(self.backends.static) || !self.backends.static.exists(b, b.address in self.addresses)",
).message("a virtual IP cannot be its own backend: write the server's own address"))]
pub struct XdpLoadBalancerSpec {
    /// The IPv4 and IPv6 virtual IPs (VIPs). They must be in an address pool of this namespace. Load balancers of one namespace,
    /// or of a pool's sharing group, can share a VIP if their ports do not overlap and their nodeSelector and interfaces are equal.
    #[schemars(length(min = 1, max = "MAX_ADDRESSES"))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub addresses: Vec<IpAddress>,
    /// The ports to balance on every VIP. Nodes drop packets to other ports of a VIP, and answer ping.
    #[schemars(length(min = 1, max = "MAX_PORTS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new(
        "self.transformMapEntry(i, p, {(p.protocol in ['UDP', 'udp', 'Udp'] ? 65536 + p.port : p.port): i}).size() == \
            self.size()",
    ).message("two ports have the same protocol and number: remove one of the two"))]
    #[x_kube(validation = Rule::new(
        "self.all(a, !has(a.endPort) || !self.exists(b, b.port > a.port && b.port <= a.endPort \
            && (a.protocol in ['UDP', 'udp', 'Udp']) == (b.protocol in ['UDP', 'udp', 'Udp'])))",
    ).message("a port range overlaps another port of the same protocol: shorten the range, or remove the port"))]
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
    /// How long a backend keeps its flows after a change has moved their ring slots to another backend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<Draining>,
    /// The backend health check. Default: static backends get a TCP check at the first TCP port that is no range, and the nodes of
    /// a Service get a tunnel probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// The load that all backends together can take. Backends that have an XdpProtection in the mode Auto limit the new flows and
    /// requests above their share of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
}

/// A port or a port range of the VIPs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.endPort) || self.endPort >= self.port")
    .message("endPort is below port: write the first port of the range in port and the last in endPort"))]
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
    /// The last port of a range that starts at port. Default: a single port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub end_port: Option<u16>,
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
