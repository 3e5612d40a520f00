//! Encodes the policies that travel with a plan, so that a node can hand them back after the store is lost.

use std::collections::BTreeMap;
use std::io::Cursor;

use serde::{Deserialize, Serialize};
use sluice_index::{Class, ServiceFacts};
use sluice_plan::{Advertising, GuardSettings, LimitSettings, MITIGATION_KIND, NodePlan};
use sluice_policy::{BLOCK_LIST, Balancer, BgpPeer, Filter};
use sluice_proto::MAX_POLICY_BYTES;
use sluice_raft::Bytes;

use super::classes::Planner;

/// One policy as its nodes enforce it. It is encoded as JSON, by name.
#[derive(Serialize, Deserialize)]
pub enum Carried {
    Filter(CarriedFilter),
    Balancer(CarriedBalancer),
    BgpPeer(BgpPeer),
}

/// A filter or a protection.
#[derive(Clone, Serialize, Deserialize)]
pub struct CarriedFilter {
    pub filter: Filter,
    /// The parts of [`Filter::standby`] that its own encoding leaves out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    standby: Option<(GuardSettings, LimitSettings)>,
}

/// A load balancer with the settings that it had from its Service and its pools.
#[derive(Clone, Serialize, Deserialize)]
pub struct CarriedBalancer {
    pub balancer: Balancer,
    pub balances: bool,
    /// See [`Class::has_backends`].
    pub has_backends: bool,
    pub facts: ServiceFacts,
    pub advertising: Advertising,
}

impl CarriedFilter {
    fn new(filter: Filter) -> CarriedFilter {
        // Only the leader that has lowered a threshold would raise it again.
        let standby = filter.standby.as_ref().map(|standby| {
            (GuardSettings { lowered: Vec::new(), ..standby.guard.clone() }, standby.limits.clone())
        });
        CarriedFilter { filter, standby }
    }

    pub fn to_filter(&self) -> Filter {
        let mut filter = self.filter.clone();
        if let Some((standby, (guard, limits))) = filter.standby.as_mut().zip(self.standby.clone()) {
            standby.guard = guard;
            standby.limits = limits;
        }
        filter
    }
}

impl Planner<'_> {
    /// Returns as many policies of the class as fit the limit. It leaves out mitigations, which a new leader finds again.
    pub(super) fn carried_policies(&self, class: &Class, plan: &NodePlan) -> Vec<Bytes> {
        let mut filters =
            Vec::from_iter(class.filters.iter().filter(|filter| filter.object.kind != MITIGATION_KIND));
        // The block filter comes first, because it is in no repository.
        filters.sort_by_key(|filter| filter.object.name != BLOCK_LIST);
        let filters = filters.into_iter().map(|filter| {
            Carried::Filter(CarriedFilter::new(self.snapshot.feed_exceptions.apply(filter).into_owned()))
        });
        let peers = class.bgp_peers.iter().map(|peer| Carried::BgpPeer(BgpPeer::clone(peer)));

        let parts: BTreeMap<_, _> =
            plan.balancers.parts.iter().map(|part| (&part.policy.uid, part)).collect();
        let balancers = class.balancers.iter().filter(|chosen| !chosen.hands_over).filter_map(|chosen| {
            Some(Carried::Balancer(CarriedBalancer {
                balancer: Balancer::clone(&chosen.balancer),
                balances: chosen.balances,
                has_backends: class.has_backends,
                facts: self.facts_of(&chosen.balancer),
                advertising: parts.get(&chosen.balancer.object.uid)?.advertising.clone(),
            }))
        });

        let mut documents = Vec::new();
        let mut room = vec![0; MAX_POLICY_BYTES];
        for policy in filters.chain(peers).chain(balancers) {
            // The encoding stops as soon as a policy turns out not to fit.
            let mut cursor = Cursor::new(&mut room[..]);
            if serde_json::to_writer(&mut cursor, &policy).is_ok() {
                let length = cursor.position() as usize;
                documents.push(Bytes::copy_from_slice(&room[..length]));
                room.truncate(room.len() - length);
            }
        }
        documents
    }
}
