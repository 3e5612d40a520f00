//! Manages the data plane of one node: its programs, links, maps and address sets.

mod adopt;
mod backend_egress;
mod bans;
mod capturing;
mod commit;
mod drift;
mod exclusion;
mod flow_evidence;
mod flow_recording;
mod images;
mod link_resets;
mod loaded_program;
mod pause;
mod set_audit;
mod stage;
mod standby;
mod swap;
mod traffic_check;
mod traffic_sampling;

pub use drift::Drift;
pub use link_resets::TakeTurns;
pub use stage::Staged;
pub use traffic_check::CheckRules;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sluice_abi::{LIMIT_REGIONS, SamplingRate, SharedMap};
use sluice_plan::{ControlEndpoint, Hash, Hook, NodePlan};

use crate::addresses::control_endpoint;
use crate::capture::Capture;
use crate::counters::{self, Counts, Stats};
use crate::defences::DefenceHandle;
use crate::error::{Context, Result};
use crate::exceptions::Exceptions;
use crate::excluded::ExcludedFilters;
use crate::filled_slots::FilledSlots;
use crate::flow_recorders::{self, FlowRecorders};
use crate::link::Link;
use crate::load::ProgramLimits;
use crate::mark_headroom::{MarkHeadroom, Running};
use crate::marks::Marks;
use crate::mss_clamp::{self, MssClamp};
use crate::node_maps::NodeMaps;
use crate::outcome::Applied;
use crate::pin;
use crate::pinned_maps::PinnedMaps;
use crate::preflight;
use crate::program;
use crate::readback;
use crate::select::{AttachPoint, LocalInterface, selects};
use crate::sets::KernelSets;
use crate::slots::SlotKey;
use crate::state::State;
use crate::tap::{Dropped, Tap};
use loaded_program::LoadedProgram;
use set_audit::AuditCursor;
use stage::RejectedFilters;
use swap::RejectedMode;

/// A handle to the node's programs, links and maps. Dropping it leaves them in place.
///
/// # Expected flow
/// 1. Call [`Datapath::open`], then the setters for the node's addresses, peers and next hops.
/// 2. Call [`Datapath::adopt`] with the last confirmed plan.
/// 3. For each new plan, pass its new address sets to [`Datapath::offer_sets`] and call [`Datapath::apply`].
/// 4. Persist [`Datapath::state`] after each plan.
///
/// # Guarantees
/// An error leaves the previous plan active on every interface. One atomic update replaces an interface's
/// program, so no packet goes unfiltered. A new filter that cannot run on an interface is left out there, and
/// its outcome gives the reason. Another tool's XDP program is never displaced.
///
/// # Assumptions
/// The calling thread is in the network namespace of the interfaces. Only one process uses the bpffs
/// directory.
pub struct Datapath {
    root: PathBuf,
    state: State,
    /// The state at startup, which covers every slot that an earlier process's programs may use.
    inherited: State,
    node_maps: NodeMaps,
    pinned: PinnedMaps,
    /// The regions that may have a table of buckets.
    filled_regions: FilledSlots,
    /// The places that may hold an address set.
    filled_places: FilledSlots,
    links: BTreeMap<AttachPoint, Link>,
    rejected_modes: BTreeMap<AttachPoint, RejectedMode>,
    resets: link_resets::LinkResets,
    excluded: ExcludedFilters,
    marks: Marks,
    mark_headroom: MarkHeadroom,
    recorders: FlowRecorders,
    clamp: MssClamp,
    /// The address sets of the active plan.
    sets: KernelSets,
    /// The address sets offered for the next plan.
    offered: KernelSets,
    current: Option<Current>,
    /// The control peers of an earlier process, whose programs keep running until a plan is applied.
    inherited_peers: Vec<ControlEndpoint>,
    /// Every program that a link may run: those of the active plan, and older ones that are still attached.
    programs: Vec<Arc<LoadedProgram>>,
    interfaces: Vec<LocalInterface>,
    /// The interfaces that led to backends when the plan was applied.
    egress: BTreeSet<u32>,
    /// The interface that led to each BGP peer when the plan was applied.
    router_links: Vec<(String, u32)>,
    audit: AuditCursor,
    /// The sets that failed the audit, until their rebuilt maps are installed.
    altered: BTreeSet<String>,
    /// `None` if the kernel rejects the tracepoint programs.
    exceptions: Option<Exceptions>,
    /// The number of the next program's pin directory.
    next_dir: u64,
    program_bounds: ProgramLimits,
    possible_cpus: usize,
    capture: Option<Arc<Capture>>,
    /// See [`Datapath::set_traffic_watched`].
    is_traffic_watched: bool,
    is_paused: bool,
    defence_warnings: Vec<(String, crate::error::Problem)>,
    defences: DefenceHandle,
    pin_times: pin::DirectoryTimes,
}

/// The active plan.
struct Current {
    plan: NodePlan,
    hash: Hash,
    rejected: RejectedFilters,
    /// The other egress programs and the gaps in the flow table, as found before the plan was loaded.
    evidence: flow_evidence::Evidence,
}

impl Datapath {
    /// Checks the kernel, privileges and bpffs, opens the pins below `root` (`/sys/fs/bpf/sluice`), and
    /// creates the shared maps. Does not change any interface.
    pub fn open(root: PathBuf, state: State) -> Result<Datapath> {
        preflight::check(&root)?;
        make_dirs(&root)?;
        // Only the maps of an earlier process can have contents.
        let is_inherited = |map: SharedMap| root.join(map.pin()).exists();
        let has_sets =
            [SharedMap::Sets, SharedMap::SetFronts, SharedMap::SetLargeFronts].into_iter().any(is_inherited);
        let filled_regions =
            FilledSlots::new(0..if is_inherited(SharedMap::LimitTables) { LIMIT_REGIONS } else { 0 });
        let pinned = PinnedMaps::open(&root).map_err(preflight::explain_first_load)?;
        let links =
            Link::adopt_all(&root.join("links"))?.into_iter().map(|link| (link.place(), link)).collect();
        let mut state = state.seeded();
        if has_sets {
            pinned.set_places().claim(&mut state.set_places)?;
        }
        let filled_places = FilledSlots::new(state.set_places.taken());
        let found_peers = readback::read_peers(pinned.peers.set.as_fd())?;
        let marks = Marks::open(root.join("marks"))?;
        let mark_headroom = MarkHeadroom::new(pinned.stats.as_fd())?;
        let (programs, next_dir) = adopt::pinned(&root.join("programs"))?;
        let exceptions = Exceptions::attach()
            .inspect_err(
                |error| tracing::warn!(%error, "XDP exceptions and failed transmits are not counted"),
            )
            .ok();
        let mut tap = Tap::open(&root)?;
        tap.set_slots(&state.slots);
        Ok(Datapath {
            excluded: ExcludedFilters::open(root.join("excluded")),
            recorders: FlowRecorders::open(&root)?,
            defences: DefenceHandle::new(tap),
            clamp: MssClamp::open(&root)?,
            root,
            inherited: state.clone(),
            state,
            node_maps: NodeMaps::default(),
            pinned,
            filled_regions,
            filled_places,
            links,
            rejected_modes: BTreeMap::new(),
            resets: link_resets::LinkResets::default(),
            marks,
            mark_headroom,
            sets: KernelSets::new(),
            offered: KernelSets::new(),
            current: None,
            inherited_peers: found_peers.iter().map(control_endpoint).collect(),
            programs,
            interfaces: Vec::new(),
            egress: BTreeSet::new(),
            router_links: Vec::new(),
            audit: AuditCursor::default(),
            altered: BTreeSet::new(),
            exceptions,
            next_dir,
            program_bounds: ProgramLimits::default(),
            possible_cpus: counters::cpus()?,
            capture: None,
            pin_times: pin::DirectoryTimes::default(),
            is_traffic_watched: false,
            is_paused: false,
            defence_warnings: Vec::new(),
        })
    }

    /// Overrides the default limits on program size.
    #[must_use]
    pub fn with_program_bounds(self, program_bounds: ProgramLimits) -> Datapath {
        Datapath { program_bounds, ..self }
    }

    /// Chooses the counter arrays as a node with this many possible CPUs would.
    #[must_use]
    pub fn with_possible_cpus(self, possible_cpus: usize) -> Datapath {
        Datapath { possible_cpus, ..self }
    }

    /// Provides address sets for the next plan, in addition to the active ones. An offered set replaces an
    /// active set of the same name. The offer is discarded if the plan is rejected.
    pub fn offer_sets(&mut self, sets: KernelSets) {
        self.offered = sets;
    }

    /// Returns the address sets of the active plan.
    pub fn sets(&self) -> &KernelSets {
        &self.sets
    }

    /// Activates a plan by calling [`Datapath::stage`] and [`Datapath::commit`].
    pub fn apply(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Applied> {
        let staged = self.stage(plan, interfaces)?;
        self.commit(staged)
    }

    /// Reapplies the active plan after interfaces were added, removed or renamed, or lost their program.
    /// Returns `None` before the first plan.
    pub fn interfaces_changed(&mut self, interfaces: &[LocalInterface]) -> Result<Option<Applied>> {
        let Some(plan) = self.current.as_ref().map(|current| current.plan.clone()) else { return Ok(None) };
        self.apply(&plan, interfaces).map(Some)
    }

    /// Sets the node's own addresses, excluding VIPs. Reapplies the plan, because the node may now be a
    /// backend of different VIPs.
    pub fn set_node_addresses(&mut self, addresses: BTreeSet<IpAddr>) -> Result<Option<Applied>> {
        self.node_maps.site.addresses = addresses;
        self.node_maps.write_addresses(self.pinned.node_addresses.as_fd())?;
        let interfaces = self.interfaces.clone();
        self.interfaces_changed(&interfaces)
    }

    /// Sets the remote ends of this node's control connections (operator, API server). The plan's endpoints
    /// are added to them. Before the first plan, the earlier process's peers are added instead.
    pub fn set_control_peers(&mut self, peers: BTreeSet<ControlEndpoint>) -> Result<()> {
        self.node_maps.peers = peers;
        self.narrow_peers()
    }

    /// Returns the hash of the active plan.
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
        self.mark_headroom.poll(self.pinned.stats.as_fd(), attached, running_xdp(&self.links))
    }

    /// Samples dropped packets for `duration` from now. Zero stops it.
    pub fn sample_drops(&mut self, duration: Duration) -> Result<()> {
        self.defences.tap().stream_drops(duration)
    }

    /// Returns the samples of dropped packets since the previous call.
    pub fn dropped(&mut self) -> Result<Dropped> {
        self.defences.tap().take_drops()
    }

    /// Returns the indexes of the interfaces that an XdpProtection selects.
    pub fn sampled_interfaces(&self) -> BTreeSet<u32> {
        let parts = || self.current.iter().flat_map(|current| &current.plan.filters.parts);
        let is_sampled = |interface: &&LocalInterface| {
            parts().any(|part| part.is_sampled() && selects(&part.interfaces, interface))
        };
        self.interfaces.iter().filter(is_sampled).map(|interface| interface.ifindex).collect()
    }

    /// Prepares for process exit. The active plan stays attached. If no plan was ever applied, removes the
    /// pins that [`Datapath::open`] created.
    pub fn leave(mut self) {
        if let Err(error) = self.set_capture(None) {
            tracing::warn!(%error, "the capture continues until its lease ends");
        }
        if let Err(error) = self.defences.set_sampling_rate(SamplingRate::default()) {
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

    /// See [`is_verified_plan`](crate::is_verified_plan). A failure matters only if the CA changes, so it is only logged.
    pub fn note_verified_plan(&self, digest: sluice_plan::Hash) {
        if let Err(error) = crate::verified_plan::note(&self.root, digest) {
            tracing::warn!(%error, "cannot note the verified plan beside the pins");
        }
    }

    /// Uninstalls the data plane by detaching all programs and removing all pins. Returns the indexes of the
    /// affected interfaces.
    pub fn detach_all(mut self) -> Result<Vec<u32>> {
        let interfaces: BTreeSet<u32> = self.links.keys().map(|(ifindex, _)| *ifindex).collect();
        for link in self.links.into_values() {
            link.detach()?;
        }
        self.marks.retain(&BTreeSet::new())?;
        self.recorders.attach_to(&[], &[], 0, |_| None)?;
        self.clamp.follow(&mss_clamp::Needs::default(), |_| None)?;
        for dir in [
            "links",
            "programs",
            "marks",
            "excluded",
            crate::verified_plan::DIRECTORY,
            flow_recorders::ROLE.directory,
            mss_clamp::ROLE.directory,
        ] {
            program::remove_dir(&self.root.join(dir))?;
        }
        for (path, _) in self.pinned.pins() {
            pin::remove(&path)?;
        }
        match fs::remove_dir(&self.root) {
            // Keep the directory if it is a mount point or contains another tool's files.
            Err(error)
                if !matches!(error.raw_os_error(), Some(libc::EBUSY | libc::ENOTEMPTY | libc::EPERM)) =>
            {
                Err(error).context(|| format!("removing {}", self.root.display()))
            }
            _ => Ok(interfaces.into_iter().collect()),
        }
    }

    /// Returns the node's XDP failures since [`Datapath::open`] by reason, or `None` if the tracepoints are
    /// unavailable.
    pub fn exceptions(&self) -> Result<Option<BTreeMap<String, u64>>> {
        self.exceptions.as_ref().map(Exceptions::read).transpose()
    }

    /// Restores the pin directories and the pins of shared maps, if another process has removed them.
    fn keep_shared(&self) -> Result<()> {
        // bpffs may have been unmounted since startup.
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

/// Returns a function from a packet's interface to the interface whose XDP program saw it. See [`LocalInterface::members`].
fn attached_interface(
    links: &BTreeMap<AttachPoint, Link>,
    interfaces: &[LocalInterface],
) -> impl Fn(u32) -> u32 {
    move |ingress| {
        if links.contains_key(&(ingress, Hook::Xdp)) {
            return ingress;
        }
        interfaces
            .iter()
            .find(|upper| upper.members.contains(&ingress) && links.contains_key(&(upper.ifindex, Hook::Xdp)))
            .map_or(ingress, |upper| upper.ifindex)
    }
}

/// Returns a function from an interface index to the XDP program that runs there.
fn running_xdp(links: &BTreeMap<AttachPoint, Link>) -> impl Fn(u32) -> Option<Running> + '_ {
    |ifindex| {
        let link = links.get(&(ifindex, Hook::Xdp))?;
        Some(Running { program_id: link.program_id().ok()?, mode: link.mode() })
    }
}
