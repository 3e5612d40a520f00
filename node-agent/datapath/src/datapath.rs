//! Manages the data plane of one node: its programs, links, maps and address sets.
//!
//! Each field of [`Datapath`] is a part that owns its state. `stage`, `commit` and `adopt` lead a plan through these parts.

mod active_plan;
mod address_sets;
mod admission;
mod adopt;
mod allocator;
mod attachments;
mod balancing;
mod commit;
mod defence_control;
mod drift;
mod egress_programs;
mod exclusion;
mod flow_evidence;
mod flow_recording;
mod images;
mod interfaces;
mod loaded_program;
mod local_node;
mod observers;
mod policy_outcomes;
mod programs;
mod set_audit;
mod stage;
mod staged;
mod standby;
mod traffic_check;

pub use attachments::TakeTurns;
pub use drift::Drift;
pub use staged::Staged;
pub use traffic_check::CheckRules;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sluice_abi::SamplingRate;
use sluice_plan::{ControlEndpoint, Hash, NodePlan};

use crate::capture::Capture;
use crate::counters::{self, Counts, Stats};
use crate::error::{Context, Result};
use crate::exceptions::Exceptions;
use crate::link::Link;
use crate::load::ProgramLimits;
use crate::outcome::Applied;
use crate::pinned_maps::PinnedMaps;
use crate::redirect_maps::RedirectMaps;
use crate::select::LocalInterface;
use crate::sets::KernelSets;
use crate::slots::SlotKey;
use crate::state::State;
use crate::tap::Tap;
use crate::{flow_recorders, mss_clamp, pin, preflight, program};
use active_plan::ActivePlan;
use address_sets::AddressSets;
use allocator::{Allocator, InheritedMaps};
use attachments::Attachments;
use defence_control::DefenceControl;
use egress_programs::EgressPrograms;
use local_node::LocalNode;
use observers::Observers;
use programs::Programs;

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
    allocator: Allocator,
    node: LocalNode,
    pinned: PinnedMaps,
    attachments: Attachments,
    egress: EgressPrograms,
    sets: AddressSets,
    /// `None` before the first plan.
    active: Option<ActivePlan>,
    programs: Programs,
    /// `None` if the kernel rejects the tracepoint programs.
    exceptions: Option<Exceptions>,
    observers: Observers,
    defences: DefenceControl,
}

impl Datapath {
    /// Checks the kernel, privileges and bpffs, opens the pins below `root` (`/sys/fs/bpf/sluice`), and
    /// creates the shared maps. Does not change any interface.
    pub fn open(root: PathBuf, state: State) -> Result<Datapath> {
        preflight::check(&root)?;
        make_dirs(&root)?;
        let inherited_maps = InheritedMaps::find(&root);
        let pinned = PinnedMaps::open(&root).map_err(preflight::explain_first_load)?;

        let links = Link::adopt_all(&root.join("links"))?;
        let allocator = Allocator::open(state, inherited_maps, &pinned)?;
        let node = LocalNode::open(&pinned)?;
        let attachments = Attachments::open(&root, links, pinned.stats.as_fd())?;
        let programs = Programs::open(root.join("programs"))?;
        let exceptions = Exceptions::attach()
            .inspect_err(
                |error| tracing::warn!(%error, "XDP exceptions and failed transmits are not counted"),
            )
            .ok();
        let mut tap = Tap::open(&root)?;
        tap.set_slots(&allocator.state().slots);
        let egress = EgressPrograms::open(&root)?;

        Ok(Datapath {
            root,
            allocator,
            node,
            pinned,
            attachments,
            egress,
            sets: AddressSets::default(),
            active: None,
            programs,
            exceptions,
            observers: Observers::default(),
            defences: DefenceControl::new(tap),
        })
    }

    /// Overrides the default limits on program size.
    #[must_use]
    pub fn with_program_bounds(mut self, program_bounds: ProgramLimits) -> Datapath {
        self.programs.set_limits(program_bounds);
        self
    }

    /// Chooses the counter arrays as a node with this many possible CPUs would.
    #[must_use]
    pub fn with_possible_cpus(mut self, possible_cpus: usize) -> Datapath {
        self.programs.set_possible_cpus(possible_cpus);
        self
    }

    /// Attaches the flow recorder and the MSS clamp as on a kernel without tcx.
    #[must_use]
    pub fn recording_without_tcx(mut self) -> Datapath {
        self.egress.avoid_tcx();
        self
    }

    /// Provides address sets for the next plan, in addition to the active ones. An offered set replaces an
    /// active set of the same name. The offer is discarded if the plan is rejected.
    pub fn offer_sets(&mut self, sets: KernelSets) {
        self.sets.offer(sets);
    }

    /// Returns the address sets of the active plan.
    pub fn sets(&self) -> &KernelSets {
        self.sets.active()
    }

    /// Verifies every byte of the next set that is due. Frequent calls cover all sets within `period`.
    ///
    /// An altered set is rebuilt from its contents. [`Datapath::drift`] reports it until
    /// [`Datapath::interfaces_changed`] installs the new maps.
    pub fn recheck_sets(&mut self, period: Duration, now: Instant) -> Result<()> {
        self.sets.audit_next(period, now)
    }

    /// Activates a plan by calling [`Datapath::stage`] and [`Datapath::commit`].
    pub fn apply(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Applied> {
        let staged = self.stage(plan, interfaces)?;
        self.commit(staged)
    }

    /// Reapplies the active plan after interfaces were added, removed or renamed, or lost their program.
    /// Returns `None` before the first plan.
    pub fn interfaces_changed(&mut self, interfaces: &[LocalInterface]) -> Result<Option<Applied>> {
        let Some(plan) = self.plan().cloned() else { return Ok(None) };
        self.apply(&plan, interfaces).map(Some)
    }

    /// Sets the node's own addresses, excluding VIPs. Reapplies the plan, because the node may now be a
    /// backend of different VIPs.
    pub fn set_node_addresses(&mut self, addresses: BTreeSet<IpAddr>) -> Result<Option<Applied>> {
        self.node.set_addresses(addresses, &self.pinned)?;
        let interfaces = self.applied_interfaces().to_vec();
        self.interfaces_changed(&interfaces)
    }

    /// Sets the remote ends of this node's control connections (operator, API server). The plan's endpoints
    /// are added to them. Before the first plan, the earlier process's peers are added instead.
    pub fn set_control_peers(&mut self, peers: BTreeSet<ControlEndpoint>) -> Result<()> {
        self.node.set_peers(peers, self.active.as_ref().map(ActivePlan::plan), &self.pinned)
    }

    pub fn set_take_turns(&mut self, setting: TakeTurns) {
        self.attachments.set_take_turns(setting);
    }

    /// While the node has its turn, applying a plan also makes the postponed changes.
    pub fn set_has_turn(&mut self, has_turn: bool) {
        self.attachments.set_has_turn(has_turn);
    }

    /// Returns the indexes of the interfaces that wait for the node's turn.
    pub fn waiting_interfaces(&self) -> &BTreeSet<u32> {
        self.attachments.waiting_interfaces()
    }

    /// Whether a program is attached. Before the first plan, true means that only the agent has restarted, and not the node.
    pub fn has_links(&self) -> bool {
        self.attachments.has_links()
    }

    /// Stops the previous capture. The programs change when the plan is next applied.
    pub fn set_capture(&mut self, capture: Option<Arc<Capture>>) -> Result<()> {
        let previous = self.observers.replace_capture(capture);
        self.update_capture_coverage();
        match previous {
            Some(previous) => previous.run_for(Duration::ZERO),
            None => Ok(()),
        }
    }

    /// Adds the flow sampler to the XDP programs when the plan is next applied. A plan with an XdpProtection keeps its programs,
    /// because the packets of other interfaces would use up the protection's samples.
    pub fn set_traffic_watched(&mut self, is_watched: bool) {
        self.observers.set_traffic_watched(is_watched);
    }

    /// Starts to add the node's idle connections to the flow table, if that is due. Call it after each change of the plan, and regularly.
    pub fn seed_flow_table(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        self.egress.seed_flow_table(now)
    }

    /// Fails on a kernel without AF_XDP.
    pub fn redirect_maps(&mut self) -> Result<RedirectMaps> {
        self.pinned.redirect_maps()
    }

    /// Returns the hash of the active plan.
    pub fn plan_hash(&self) -> Option<Hash> {
        self.active.as_ref().map(ActivePlan::hash)
    }

    pub fn state(&self) -> &State {
        self.allocator.state()
    }

    pub fn counters(&self) -> Result<BTreeMap<SlotKey, Counts>> {
        self.pinned.counters.read(&self.state().slots)
    }

    pub fn stats(&self) -> Result<Stats> {
        counters::read_stats(self.pinned.stats.as_fd())
    }

    /// Returns whether another interface has begun to leave packets unmarked. The next apply adds a warning to the policies that
    /// mark there.
    pub fn detect_unmarked(&mut self) -> Result<bool> {
        let interfaces = self.active.as_ref().map_or(&[][..], ActivePlan::interfaces);
        self.attachments.poll_mark_headroom(self.pinned.stats.as_fd(), interfaces)
    }

    /// Checks every link and pin.
    pub fn drift(&self, interfaces: &[LocalInterface]) -> Vec<Drift> {
        let mut drift = self.drift_except_pins(interfaces);
        drift.extend(self.programs.lost_pins(&self.pinned));
        drift
    }

    /// Whether [`Datapath::drift`] would find anything for unchanged interfaces. It takes only a few system calls for each link.
    pub fn has_drift(&mut self) -> bool {
        !self.programs.are_pins_intact(&self.root, &self.pinned)
            || !self.drift_except_pins(self.applied_interfaces()).is_empty()
    }

    /// Prepares for process exit. The active plan stays attached. If no plan was ever applied, removes the
    /// pins that [`Datapath::open`] created.
    pub fn leave(mut self) {
        if let Err(error) = self.set_capture(None) {
            tracing::warn!(%error, "the capture continues until its lease ends");
        }
        if let Err(error) = self.defences().set_sampling_rate(SamplingRate::default()) {
            tracing::warn!(%error, "sampling continues until the kernel's ring is full");
        }
        let is_used = self.has_links()
            || !self.programs.all().is_empty()
            || !self.state().is_unused()
            || self.active.is_some();
        if !is_used && let Err(error) = self.detach_all() {
            tracing::warn!(%error, "cannot remove empty pin directories");
        }
    }

    /// See [`is_verified_plan`](crate::is_verified_plan). A failure matters only if the CA changes, so it is only logged.
    pub fn note_verified_plan(&self, digest: sluice_plan::Hash) {
        if let Err(error) = crate::verified_plan::note(&self.root, digest) {
            tracing::warn!(%error, "cannot note the verified plan beside the pins");
        }
    }

    /// See [`runs_unsaved_plan`](crate::runs_unsaved_plan). A failure matters only if the agent restarts, so it is only logged.
    pub fn note_unsaved_plan(&self, is_unsaved: bool) {
        if let Err(error) = crate::unsaved_plan::note(&self.root, is_unsaved) {
            tracing::warn!(%error, "cannot note beside the pins whether the plan is on disk");
        }
    }

    /// Uninstalls the data plane by detaching all programs and removing all pins. Returns the indexes of the
    /// affected interfaces.
    pub fn detach_all(mut self) -> Result<Vec<u32>> {
        let interfaces = self.attachments.detach_all()?;
        self.egress.detach_all()?;
        for dir in [
            "links",
            "programs",
            "marks",
            "excluded",
            crate::unsaved_plan::DIRECTORY,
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
            _ => Ok(interfaces),
        }
    }

    /// Returns the node's XDP failures since [`Datapath::open`] by reason, or `None` if the tracepoints are
    /// unavailable.
    pub fn exceptions(&self) -> Result<Option<BTreeMap<String, u64>>> {
        self.exceptions.as_ref().map(Exceptions::read).transpose()
    }

    /// Returns the active plan.
    fn plan(&self) -> Option<&NodePlan> {
        self.active.as_ref().map(ActivePlan::plan)
    }

    /// Returns the node's interfaces at the last apply.
    fn applied_interfaces(&self) -> &[LocalInterface] {
        self.active.as_ref().map_or(&[], ActivePlan::interfaces)
    }

    fn update_capture_coverage(&self) {
        self.observers.update_coverage(&self.programs, &self.attachments, self.applied_interfaces());
    }

    fn drift_except_pins(&self, interfaces: &[LocalInterface]) -> Vec<Drift> {
        let applied = self.applied_interfaces();
        let mut drift = self.attachments.drift(&self.programs, applied, interfaces);
        drift.extend(self.egress.drift(&self.attachments, applied));
        drift.extend(self.sets.drift(&self.pinned.set_places(), &self.state().set_places));
        if self.programs.has_lost_image(self.plan_hash()) {
            drift.push(Drift::OtherBalancerImage);
        }

        let Some(active) = &self.active else { return drift };
        if *active.evidence() != self.egress.evidence(active.plan(), applied, &self.attachments) {
            drift.push(Drift::FlowEvidenceChanged);
        }
        if active.has_outdated_interfaces(interfaces, self.node.site()) {
            drift.push(Drift::OtherInterfaces);
        }
        drift
    }

    /// Restores the pin directories and the pins of shared maps, if another process has removed them.
    fn restore_shared_pins(&self) -> Result<()> {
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
