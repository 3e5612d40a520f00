//! Lowers the MSS that a backend announces for a VIP, so that a client's segments fit the tunnel without path MTU discovery.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use aya::maps::MapData;
use sluice_abi::{Target, target};
use sluice_plan::protocol::TCP;
use sluice_plan::{BalancerPart, Balancers};

use crate::addresses::address_bytes;
use crate::balancer::Site;
use crate::bpf::{self, Kind};
use crate::egress_hook::{Damage, EgressHook, Role};
use crate::error::{Context, Error, Result};
use crate::load::load_mss_clamp;
use crate::object::MSS_CLAMP;
use crate::select::LocalInterface;

pub const ROLE: Role = Role { program: MSS_CLAMP, directory: "clamps", handle: 0x51cf };
const NO_LIMIT: u32 = u16::MAX as u32;
/// The bytes of the IP and TCP headers without options.
const HEADERS_V4: u32 = 40;
const HEADERS_V6: u32 = 60;

#[derive(Debug, Default)]
pub struct Needs {
    /// The largest MSS of each VIP for which this node is a TCP backend behind a tunnel. The other VIPs of Services have
    /// [`NO_LIMIT`], because the program also keeps packets to these addresses from looping.
    sizes: BTreeMap<IpAddr, u32>,
    /// The interfaces by which its replies may leave.
    interfaces: BTreeSet<u32>,
}

impl Needs {
    /// Returns the sizes and the interfaces that this node needs for the plan's load balancers.
    pub fn of(plan: &Balancers, interfaces: &[LocalInterface], site: &Site) -> Needs {
        let services = plan.parts.iter().filter(|part| part.settings.is_service);
        let sizes = services.flat_map(|part| &part.vips).map(|vip| (vip.address, NO_LIMIT)).collect();
        let mut needs = Needs { sizes, ..Needs::default() };
        for part in plan.parts.iter().filter(|part| !part.service.without_tunnel) {
            for local_target in part.targets.iter().filter(|target| site.addresses.contains(&target.backend))
            {
                let backend = local_target.backend;
                let Some(vip) = part.vips.get(local_target.vip as usize).filter(|vip| vip.protocol == TCP)
                else {
                    continue;
                };
                let Some(interface) = tunnel_interface(interfaces, backend) else { continue };
                let Some(size) = interface.mtu.checked_sub(header_bytes(part, backend, vip.address)) else {
                    continue;
                };
                needs.sizes.entry(vip.address).and_modify(|least| *least = size.min(*least)).or_insert(size);
                needs.interfaces.insert(interface.ifindex);
            }
        }
        if !needs.sizes.is_empty() {
            let routed =
                usable(interfaces).filter(|interface| interface.default_route || interface.has_subnet);
            needs.interfaces.extend(routed.map(|interface| interface.ifindex));
        }
        needs
    }

    pub fn includes(&self, part: &BalancerPart) -> bool {
        part.vips.iter().any(|vip| self.sizes.contains_key(&vip.address))
    }
}

/// Yields the interfaces on which the program can run.
fn usable(interfaces: &[LocalInterface]) -> impl Iterator<Item = &LocalInterface> {
    interfaces.iter().filter(|interface| !interface.without_ethernet && !interface.is_loopback())
}

/// Returns the interface whose MTU stands for that of the tunnel's path: the one with the backend's address, or else one with a
/// default route.
fn tunnel_interface(interfaces: &[LocalInterface], backend: IpAddr) -> Option<&LocalInterface> {
    let with_address = usable(interfaces).find(|interface| interface.backend_addresses.contains(&backend));
    with_address.or_else(|| usable(interfaces).find(|interface| interface.default_route))
}

/// Returns the bytes in front of a segment's data: the tunnel's headers, and those of IP and TCP.
fn header_bytes(part: &BalancerPart, backend: IpAddr, vip: IpAddr) -> u32 {
    let mut tunnel = Target::default();
    if backend.is_ipv6() {
        tunnel.flags |= target::IPV6;
    }
    if part.settings.is_gue {
        tunnel.flags |= target::GUE;
    }
    let inner_headers = if vip.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 };
    tunnel.overhead() + inner_headers
}

pub struct MssClamp {
    root: PathBuf,
    hook: EgressHook,
    /// The program and its map.
    loaded: Option<(OwnedFd, MapData)>,
    /// The contents of the map.
    sizes: BTreeMap<IpAddr, u32>,
}

impl MssClamp {
    pub fn open(root: &Path) -> Result<MssClamp> {
        Ok(MssClamp {
            root: root.to_owned(),
            hook: EgressHook::open(root, ROLE)?,
            loaded: None,
            sizes: BTreeMap::new(),
        })
    }

    pub fn hook(&self) -> &EgressHook {
        &self.hook
    }

    pub fn avoid_tcx(&mut self) {
        self.hook.avoid_tcx();
    }

    /// Lowers the known sizes before a larger tunnel header comes into use. A connection keeps the MSS of its handshake.
    pub fn lower(&mut self, needs: &Needs) -> Result<()> {
        let Some((_, map)) = &self.loaded else { return Ok(()) };
        for (vip, current_size) in &mut self.sizes {
            if let Some(size) = needs.sizes.get(vip).filter(|size| **size < *current_size) {
                set_size(map, *vip, *size)?;
                *current_size = *size;
            }
        }
        Ok(())
    }

    /// Updates the sizes and the attachments, and returns the interfaces that rejected the program.
    /// `filter_of` returns the link of an interface's egress filter.
    pub fn follow<'a>(
        &mut self,
        needs: &Needs,
        filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>,
    ) -> Result<Vec<(u32, Error)>> {
        self.hook.retain(|ifindex| needs.interfaces.contains(&ifindex))?;
        if needs.sizes.is_empty() {
            return Ok(Vec::new());
        }

        let (program, map) = match &mut self.loaded {
            Some(loaded) => loaded,
            missing => missing.insert(load_mss_clamp(&self.root)?),
        };
        for (vip, _) in self.sizes.extract_if(.., |vip, _| !needs.sizes.contains_key(vip)) {
            bpf::delete(map.fd().as_fd(), &address_bytes(vip))
                .context(|| format!("removing the MSS of {vip}"))?;
        }
        for (vip, size) in &needs.sizes {
            if self.sizes.get(vip) != Some(size) {
                set_size(map, *vip, *size)?;
                self.sizes.insert(*vip, *size);
            }
        }
        let id = bpf::id(program.as_fd(), Kind::Program).context(|| "querying the MSS clamp".into())?;
        let mut failures = Vec::new();
        for &ifindex in &needs.interfaces {
            self.hook.update(ifindex, program.as_fd(), id);
            if self.hook.damage(ifindex, id, filter_of(ifindex)).is_some_and(needs_repair)
                && let Err(error) = self.hook.attach(ifindex, program.as_fd(), filter_of(ifindex))
            {
                failures.push((ifindex, error));
            }
        }
        Ok(failures)
    }

    /// Returns the attachments that another process has removed or unpinned.
    pub fn damage<'a>(&self, filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>) -> Vec<(u32, Damage)> {
        let Some((program, _)) = &self.loaded else { return Vec::new() };
        let Ok(id) = bpf::id(program.as_fd(), Kind::Program) else { return Vec::new() };
        let damaged = |ifindex| Some((ifindex, self.hook.damage(ifindex, id, filter_of(ifindex))?));
        self.hook.interfaces().filter_map(damaged).filter(|(_, damage)| needs_repair(*damage)).collect()
    }
}

/// A displaced clamp needs no repair, because the flow recorder is meant to run before it.
fn needs_repair(damage: Damage) -> bool {
    damage != Damage::Displaced
}

fn set_size(map: &MapData, vip: IpAddr, size: u32) -> Result<()> {
    bpf::update(map.fd().as_fd(), &address_bytes(vip), &size.to_ne_bytes())
        .context(|| format!("setting the MSS of {vip}"))
}
