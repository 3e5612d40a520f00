//! Manages the data plane of one node: its programs, links, maps and address sets.

mod adopt;
mod capturing;
mod commit;
mod drift;
mod exclusion;
mod flow_recording;
mod images;
mod loaded_program;
mod set_audit;
mod stage;
mod swap;
mod traffic_sampling;

pub use drift::Drift;
pub use stage::Staged;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sluice_plan::{ControlEndpoint, Hash, Hook, NodePlan};

use crate::addresses::control_endpoint;
use crate::capture::Capture;
use crate::counters::{self, Counts, Stats};
use crate::error::{Context, Result};
use crate::exceptions::Exceptions;
use crate::excluded::ExcludedFilters;
use crate::flow_recorders::{self, FlowRecorders};
use crate::link::Link;
use crate::mark_headroom::{MarkHeadroom, Running};
use crate::marks::Marks;
use crate::mss_clamp::{self, MssClamp};
use crate::node_maps::NodeMaps;
use crate::outcome::Applied;
use crate::pin;
use crate::pinned_maps::PinnedMaps;
use crate::preflight;
use crate::program;
use crate::program_limits::ProgramLimits;
use crate::readback;
use crate::select::{AttachPoint, LocalInterface, selects};
use crate::sets::KernelSets;
use crate::slots::SlotKey;
use crate::state::State;
use crate::tap::{Dropped, FlowSamples};
use exclusion::RejectedFilters;
use loaded_program::LoadedProgram;
use set_audit::AuditCursor;
use swap::RejectedMode;

/// Holds what the kernel runs for us. Dropping it changes nothing there.
///
/// # Expected flow
/// [`Datapath::open`], the setters of what the node knows, then [`Datapath::adopt`] with the plan confirmed last, then
/// [`Datapath::apply`] for each new plan; address sets that are new to it go before, by [`Datapath::offer_sets`]. After each, the caller persists [`Datapath::state`].
///
/// # Guarantees
/// An error leaves the previous plan active on every interface. One link update replaces an interface's program, so no packet
/// goes unfiltered. A new filter that cannot run on an interface is left out there, and its outcome says why. Another tool's XDP
/// program is never displaced.
///
/// # Assumptions
/// Called from a thread in the network namespace of the interfaces. One process per bpffs directory.
pub struct Datapath {
    root: PathBuf,
    state: State,
    /// As an earlier process left it: what its programs use is part of this.
    inherited: State,
    node_maps: NodeMaps,
    pinned: PinnedMaps,
    links: BTreeMap<AttachPoint, Link>,
    rejected_modes: BTreeMap<AttachPoint, RejectedMode>,
    excluded: ExcludedFilters,
    marks: Marks,
    mark_headroom: MarkHeadroom,
    recorders: FlowRecorders,
    clamp: MssClamp,
    /// Address sets of the plan in force.
    sets: KernelSets,
    /// For the next plan.
    offered: KernelSets,
    current: Option<Current>,
    /// Let in by an earlier process, whose programs go on until a plan is in force.
    inherited_peers: Vec<ControlEndpoint>,
    /// Every program that a link may run: those of the current plan, and those that outlive it somewhere.
    programs: Vec<Arc<LoadedProgram>>,
    interfaces: Vec<LocalInterface>,
    /// Those that led to backends when the plan was applied.
    egress: BTreeSet<u32>,
    audit: AuditCursor,
    /// Sets whose maps held something else than their contents, until those made anew are at their places.
    altered: BTreeSet<String>,
    /// `None` where the kernel refuses.
    exceptions: Option<Exceptions>,
    /// Number of the next directory of pins.
    next_dir: u64,
    program_bounds: ProgramLimits,
    capture: Option<Arc<Capture>>,
    /// See [`Datapath::set_traffic_watched`].
    is_traffic_watched: bool,
}

/// The plan in force.
struct Current {
    plan: NodePlan,
    hash: Hash,
    rejected: RejectedFilters,
}

impl Datapath {
    /// Checks kernel, privileges and bpffs, opens what is pinned below `root` (`/sys/fs/bpf/sluice`), and makes the
    /// maps that programs share. Changes nothing on any interface.
    pub fn open(root: PathBuf, state: State) -> Result<Datapath> {
        preflight::check(&root)?;
        make_dirs(&root)?;
        let pinned = PinnedMaps::open(&root)?;
        let links =
            Link::adopt_all(&root.join("links"))?.into_iter().map(|link| (link.place(), link)).collect();
        let mut state = state.seeded();
        pinned.set_places().claim(&mut state.set_places)?;
        let found_peers = readback::read_peers(pinned.peers.set.as_fd())?;
        let marks = Marks::open(root.join("marks"))?;
        let mark_headroom = MarkHeadroom::new(pinned.stats.as_fd())?;
        let (programs, next_dir) = adopt::pinned(&root.join("programs"))?;
        let exceptions = Exceptions::attach()
            .inspect_err(
                |error| tracing::warn!(%error, "XDP exceptions and failed transmits are not counted"),
            )
            .ok();
        Ok(Datapath {
            excluded: ExcludedFilters::open(root.join("excluded")),
            recorders: FlowRecorders::open(&root)?,
            clamp: MssClamp::open(&root)?,
            root,
            inherited: state.clone(),
            state,
            node_maps: NodeMaps::default(),
            pinned,
            links,
            rejected_modes: BTreeMap::new(),
            marks,
            mark_headroom,
            sets: KernelSets::new(),
            offered: KernelSets::new(),
            current: None,
            inherited_peers: found_peers.iter().map(control_endpoint).collect(),
            programs,
            interfaces: Vec::new(),
            egress: BTreeSet::new(),
            audit: AuditCursor::default(),
            altered: BTreeSet::new(),
            exceptions,
            next_dir,
            program_bounds: ProgramLimits::default(),
            capture: None,
            is_traffic_watched: false,
        })
    }

    /// With other bounds of programs than those that are stated.
    #[must_use]
    pub fn with_program_bounds(self, program_bounds: ProgramLimits) -> Datapath {
        Datapath { program_bounds, ..self }
    }

    /// Address sets for the next plan, beside those in force; one that is in force already is replaced by its like of the
    /// same name. A plan that is refused forgets them.
    pub fn offer_sets(&mut self, sets: KernelSets) {
        self.offered = sets;
    }

    /// Those that the plan in force names.
    pub fn sets(&self) -> &KernelSets {
        &self.sets
    }

    /// Puts a plan in force: [`Datapath::stage`], then [`Datapath::commit`].
    pub fn apply(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Applied> {
        let staged = self.stage(plan, interfaces)?;
        self.commit(staged)
    }

    /// Puts the plan in force on interfaces that came, renamed themselves or lost their program, and forgets those
    /// that went. `None` before the first plan.
    pub fn interfaces_changed(&mut self, interfaces: &[LocalInterface]) -> Result<Option<Applied>> {
        let Some(plan) = self.current.as_ref().map(|current| current.plan.clone()) else { return Ok(None) };
        self.apply(&plan, interfaces).map(Some)
    }

    /// This node's own addresses that are no VIP. If that makes it a backend of other VIPs, the plan is applied again.
    pub fn set_node_addresses(&mut self, addresses: BTreeSet<IpAddr>) -> Result<Option<Applied>> {
        self.node_maps.site.addresses = addresses;
        self.node_maps.write_addresses(self.pinned.node_addresses.as_fd())?;
        let interfaces = self.interfaces.clone();
        self.interfaces_changed(&interfaces)
    }

    /// Remote ends of this node's own control connections (operator, API server); those of the plan are added, and before there
    /// is one those that were let in already.
    pub fn set_control_peers(&mut self, peers: BTreeSet<ControlEndpoint>) -> Result<()> {
        self.node_maps.peers = peers;
        self.narrow_peers()
    }

    /// The hash of the plan in force.
    pub fn plan_hash(&self) -> Option<Hash> {
        self.current.as_ref().map(|current| current.hash)
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn counters(&self) -> Result<BTreeMap<SlotKey, Counts>> {
        self.pinned.counters.read(&self.state.slots)
    }

    pub fn stats(&self) -> Result<Stats> {
        counters::read_stats(self.pinned.stats.as_fd())
    }

    /// Returns whether another interface has begun to leave packets unmarked. The next apply adds a warning to the policies that
    /// mark there.
    pub fn find_unmarked(&mut self) -> Result<bool> {
        let attached = attached_interface(&self.links, &self.interfaces);
        self.mark_headroom.look(self.pinned.stats.as_fd(), attached, running_xdp(&self.links))
    }

    /// Samples dropped packets for `duration` from now. Zero stops it.
    pub fn sample_drops(&mut self, duration: Duration) -> Result<()> {
        let stats = self.stats()?;
        self.pinned.tap.stream_drops(duration, &self.state.slots, &stats)
    }

    /// Returns the samples of dropped packets since the previous call.
    pub fn dropped(&mut self) -> Result<Dropped> {
        let stats = self.stats()?;
        self.pinned.tap.take_drops(&self.state.slots, &stats)
    }

    /// Samples one in `rate` packets on the interfaces whose program has the flow sampler. Zero stops it.
    ///
    /// The kernel raises the rate whenever its ring is full, so the caller sets it again after each read.
    pub fn set_sampling_rate(&mut self, rate: u32) -> Result<()> {
        self.pinned.tap.set_flow_rate(rate)
    }

    /// Returns the flow samples since the previous call.
    pub fn flow_samples(&mut self) -> Result<FlowSamples> {
        let stats = self.stats()?;
        let mut flows = self.pinned.tap.take_flows(&self.state.slots, &stats)?;
        let attached = attached_interface(&self.links, &self.interfaces);
        for sample in &mut flows.samples {
            sample.ifindex = attached(sample.ifindex);
            sample.flow = sample.flow.filter(|_| self.recorders.is_complete());
        }
        Ok(flows)
    }

    /// Returns the indexes of the interfaces that an XdpProtection selects.
    pub fn sampled_interfaces(&self) -> BTreeSet<u32> {
        let parts = || self.current.iter().flat_map(|current| &current.plan.filters.parts);
        let is_sampled = |interface: &&LocalInterface| {
            parts().any(|part| part.is_sampled() && selects(&part.interfaces, interface))
        };
        self.interfaces.iter().filter(is_sampled).map(|interface| interface.ifindex).collect()
    }

    /// The end of the process. What is in force stays; where no plan ever was, what [`Datapath::open`] made goes again.
    pub fn leave(mut self) {
        if let Err(error) = self.set_capture(None) {
            tracing::warn!(%error, "the capture continues until its lease ends");
        }
        if let Err(error) = self.set_sampling_rate(0) {
            tracing::warn!(%error, "sampling continues until the kernel's ring is full");
        }
        let used = !self.links.is_empty() || !self.programs.is_empty() || !self.state.is_unused();
        if !used
            && self.current.is_none()
            && let Err(error) = self.detach_all()
        {
            tracing::warn!(%error, "cannot remove empty pin directories");
        }
    }

    /// Takes our program off every interface and removes every pin: for uninstalling. Returns the interfaces' indices.
    pub fn detach_all(mut self) -> Result<Vec<u32>> {
        let interfaces: BTreeSet<u32> = self.links.keys().map(|(ifindex, _)| *ifindex).collect();
        for link in self.links.into_values() {
            link.detach()?;
        }
        self.marks.retain(&BTreeSet::new())?;
        self.recorders.attach_to(&[], 0, |_| None)?;
        self.clamp.follow(&mss_clamp::Needs::default(), |_| None)?;
        for dir in [
            "links",
            "programs",
            "marks",
            "excluded",
            flow_recorders::ROLE.directory,
            mss_clamp::ROLE.directory,
        ] {
            program::remove_dir(&self.root.join(dir))?;
        }
        for (path, _) in self.pinned.pins() {
            pin::remove(&path)?;
        }
        match fs::remove_dir(&self.root) {
            // It is a mount point, or holds what is not ours.
            Err(error)
                if !matches!(error.raw_os_error(), Some(libc::EBUSY | libc::ENOTEMPTY | libc::EPERM)) =>
            {
                Err(error).context(|| format!("removing {}", self.root.display()))
            }
            _ => Ok(interfaces.into_iter().collect()),
        }
    }

    /// What XDP failed at on this node since [`Datapath::open`], by reason; `None` where the kernel does not tell.
    pub fn exceptions(&self) -> Result<Option<BTreeMap<String, u64>>> {
        self.exceptions.as_ref().map(Exceptions::read).transpose()
    }

    /// Puts back what others removed and every plan needs.
    fn keep_shared(&self) -> Result<()> {
        // It may have been unmounted since.
        preflight::check_bpffs(&self.root)?;
        make_dirs(&self.root)?;
        self.pinned.ensure_pinned()
    }
}

fn make_dirs(root: &Path) -> Result<()> {
    for dir in ["links", "programs", "marks"].map(|dir| root.join(dir)) {
        fs::create_dir_all(&dir).context(|| format!("creating {}", dir.display()))?;
    }
    Ok(())
}

/// Returns a function from a packet's interface to the interface whose XDP program saw it. They differ for the member of a bond.
fn attached_interface(
    links: &BTreeMap<AttachPoint, Link>,
    interfaces: &[LocalInterface],
) -> impl Fn(u32) -> u32 {
    move |ingress| {
        if links.contains_key(&(ingress, Hook::Xdp)) {
            return ingress;
        }
        interfaces.iter().find(|bond| bond.members.contains(&ingress)).map_or(ingress, |bond| bond.ifindex)
    }
}

/// What each interface runs in front of the network stack, by its index.
fn running_xdp(links: &BTreeMap<AttachPoint, Link>) -> impl Fn(u32) -> Option<Running> + '_ {
    |ifindex| {
        let link = links.get(&(ifindex, Hook::Xdp))?;
        Some(Running { program_id: link.program_id().ok()?, mode: link.mode() })
    }
}
