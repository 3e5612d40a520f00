//! A snapshot of the facts about the active plan that flood detection needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use sluice_abi::{FLOW_WAYS, FlowBucket, Reaction, SampledFlow, armed_action};

use super::protection::{Protection, StandbyRule};
use crate::armed::{ArmedMaps, KernelRule};
use crate::bpf;
use crate::error::{Context, Result};
use crate::proofs::Proofs;
use crate::sets::KernelSets;
use crate::tap::drops::since_boot;

/// The program keeps the rules for this long after the agent's last write. That covers an upgrade of the agent.
const LEASE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct DefenceView {
    pub is_paused: bool,
    /// A CNI's program may deliver packets to ports that neither a socket nor conntrack shows.
    pub has_cni_program: bool,
    /// The node's own addresses, without VIPs.
    pub addresses: BTreeSet<IpAddr>,
    /// The indexes of the interfaces that an XdpProtection selects.
    pub sampled_interfaces: BTreeSet<u32>,
    pub sets: KernelSets,
    /// `None` until a program can challenge.
    pub proofs: Option<Proofs>,
    pub(crate) protections: Vec<Protection>,
    /// Maps the index of each member of another interface to the interface whose program it runs.
    pub(crate) attached: BTreeMap<u32, u32>,
    pub(crate) has_flow_evidence: bool,
    pub(crate) flow_table: Option<Arc<OwnedFd>>,
    pub(crate) maps: Option<ArmedMaps>,
}

/// The defences and the rules of a traffic check, which share one table.
#[derive(Default)]
pub struct WantedRules {
    pub rules: Vec<StandbyRule>,
    pub open_ports: BTreeSet<u16>,
    pub check: Vec<KernelRule>,
}

impl DefenceView {
    /// Whether the protection with this uid samples the interface.
    pub fn selects(&self, uid: &str, ifindex: u32) -> bool {
        self.protection(uid).is_some_and(|protection| protection.interfaces.contains(&ifindex))
    }

    /// Returns the node's reaction to a sampled packet that arrived `waited` ago, or `None` if it is unknown.
    pub fn reaction(&self, flow: SampledFlow, waited: Duration) -> Option<Reaction> {
        let index = flow.key().flow_bucket().to_ne_bytes();
        let mut bucket: FlowBucket = [0; FLOW_WAYS];
        bpf::lookup(self.flow_table.as_ref()?.as_fd(), &index, bytemuck::bytes_of_mut(&mut bucket)).ok()?;
        flow.reaction(&bucket, waited.as_secs())
    }

    /// Writes the rules that the plan allows. The last ones are left out of a full table.
    pub(crate) fn write(&self, wanted: &WantedRules) -> Result<()> {
        self.write_at(wanted, since_boot()?)
    }

    /// `now` is the time of the rules' clock, which a test may set. The lease always follows the real one.
    pub(crate) fn write_at(&self, wanted: &WantedRules, now: Duration) -> Result<()> {
        let WantedRules { rules, open_ports, check } = wanted;
        let Some(maps) = &self.maps else { return Ok(()) };
        // The other actions depend on the flow table.
        let can_apply = |rule: &&StandbyRule| {
            self.has_flow_evidence || matches!(rule.action, armed_action::LIMIT | armed_action::CHALLENGE)
        };
        let defences = rules
            .iter()
            .filter(can_apply)
            .filter_map(|rule| self.protection(&rule.protection)?.kernel_rule(rule, now));
        let rules = Vec::from_iter(defences.chain(check.iter().cloned()));
        let set_names = self.protections.iter().flat_map(|protection| &protection.settings.exempt_sets);
        let sets = set_names.filter_map(|name| Some(self.sets.get(name)?.networks()));
        maps.write(&rules, open_ports, sets, since_boot()? + LEASE)
            .context(|| "arming the standby defences".into())
    }

    fn protection(&self, uid: &str) -> Option<&Protection> {
        self.protections.iter().find(|protection| protection.settings.protection == uid)
    }
}
