//! Determines which nodes of a Service have flows outside their own slots.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use sluice_plan::BalancerPart;
use sluice_plan::protocol::{TCP, UDP};

use super::backend::Observed;
use super::{Assessor, BackendState, BalancerState, Proxy, Round, has_refused};
use crate::checks::kube_proxy::{THIS_NODE, has_weight, pod_check_id};
use crate::checks::routes::sends_pings;
use crate::strays::{UNKNOWN, bits_of};

/// A node without a ready pod keeps its UDP sessions for this long, unless the leader says that a pod is still terminating there.
const POD_WAIT: Duration = Duration::from_secs(10);

/// Returns the strays of another backend in this load balancer. A silent backend counts while it `may_return`.
pub fn of_backend(part: &BalancerPart, backend: &Observed, may_return: bool, round: &Round) -> u64 {
    if backend.is_own || !sends_pings(part) || (backend.is_silent && !may_return) {
        return 0;
    }
    let strays = match round.results.get(&backend.check) {
        None => UNKNOWN,
        // It may be only this node that cannot reach the backend, which then takes this node's new flows.
        Some(_) if backend.is_silent => UNKNOWN,
        Some(health) => health.strays.unwrap_or(UNKNOWN),
    };
    strays & (bits_of(part, TCP) | bits_of(part, UDP))
}

impl Assessor {
    /// Returns the strays of this node in a Service's ports with this protocol.
    pub(super) fn own_strays_in(&self, part: &BalancerPart, protocol: u8) -> u64 {
        if part.settings.is_service { self.own_strays & bits_of(part, protocol) } else { 0 }
    }

    /// Returns the backends of a Service with the policy Local whose UDP sessions must move, although the plan gives them a pod.
    ///
    /// The health check port does not tell a terminating pod from none. Only the leader does, while this node is connected.
    pub(super) fn find_without_pods(
        &mut self,
        part: &BalancerPart,
        state: &BalancerState,
        round: &Round,
    ) -> BTreeSet<IpAddr> {
        let has_open_backend = state.backends.iter().any(|(backend, backend_state)| {
            *backend_state == BackendState::Open && round.has_pod(part, *backend) == Some(true)
        });
        let mut without_pods = BTreeSet::new();
        // Without a pod on any node, the sessions have nowhere to move.
        if !has_open_backend && state.proxy != Proxy::Open {
            return without_pods;
        }
        let is_udp = |position: u32| part.vips.get(position as usize).is_some_and(|vip| vip.protocol == UDP);
        for target in part.targets.iter().filter(|target| is_udp(target.vip)) {
            let node = if round.own_addresses.contains(&target.backend) { THIS_NODE } else { target.backend };
            let check = pod_check_id(part, node);
            // A port that closes after a refusal does not show that the pod is back.
            let had_refused = round.awaited.contains_key(&check);
            let has_no_ready_pod = round
                .results
                .get(&check)
                .is_some_and(|pods| has_refused(pods) || (had_refused && !pods.healthy));
            let has_leader_noticed = self.is_connected && !has_weight(part, target);
            if !has_no_ready_pod || has_leader_noticed {
                continue;
            }
            let has_waited = self.continue_wait(&check, POD_WAIT, round);
            if has_waited {
                without_pods.insert(target.backend);
            }
        }
        without_pods
    }
}
