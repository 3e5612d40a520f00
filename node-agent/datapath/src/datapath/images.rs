//! Keeps each program's balancer image up to date. Neither a backend change nor a new next hop loads a program.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use sluice_abi::{NextHop, SharedMap};
use sluice_balance::forwarding::Detours;
use sluice_plan::{Hash, Hook, NodePlan};

use super::loaded_program::{LoadedProgram, Serving};
use super::{Datapath, Staged};
use crate::balancer::{BalancerMask, BalancerSlots, Image, KernelImage, read_strays};
use crate::counter_names::CounterNames;
use crate::error::{Context, Result};
use crate::probes::ProbeRegistry;
use crate::redirect_maps::RedirectMaps;

impl Datapath {
    /// Sets how this node reaches each backend. Backends that are not listed are unresolved. If another interface now leads to a
    /// backend, [`Datapath::drift`] reports it, and [`Datapath::interfaces_changed`] attaches a program there.
    pub fn set_next_hops(&mut self, next_hops: BTreeMap<IpAddr, NextHop>) -> Result<()> {
        self.node_maps.site.next_hops = next_hops;
        self.refresh_images()
    }

    /// Sets the node's own changes to the planned rings, by balancer uid.
    pub fn set_detours(&mut self, detours: BTreeMap<String, Detours>) -> Result<()> {
        self.node_maps.site.detours = detours;
        self.refresh_images()
    }

    /// Sets the [`proxy`](sluice_abi::proxy) flags that this node's pongs carry.
    pub fn set_proxies(&mut self, proxies: u16) -> Result<()> {
        self.node_maps.site.proxies = proxies;
        self.refresh_images()
    }

    fn refresh_images(&self) -> Result<()> {
        let Some(current) = &self.current else { return Ok(()) };
        for member in &self.programs {
            let Some(Serving { plan, image: Some(old) }) =
                member.serving().filter(|serving| serving.plan == current.hash)
            else {
                continue;
            };
            member.serve(Serving { plan, image: self.image_for(member, &current.plan, &old.slots)? })?;
        }
        Ok(())
    }

    pub fn next_hops(&self) -> &BTreeMap<IpAddr, NextHop> {
        &self.node_maps.site.next_hops
    }

    /// Whether a program is attached. Before the first plan, that tells a restart of the agent from a boot.
    pub fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    /// Returns the interfaces whose XDP program has a balancer image.
    pub fn attached_interfaces(&self) -> BTreeSet<u32> {
        let with_image = self
            .programs
            .iter()
            .filter(|member| member.serving().is_some_and(|serving| serving.image.is_some()));
        let programs: BTreeSet<u32> = with_image.map(|member| member.program.id()).collect();
        let links = self.links.iter().filter(|((_, hook), _)| *hook == Hook::Xdp);
        links
            .filter(|(_, link)| link.program_id().is_ok_and(|id| programs.contains(&id)))
            .map(|((ifindex, _), _)| *ifindex)
            .collect()
    }

    /// Returns the [groups](sluice_abi::strays::group) in which this node has flows outside its own ring slots.
    pub fn strays(&self) -> Result<u64> {
        let Some(map) = self.pinned.on_demand(SharedMap::Strays) else { return Ok(0) };
        read_strays(map.as_fd()).context(|| "reading the deadlines of stray flows".into())
    }

    /// Whether another program, such as a CNI's, runs at the egress of an interface by which the node answers.
    pub fn has_cni_program(&self) -> bool {
        !self.later_programs().is_empty()
    }

    /// Fails on a kernel without AF_XDP.
    pub fn redirect_maps(&mut self) -> Result<RedirectMaps> {
        self.pinned.redirect_maps()
    }

    pub fn probes(&self) -> Result<ProbeRegistry> {
        self.pinned.probes.try_clone().map(ProbeRegistry).context(|| "opening the health check map".into())
    }

    /// Returns the value of [`Diverted::cookie`](sluice_abi::Diverted::cookie). It does not reveal the seed that it comes from.
    pub fn cookie(&self) -> u64 {
        let hash = Hash::of(&self.state.limit_seed.to_ne_bytes()).to_hex();
        u64::from_str_radix(&hash[..16], 16).expect("a hash prints as hexadecimal digits")
    }

    pub(super) fn image_bytes(&self, plan: &NodePlan, mask: &BalancerMask, slots: &BalancerSlots) -> Vec<u8> {
        Image::build(&plan.balancers, mask, slots, &self.node_maps.site, self.cookie())
    }

    /// Puts the image of each staged program into the kernel, where nothing uses it yet.
    pub(super) fn stage_images(&self, staged: &mut Staged, names: &CounterNames) -> Result<()> {
        let slots = names.balancer_slots(&staged.slots);
        for (_, member) in &staged.selections {
            if !staged.images.iter().any(|(other, _)| Arc::ptr_eq(other, member)) {
                staged.images.push((member.clone(), self.image_for(member, &staged.plan, &slots)?));
            }
        }
        Ok(())
    }

    /// Returns the program's present image if that is still right, and `None` for a program without a balancer.
    fn image_for(
        &self,
        member: &LoadedProgram,
        plan: &NodePlan,
        slots: &BalancerSlots,
    ) -> Result<Option<Arc<KernelImage>>> {
        let Some(params) = member.params.as_ref().filter(|params| params.config.image_mask != 0) else {
            return Ok(None);
        };
        let bytes = self.image_bytes(plan, &params.spec.balancers, slots);
        if let Some(present) =
            member.serving().and_then(|serving| serving.image).filter(|image| image.holds(&bytes))
        {
            return Ok(Some(present));
        }
        let image = KernelImage::new(&bytes, slots.clone(), &params.config);
        Ok(Some(Arc::new(image.context(|| "writing the load balancer's tables".into())?)))
    }

    /// Activates the staged images and runs `then`. After an error, each program has its previous image again.
    pub(super) fn with_staged_images<T>(
        &mut self,
        staged: &Staged,
        then: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let previous: Vec<_> =
            staged.images.iter().filter_map(|(member, _)| Some((member, member.serving()?))).collect();
        let serve = |(member, image): &(Arc<LoadedProgram>, Option<_>)| {
            member.serve(Serving { plan: staged.hash, image: image.clone() })
        };
        staged.images.iter().try_for_each(serve).and_then(|()| then(self)).inspect_err(|_| {
            for (member, serving) in previous {
                if let Err(error) = member.serve(serving) {
                    tracing::error!(%error, "cannot restore the previous load balancer tables");
                }
            }
        })
    }
}
