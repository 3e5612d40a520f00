//! Collects the facts about a node's interfaces and addresses.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::addresses::AddressSets;
use crate::{
    NetdevError, Netlink, Nic, NodeAddr, OnLinkPrefix, Softnet, ethtool, open_vswitch, xdp_features,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// All interfaces except the loopback, sorted by index.
    pub nics: Vec<Nic>,
    pub addresses: BTreeSet<NodeAddr>,
    /// The global addresses that are deprecated, tentative or duplicates.
    pub unpreferred: BTreeSet<NodeAddr>,
    /// Empty unless an interface has an IPv6 address without a subnet.
    pub on_link: BTreeSet<OnLinkPrefix>,
    pub softnet: Option<Softnet>,
}

impl Facts {
    pub fn nic(&self, index: u32) -> Option<&Nic> {
        self.nics.binary_search_by_key(&index, |nic| nic.index).ok().map(|position| &self.nics[position])
    }

    /// Treats these interfaces as if they had a default route.
    pub fn add_uplinks(&mut self, indexes: &BTreeSet<u32>) {
        for nic in &mut self.nics {
            nic.default_route |= indexes.contains(&nic.index);
        }
        open_vswitch::resolve_uplinks(&mut self.nics);
    }
}

impl Netlink {
    pub async fn facts(&self) -> Result<Facts, NetdevError> {
        self.facts_with(&self.default_routes().await?.uplinks, |_, _| true).await
    }

    /// Reads the facts with known default routes, which avoids a dump of the whole routing table. `is_detailed` chooses the
    /// interfaces whose offloads, channels and link modes are read. Those take ten times as long as the rest.
    pub async fn facts_with(
        &self,
        default_routes: &BTreeSet<u32>,
        is_detailed: impl Fn(&Facts, &Nic) -> bool,
    ) -> Result<Facts, NetdevError> {
        // Addresses come first. Otherwise an interface that is removed in between would appear without its addresses.
        let AddressSets { all: addresses, unpreferred } = self.address_sets().await?;
        let mut nics = self.links().await?;
        nics.retain(|nic| !nic.loopback);

        let mut features = match &self.generic {
            Some(generic) => xdp_features::read(generic).await,
            None => Default::default(),
        };
        for nic in &mut nics {
            nic.default_route = default_routes.contains(&nic.index);
            nic.xdp_features = features.remove(&nic.index);
            self.describe_sriov(nic).await;
        }
        open_vswitch::resolve_uplinks(&mut nics);

        let on_link = self.on_link_prefixes(&nics, &addresses).await?;
        let mut facts = Facts { nics, addresses, unpreferred, on_link, softnet: Softnet::read() };
        for position in 0..facts.nics.len() {
            if let Some(ethtool) = &self.ethtool
                && is_detailed(&facts, &facts.nics[position])
            {
                ethtool::describe(ethtool, &mut facts.nics[position]).await;
            }
        }

        let unix_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let mut history = self.error_history.lock().unwrap_or_else(PoisonError::into_inner);
        history.record(&mut facts.nics, Instant::now(), unix_ms);
        Ok(facts)
    }
}
