//! Holds the node's addresses, next hops and control peers, and keeps their maps up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::AsFd;

use sluice_abi::NextHop;
use sluice_balance::forwarding::Detours;
use sluice_plan::{ControlEndpoint, NodePlan};

use crate::addresses::control_endpoint;
use crate::balancer::Site;
use crate::error::Result;
use crate::node_maps::NodeMaps;
use crate::pinned_maps::PinnedMaps;
use crate::readback;

pub struct LocalNode {
    maps: NodeMaps,
    /// The control peers of an earlier process, whose programs keep running until a plan is applied.
    inherited_peers: Vec<ControlEndpoint>,
}

impl LocalNode {
    pub fn open(pinned: &PinnedMaps) -> Result<LocalNode> {
        let peers = readback::read_peers(pinned.peers.set.as_fd())?;
        Ok(LocalNode {
            maps: NodeMaps::default(),
            inherited_peers: peers.iter().map(control_endpoint).collect(),
        })
    }

    pub fn site(&self) -> &Site {
        &self.maps.site
    }

    pub fn set_addresses(&mut self, addresses: BTreeSet<IpAddr>, pinned: &PinnedMaps) -> Result<()> {
        self.maps.site.addresses = addresses;
        self.maps.write_addresses(pinned.node_addresses.as_fd())
    }

    pub fn set_next_hops(&mut self, next_hops: BTreeMap<IpAddr, NextHop>) {
        self.maps.site.next_hops = next_hops;
    }

    pub fn set_detours(&mut self, detours: BTreeMap<String, Detours>) {
        self.maps.site.detours = detours;
    }

    pub fn set_proxies(&mut self, proxies: u16) {
        self.maps.site.proxies = proxies;
    }

    pub fn set_peers(
        &mut self,
        peers: BTreeSet<ControlEndpoint>,
        active: Option<&NodePlan>,
        pinned: &PinnedMaps,
    ) -> Result<()> {
        self.maps.peers = peers;
        self.narrow_peers(active, pinned)
    }

    /// Allows the control peers of both the active and the next plan, so that no control connection breaks during the swap.
    pub fn widen_peers(&self, active: Option<&NodePlan>, next: &NodePlan, pinned: &PinnedMaps) -> Result<()> {
        let endpoints = [self.endpoints(active), &next.failsafe.control_endpoints[..]].concat();
        self.maps.write_peers(&pinned.peers, &endpoints)
    }

    /// Allows only the node's own control peers and those of the active plan.
    pub fn narrow_peers(&self, active: Option<&NodePlan>, pinned: &PinnedMaps) -> Result<()> {
        self.maps.write_peers(&pinned.peers, self.endpoints(active))
    }

    /// Returns the active plan's control endpoints, or those of the earlier process before the first plan.
    fn endpoints<'a>(&'a self, active: Option<&'a NodePlan>) -> &'a [ControlEndpoint] {
        match active {
            Some(plan) => &plan.failsafe.control_endpoints,
            None => &self.inherited_peers,
        }
    }
}
