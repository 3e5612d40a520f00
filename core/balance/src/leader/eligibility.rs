//! Decides which nodes get a Service's new connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The operator's facts about one backend of one Service.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The node has no weight, because it has no pod.
    pub is_spare: bool,
    /// The node only finishes its connections, and cannot get slots.
    pub is_leaving: bool,
    /// The node gets new connections now. It keeps them while its report is pending.
    pub is_in_use: bool,
    /// No node has had a chance to confirm the Service.
    pub is_new_service: bool,
    /// Half of the nodes get no answer to their pings.
    pub is_silent: bool,
    pub is_agent_unreachable: bool,
    /// The node is cordoned or not Ready, and its agent has exited.
    pub is_shutting_down: bool,
    /// Whether the node has loaded the Service's current VIPs and ports. `None` while its report is pending.
    pub has_confirmed: Option<bool>,
    /// The result of the node's check of its Service proxy. `None` while it has none.
    pub proxy: Option<Result<(), String>>,
    /// The node's kube-proxy has no rule for the Service's address.
    pub lacks_rules: bool,
    /// The node has just lost its last ready pod, and `proxy` may be older than that.
    pub has_lost_pods: bool,
    pub is_unready: bool,
    pub lacks_pod_network: bool,
    /// The node is cordoned, and the Service can use other nodes to reach its pods.
    pub is_avoidable: bool,
}

/// The reason why a node gets no new connections, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Objection {
    PodsReplaced,
    Cordoned,
    AgentUnreachable,
    Unready,
    ProxyUnknown,
    ProxyFailed,
    NoRules,
    Unconfirmed,
    NoPodNetwork,
    Silent,
}

impl Evidence {
    /// Whether the node keeps its UDP sessions despite any objection. New sessions would pass a drained node when it goes dark.
    pub fn may_hold_sessions(&self) -> bool {
        let is_drained = self.is_shutting_down && self.is_spare && !self.is_in_use;
        !self.lacks_pod_network && !is_drained
    }

    /// Whether the node lacks the Service's current ports. While its report is pending, a node in use and a new Service are trusted.
    fn is_unconfirmed(&self) -> bool {
        !self.has_confirmed.unwrap_or(self.is_in_use || self.is_new_service)
    }

    /// Returns the worst objection. A node without any qualifies.
    pub fn objection(&self) -> Option<Objection> {
        if self.is_silent {
            Some(Objection::Silent)
        } else if self.lacks_pod_network {
            Some(Objection::NoPodNetwork)
        } else if self.is_unconfirmed() {
            Some(Objection::Unconfirmed)
        } else if self.lacks_rules {
            Some(Objection::NoRules)
        } else if matches!(self.proxy, Some(Err(_))) {
            Some(Objection::ProxyFailed)
        } else if self.proxy.is_none() && !self.is_in_use {
            Some(Objection::ProxyUnknown)
        } else if self.is_unready {
            Some(Objection::Unready)
        } else if self.is_shutting_down || (self.is_agent_unreachable && !self.is_in_use) {
            // A node in use needs no agent while its program answers the pings.
            Some(Objection::AgentUnreachable)
        } else if self.is_avoidable {
            Some(Objection::Cordoned)
        } else if self.has_lost_pods && !self.is_in_use {
            Some(Objection::PodsReplaced)
        } else {
            None
        }
    }
}

/// Returns the backends that get no new connections. If none qualifies, those with the mildest objection keep serving.
/// Spares count only if no other node has loaded the Service's current ports, which the nodes' own checks cannot see.
pub fn excluded(backends: &BTreeMap<IpAddr, Evidence>) -> impl Iterator<Item = IpAddr> {
    let needs_spares =
        backends.values().all(|backend| backend.is_spare || backend.lacks_rules || backend.is_unconfirmed());
    let serving =
        backends.values().filter(|backend| !backend.is_spare || (needs_spares && !backend.is_leaving));
    let mildest = serving.map(Evidence::objection).min().flatten();
    backends.iter().filter(move |(_, evidence)| evidence.objection() > mildest).map(|(backend, _)| *backend)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn qualified() -> Evidence {
        Evidence { has_confirmed: Some(true), proxy: Some(Ok(())), ..Evidence::default() }
    }

    fn positions(backends: impl IntoIterator<Item = Evidence>) -> Vec<u8> {
        let backends = (0..).map(|host| IpAddr::from([192, 0, 2, host])).zip(backends).collect();
        excluded(&backends)
            .filter_map(|backend| backend.to_string().rsplit('.').next()?.parse().ok())
            .collect()
    }

    #[test]
    fn a_node_needs_all_evidence_to_get_new_connections() {
        for lacking in [
            Evidence { has_confirmed: None, ..qualified() },
            Evidence { proxy: None, ..qualified() },
            Evidence { has_lost_pods: true, ..qualified() },
            Evidence { is_in_use: true, has_confirmed: Some(false), ..qualified() },
            Evidence { is_in_use: true, proxy: Some(Err(String::new())), ..qualified() },
            Evidence { is_agent_unreachable: true, ..qualified() },
            Evidence { is_in_use: true, is_shutting_down: true, ..qualified() },
            Evidence { is_in_use: true, lacks_rules: true, ..qualified() },
            Evidence { is_in_use: true, is_unready: true, ..qualified() },
            Evidence { is_in_use: true, is_avoidable: true, ..qualified() },
            Evidence { is_in_use: true, is_silent: true, ..qualified() },
        ] {
            assert_eq!(positions([qualified(), lacking.clone()]), [1], "{lacking:?}");
            assert!(positions([lacking.clone(), lacking]).is_empty(), "the Service keeps its last nodes");
        }
    }

    #[test]
    fn a_spare_replaces_only_a_node_that_has_not_loaded_the_service() {
        let spare = Evidence { is_spare: true, ..qualified() };
        assert_eq!(positions([Evidence { has_confirmed: Some(false), ..qualified() }, spare.clone()]), [0]);
        assert!(positions([Evidence { is_agent_unreachable: true, ..qualified() }, spare]).is_empty());
    }

    #[test]
    fn a_spare_serves_until_a_returning_node_has_loaded_the_service() {
        let spare = Evidence { is_spare: true, is_in_use: true, ..qualified() };
        assert_eq!(positions([Evidence { has_confirmed: None, ..qualified() }, spare]), [0]);
    }

    #[test]
    fn a_leaving_node_does_not_displace_the_last_backend() {
        let leaving = Evidence { is_spare: true, is_leaving: true, ..qualified() };
        assert!(positions([Evidence { has_confirmed: Some(false), ..qualified() }, leaving]).is_empty());
    }

    #[test]
    fn an_edit_or_an_agent_restart_moves_no_slots() {
        let restarting = Evidence { is_in_use: true, ..Evidence::default() };
        assert!(positions([qualified(), restarting.clone()]).is_empty());
        assert!(positions([qualified(), Evidence { is_agent_unreachable: true, ..restarting }]).is_empty());
    }

    #[test]
    fn a_node_whose_pod_has_just_started_serves_before_one_without_a_pod_network() {
        let broken = Evidence { is_unready: true, lacks_pod_network: true, ..qualified() };
        assert_eq!(
            positions([broken, Evidence { proxy: Some(Err(String::new())), ..Evidence::default() }]),
            [0]
        );
    }

    #[test]
    fn a_node_that_serves_despite_a_recent_loss_of_pods_keeps_its_slots() {
        let returning = Evidence { has_lost_pods: true, ..qualified() };
        assert_eq!(
            positions([returning.clone(), Evidence { is_agent_unreachable: true, ..qualified() }]),
            [1]
        );
        assert!(positions([Evidence { is_in_use: true, ..returning }, qualified()]).is_empty());
    }

    #[test]
    fn a_cordoned_node_serves_before_one_that_cannot() {
        assert_eq!(
            positions([
                Evidence { is_silent: true, ..qualified() },
                Evidence { is_avoidable: true, ..qualified() }
            ]),
            [0]
        );
    }
}
