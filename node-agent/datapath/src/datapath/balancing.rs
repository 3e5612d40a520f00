//! The part of the data plane's API that the agent's load balancer uses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::AsFd;

use sluice_abi::{NextHop, SharedMap};
use sluice_balance::forwarding::Detours;
use sluice_plan::{Hash, Hook};

use super::Datapath;
use super::images::ImageBuilder;
use crate::balancer::read_strays;
use crate::error::{Context, Result};
use crate::probes::ProbeRegistry;

impl Datapath {
    /// Sets how this node reaches each backend. Backends that are not listed are unresolved. If another interface now leads to a
    /// backend, [`Datapath::drift`] reports it, and [`Datapath::interfaces_changed`] attaches a program there.
    pub fn set_next_hops(&mut self, next_hops: BTreeMap<IpAddr, NextHop>) -> Result<()> {
        self.node.set_next_hops(next_hops);
        self.refresh_images()
    }

    /// Sets the node's own changes to the planned rings, by balancer uid.
    pub fn set_detours(&mut self, detours: BTreeMap<String, Detours>) -> Result<()> {
        self.node.set_detours(detours);
        self.refresh_images()
    }

    /// Sets the [`proxy`](sluice_abi::proxy) flags that this node's pongs carry.
    pub fn set_proxies(&mut self, proxies: u16) -> Result<()> {
        self.node.set_proxies(proxies);
        self.refresh_images()
    }

    pub fn next_hops(&self) -> &BTreeMap<IpAddr, NextHop> {
        &self.node.site().next_hops
    }

    /// Returns the interfaces whose XDP program has a balancer image.
    pub fn attached_interfaces(&self) -> BTreeSet<u32> {
        let with_image = self.programs.ids_where(|program| program.image().is_some());
        self.attachments.interfaces_running(|hook, id| hook == Hook::Xdp && with_image.contains(&id))
    }

    /// Returns the [groups](sluice_abi::strays::group) in which this node has flows outside its own ring slots.
    pub fn strays(&self) -> Result<u64> {
        let Some(map) = self.pinned.on_demand(SharedMap::Strays) else { return Ok(0) };
        read_strays(map.as_fd()).context(|| "reading the deadlines of stray flows".into())
    }

    /// Whether another program, such as a CNI's, runs at the egress of an interface by which the node answers.
    pub fn has_cni_program(&self) -> bool {
        self.active.as_ref().is_some_and(|active| !active.evidence().later_programs.is_empty())
    }

    pub fn probes(&self) -> Result<ProbeRegistry> {
        self.pinned.probes.try_clone().map(ProbeRegistry).context(|| "opening the health check map".into())
    }

    /// Returns the value of [`Diverted::cookie`](sluice_abi::Diverted::cookie). It does not reveal the seed that it comes from.
    pub fn cookie(&self) -> u64 {
        let hash = Hash::of(&self.state().limit_seed.to_ne_bytes()).to_hex();
        u64::from_str_radix(&hash[..16], 16).expect("a hash prints as hexadecimal digits")
    }

    pub(super) fn image_builder(&self) -> ImageBuilder<'_> {
        ImageBuilder { site: self.node.site(), cookie: self.cookie() }
    }

    fn refresh_images(&self) -> Result<()> {
        let Some(active) = &self.active else { return Ok(()) };
        self.image_builder().refresh(self.programs.all(), active)
    }
}
