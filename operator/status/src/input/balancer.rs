//! Status input of an XdpLoadBalancer.

use std::net::IpAddr;

use sluice_crds::BackendHealth;
use sluice_problem::Problem;

#[derive(Clone, Debug, Default)]
pub struct BalancerInfo {
    /// The names of the ports, which all share the backends.
    pub ports: Vec<String>,
    pub backends: Vec<BackendInfo>,
    /// Backends that have left the spec and are still draining. The status lists them, but does not count them.
    pub removed: Vec<BackendInfo>,
    /// The backends that have no slots and keep their open connections.
    pub draining: Vec<IpAddr>,
    /// The backends are the nodes of a Service.
    pub is_service: bool,
    /// Whether health checks add and remove backends.
    pub checked: bool,
    /// VIPs and ports for which no backend takes connections.
    pub unserved: Vec<String>,
    /// The name of the Service that supplies the backends, if it has no ready endpoints.
    pub empty_service: Option<String>,
    /// Describes a backend that keeps its connections although at least half of the nodes cannot reach it.
    pub failing: Option<String>,
    /// A backend's kube-proxy has yet to write the Service's rules.
    pub awaits_rules: bool,
    /// The user has not asked for the health check.
    pub has_default_check: bool,
    /// The first check of the tunnel is running. Nodes do not announce a Service meanwhile.
    pub awaits_tunnel_check: bool,
    /// Describes a backend in use whose tunnel carries no exchange.
    pub failed_exchange: Option<String>,
    /// A backend without an agent does not answer the nodes.
    pub has_unconfirmed_tunnel: bool,
    /// The reason why the tunnel of a Service fails between most nodes, which then use their own kube-proxy.
    pub lacks_tunnel: Option<String>,
    /// The reason why the best backend of a Service cannot serve it, such as a failure of its kube-proxy.
    pub proxy_failure: Option<String>,
    /// The VIPs that a node announces on a LAN or has got from a webhook, each with that node.
    pub announcers: Vec<(IpAddr, String)>,
    /// Describes a VIP that is not free on the LAN.
    pub conflict: Option<String>,
    /// A VIP and its announcing node, which has neither a pod of this Local Service nor a tunnel to one.
    pub stranded: Option<(IpAddr, String)>,
    /// The problem for a VIP that is meant for a LAN or a BGP peer, and that no node or an outdated node announces.
    pub unannounced: Option<Problem>,
    /// If no node is selected, describes a node that would be selected without its exclusion label.
    pub exclusion: Option<String>,
    /// A VIP that has a blackhole route.
    pub blackholed: Option<IpAddr>,
}

#[derive(Clone, Debug)]
pub struct BackendInfo {
    pub address: IpAddr,
    pub health: BackendHealth,
    /// The reason why the backend is unhealthy, or the end of its drain. Otherwise empty.
    pub message: String,
}
