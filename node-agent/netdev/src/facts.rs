//! All facts of a node at one moment.

use std::collections::BTreeSet;

use crate::{NetdevError, Netlink, Nic, NodeAddr, Softnet, ethtool, xdp_features};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Every interface but the loopback, by index.
    pub nics: Vec<Nic>,
    pub addresses: BTreeSet<NodeAddr>,
    pub softnet: Option<Softnet>,
}

impl Facts {
    pub fn nic(&self, index: u32) -> Option<&Nic> {
        self.nics.binary_search_by_key(&index, |nic| nic.index).ok().map(|position| &self.nics[position])
    }
}

impl Netlink {
    pub async fn facts(&self) -> Result<Facts, NetdevError> {
        self.facts_with(&self.default_routes().await?).await
    }

    /// With default routes that are known, which spares a dump of the whole routing table.
    pub async fn facts_with(&self, default_routes: &BTreeSet<u32>) -> Result<Facts, NetdevError> {
        // First, or an interface that goes meanwhile would seem to be one without addresses.
        let addresses = self.addresses().await?;
        let mut nics = self.links().await?;
        nics.retain(|nic| !nic.loopback);
        if let Some(ethtool) = &self.ethtool {
            ethtool::describe(ethtool, &mut nics).await;
        }
        let mut features = match &self.generic {
            Some(generic) => xdp_features::read(generic).await,
            None => Default::default(),
        };
        for nic in &mut nics {
            nic.default_route = default_routes.contains(&nic.index);
            nic.xdp_features = features.remove(&nic.index);
        }
        Ok(Facts { nics, addresses, softnet: Softnet::read() })
    }
}
