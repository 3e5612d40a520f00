//! Attaches the flow recorder to the egress of interfaces.
//!
//! The recorder outlives the agent, because running mitigations need the table.

mod audit;
mod completeness;
pub mod open_connections;
mod seed;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use sluice_abi::{Config, Feature, SharedMap};
use sluice_problem::{Problem, Reason};

use self::audit::Audit;
use self::completeness::Completeness;
use self::open_connections::Connection;
use self::table::FlowTable;
use crate::bpf::{self, Kind};
use crate::egress_hook::{Damage, EgressHook, Role};
use crate::error::{Context, Result};
use crate::load::{flow_summary, load_flow_program, node_config, open_shared};
use crate::object::{FLOW_RECORDER, FLOW_SUMMARISER};
use crate::select::LocalInterface;

pub const ROLE: Role = Role { program: FLOW_RECORDER, directory: "recorders", handle: 0x51ce };

pub struct FlowRecorders {
    root: PathBuf,
    recorder: Option<Recorder>,
    hook: EgressHook,
    /// The indexes of the wanted interfaces that have no Ethernet.
    without_ethernet: BTreeSet<u32>,
    /// Whether every interface that needs the recorder has it.
    is_complete: bool,
    failures: Vec<Problem>,
    /// Reset to `None` whenever the recorder is attached to an interface.
    seeded_at: Option<Instant>,
    /// By interface index.
    audits: BTreeMap<u32, Audit>,
}

struct RecorderProgram {
    fd: OwnedFd,
    id: u32,
}

struct Recorder {
    program: RecorderProgram,
    /// The variant for interfaces without Ethernet. It is loaded for the first of them.
    ip_program: Option<RecorderProgram>,
    summariser: OwnedFd,
    table: Arc<FlowTable>,
    completeness: Arc<Completeness>,
    records_remote_ends: bool,
}

impl FlowRecorders {
    /// Finds the recorders that an earlier process has attached.
    pub fn open(root: &Path) -> Result<FlowRecorders> {
        Ok(FlowRecorders {
            root: root.to_owned(),
            recorder: None,
            hook: EgressHook::open(root, ROLE)?,
            without_ethernet: BTreeSet::new(),
            is_complete: false,
            failures: Vec::new(),
            seeded_at: None,
            audits: BTreeMap::new(),
        })
    }

    pub fn hook(&self) -> &EgressHook {
        &self.hook
    }

    pub fn avoid_tcx(&mut self) {
        self.hook.avoid_tcx();
    }

    /// Attaches the recorder to exactly these interfaces. [`Self::failures`] lists those that reject it.
    ///
    /// `audited` are the interfaces at whose egress another program runs. `filter_of` returns the link of an interface's egress filter.
    pub fn attach_to<'a>(
        &mut self,
        interfaces: &[&LocalInterface],
        audited: &[u32],
        seed: u64,
        filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>,
    ) -> Result<()> {
        self.hook.retain(|ifindex| interfaces.iter().any(|wanted| wanted.ifindex == ifindex))?;
        self.failures.clear();
        let without_ethernet = interfaces.iter().filter(|interface| interface.without_ethernet);
        self.without_ethernet = without_ethernet.map(|interface| interface.ifindex).collect();
        let records_remote_ends = !audited.is_empty();
        for LocalInterface { name, ifindex, .. } in interfaces {
            if let Err(error) = self.attach(*ifindex, seed, records_remote_ends, filter_of(*ifindex)) {
                let detail = format!(
                    "interface {name}: cannot record outgoing flows ({error}), so this node's samples can only cause rules for \
                     reflection vectors and abnormal packets, rules do not spare its own flows, `connection` matches nothing, and \
                     allowEstablished passes only the replies to connected sockets of the node"
                );
                self.failures.push(Problem::new(Reason::NoFlowEvidence, detail));
            }
        }

        self.is_complete = !interfaces.is_empty() && self.failures.is_empty();
        self.update_audits(audited);
        if let Some(recorder) = &self.recorder {
            let with_ethernet =
                self.hook.interfaces().filter(|ifindex| !self.without_ethernet.contains(ifindex));
            recorder.completeness.set_interfaces(with_ethernet);
            recorder.completeness.set_recording(self.is_complete);
        }
        if !self.is_complete {
            self.seeded_at = None;
        }
        Ok(())
    }

    /// Runs an audit on each of these interfaces that has the recorder, and ends the other audits.
    fn update_audits(&mut self, audited: &[u32]) {
        let attached: Vec<u32> = self.hook.interfaces().filter(|ifindex| audited.contains(ifindex)).collect();
        self.audits.retain(|ifindex, _| attached.contains(ifindex));
        let Some(recorder) = &self.recorder else { return };
        for ifindex in attached {
            self.audits.entry(ifindex).or_insert_with(|| Audit::start(ifindex, recorder.table.clone()));
        }
    }

    pub fn failures(&self) -> &[Problem] {
        &self.failures
    }

    /// Returns why the table cannot be trusted to show the packets that leave by this interface.
    pub fn audit_failure(&self, ifindex: u32) -> Option<String> {
        self.audits.get(&ifindex)?.failure()
    }

    /// Whether the table has every flow that the node sends on.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn damage<'a>(&self, filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>) -> Vec<(u32, Damage)> {
        let Some(recorder) = &self.recorder else { return Vec::new() };
        let damage = |ifindex: u32| {
            let program = recorder.program_for(self.without_ethernet.contains(&ifindex))?;
            Some((ifindex, self.hook.damage(ifindex, program.id, filter_of(ifindex))?))
        };
        self.hook.interfaces().filter_map(damage).collect()
    }

    pub fn table(&self) -> Option<Arc<OwnedFd>> {
        Some(self.recorder.as_ref()?.table.map())
    }

    /// See [`FlowTable::refuse`]. Without a recorder, the table spares no connection.
    pub fn refuse(&self, connection: &Connection) -> io::Result<()> {
        self.recorder.as_ref().map_or(Ok(()), |recorder| recorder.table.refuse(connection))
    }

    /// Starts a thread that rebuilds the summary and adds the open connections to the table, if that is due.
    pub fn seed(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        let is_due = self.seeded_at.is_none_or(|seeded_at| now - seeded_at >= seed::INTERVAL);
        let is_attached = self.hook.interfaces().next().is_some();
        if !is_due || !is_attached {
            return None;
        }

        let recorder = self.recorder.as_ref()?;
        let program = recorder.program.fd.try_clone().ok()?;
        let completeness = recorder.completeness.clone();
        let table = recorder.table.clone();
        let summariser = recorder.summariser.try_clone().ok()?;
        let work = move || {
            if let Err(error) = flow_summary::rebuild(summariser.as_fd()) {
                tracing::warn!(%error, "cannot summarise the flow table, so lookups of unknown flows are slower");
            }
            seed::seed(&program, &table, &completeness);
            completeness.set_seeded();
        };
        let thread = std::thread::Builder::new().name("seed".into()).spawn(work).ok()?;
        self.seeded_at = Some(now);
        Some(thread)
    }

    fn attach(
        &mut self,
        ifindex: u32,
        seed: u64,
        records_remote_ends: bool,
        filter: Option<BorrowedFd<'_>>,
    ) -> Result<()> {
        let recorder = match &mut self.recorder {
            Some(recorder) if recorder.records_remote_ends == records_remote_ends => recorder,
            other => other.insert(Recorder::load(&self.root, seed, records_remote_ends)?),
        };
        let program = match (self.without_ethernet.contains(&ifindex), &mut recorder.ip_program) {
            (false, _) => &recorder.program,
            (true, Some(loaded)) => loaded,
            (true, missing) => {
                let features = remote_end_features(records_remote_ends) | Feature::WithoutEthernet.bits();
                missing.insert(RecorderProgram::load(&self.root, seed, features)?)
            }
        };
        let is_damaged = |hook: &EgressHook| hook.damage(ifindex, program.id, filter).is_some();
        if is_damaged(&self.hook) {
            self.seeded_at = None;
            // Try an update first, because reattaching leaves a gap. During it, a filter with `allowEstablished` would drop the
            // replies to new flows.
            self.hook.update(ifindex, program.fd.as_fd(), program.id);
            if is_damaged(&self.hook) {
                self.hook.attach(ifindex, program.fd.as_fd(), filter)?;
            }
        }
        Ok(())
    }
}

impl Recorder {
    fn load(root: &Path, seed: u64, records_remote_ends: bool) -> Result<Recorder> {
        let features = remote_end_features(records_remote_ends);
        Ok(Recorder {
            program: RecorderProgram::load(root, seed, features)?,
            ip_program: None,
            summariser: load_program(root, FLOW_SUMMARISER, seed, features)?,
            table: Arc::new(FlowTable::new(open_shared(root, SharedMap::Flows)?, seed)),
            completeness: Arc::new(Completeness::new(open_shared(root, SharedMap::Defence)?)),
            records_remote_ends,
        })
    }

    fn program_for(&self, is_without_ethernet: bool) -> Option<&RecorderProgram> {
        if is_without_ethernet { self.ip_program.as_ref() } else { Some(&self.program) }
    }
}

impl RecorderProgram {
    fn load(root: &Path, seed: u64, node_features: u64) -> Result<RecorderProgram> {
        let fd = load_program(root, FLOW_RECORDER, seed, node_features)?;
        let id = bpf::id(fd.as_fd(), Kind::Program).context(|| "querying the flow recorder".into())?;
        Ok(RecorderProgram { fd, id })
    }
}

fn remote_end_features(records_remote_ends: bool) -> u64 {
    if records_remote_ends { Feature::RemoteEnds.bits() } else { 0 }
}

fn load_program(root: &Path, name: &str, seed: u64, node_features: u64) -> Result<OwnedFd> {
    let mut opened = Vec::new();
    for map in [SharedMap::Flows, SharedMap::FlowSummary, SharedMap::Defence, SharedMap::Proofs] {
        opened.push((map.name(), open_shared(root, map)?));
    }
    let maps: Vec<_> = opened.iter().map(|(name, fd)| (*name, fd.as_fd())).collect();
    Ok(load_flow_program(name, &maps, &Config { node_features, ..node_config(seed) })?)
}
