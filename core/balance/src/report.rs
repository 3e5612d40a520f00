//! The state that a node reports to the leader, besides its votes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::assessment::{Assessment, BackendState, BalancerState, Proxy, ProxyRules};
use crate::attraction::{Attraction, Exit, Rank};
use crate::view::View;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// By uid. A load balancer with nothing to report has no entry.
    pub balancers: BTreeMap<String, BalancerReport>,
    pub has_kube_proxy: bool,
    pub has_cilium: bool,
    pub is_shutting_down: bool,
    /// The VIPs that this node serves, among those without ARP and NDP. `None` until the node knows them.
    pub offers: Option<BTreeMap<IpAddr, Rank>>,
}

/// The message `ServiceState` describes these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerReport {
    pub proxy_failure: String,
    pub proxy_is_absent: bool,
    pub rules: ProxyRules,
    pub has_tcp_strays: bool,
    pub has_udp_strays: bool,
    pub is_checking: bool,
    pub silent: Vec<IpAddr>,
    pub bypassed: Vec<IpAddr>,
}

impl Report {
    pub(crate) fn of(view: &View, states: &Assessment, attraction: &Attraction) -> Report {
        let reports = states.iter().map(|(uid, state)| (uid, BalancerReport::of(state)));
        let reports = reports.filter(|(_, report)| *report != BalancerReport::default());
        Report {
            balancers: reports.map(|(uid, report)| (uid.clone(), report)).collect(),
            has_kube_proxy: states.values().any(|state| state.has_kube_proxy),
            has_cilium: states.values().any(|state| state.has_cilium),
            is_shutting_down: attraction.exit == Some(Exit::Shutdown),
            offers: attraction.routes.as_ref().map(|routes| offers(view, routes)),
        }
    }
}

fn offers(view: &View, routes: &BTreeMap<IpAddr, Rank>) -> BTreeMap<IpAddr, Rank> {
    let settings = view.balanced().flat_map(|part| &part.advertising.layer2);
    let without_layer2 = settings.filter(|(_, is_on)| !is_on);
    without_layer2.filter_map(|(vip, _)| Some((*vip, *routes.get(vip)?))).collect()
}

impl BalancerReport {
    fn of(state: &BalancerState) -> BalancerReport {
        let (proxy_failure, proxy_is_absent) = match (&state.proxy, state.own_backend) {
            (Proxy::Closed(reason), Some(_)) => (reason.clone(), false),
            (Proxy::Absent(reason), Some(_)) => (reason.clone(), true),
            _ => (String::new(), false),
        };
        BalancerReport {
            proxy_failure,
            proxy_is_absent,
            rules: state.rules,
            has_tcp_strays: state.has_tcp_strays,
            has_udp_strays: state.has_udp_strays,
            is_checking: state.backends.values().any(|backend| *backend == BackendState::Unknown),
            silent: state.silent.clone(),
            bypassed: state.bypassed.clone(),
        }
    }
}
