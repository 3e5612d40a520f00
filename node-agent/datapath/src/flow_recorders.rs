//! Attaches the flow recorder to the egress of interfaces, and reads the flow table that it fills.
//!
//! The recorder outlives the agent, because running mitigations need the table. It runs before every program except Sluice's own
//! egress filter, since a CNI's program can end the chain.

mod clsact;
mod completeness;
mod open_connections;
mod seed;

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sluice_abi::{FLOW_WAYS, FlowBucket, Reaction, SampledFlow, SharedMap};

use self::completeness::Completeness;
use crate::bpf::{self, Kind};
use crate::error::{Context, Problem, Result, reason};
use crate::load::{load_flow_recorder, open_shared};
use crate::select::LocalInterface;
use crate::{link, pin, preflight, tcx_order};

/// The directory of the pins, below the root.
pub const DIRECTORY: &str = "recorders";
/// Ends the name of a pin that stands for a clsact filter.
const CLSACT: &str = "-clsact";

pub struct FlowRecorders {
    root: PathBuf,
    has_tcx: bool,
    recorder: Option<Recorder>,
    /// By interface index.
    attached: BTreeMap<u32, Attachment>,
    /// Whether every interface that needs the recorder has it.
    is_complete: bool,
    /// `None` if an interface has got the recorder since then.
    seeded_at: Option<Instant>,
}

struct Recorder {
    program: OwnedFd,
    id: u32,
    table: OwnedFd,
    completeness: Arc<Completeness>,
}

struct Attachment {
    /// `None` for a clsact filter, which has no link. Its pin holds the program, so that the next process finds the filter.
    link: Option<OwnedFd>,
    pin: PathBuf,
}

/// An external change to a recorder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Detached,
    Displaced,
    Unpinned,
}

impl FlowRecorders {
    /// Finds the recorders that an earlier process has attached.
    pub fn open(root: &Path) -> Result<FlowRecorders> {
        let mut attached = BTreeMap::new();
        for pin in
            fs::read_dir(root.join(DIRECTORY)).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            let name = pin.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let Ok(ifindex) = name.trim_end_matches(CLSACT).parse() else { continue };
            let link = (!name.ends_with(CLSACT)).then(|| bpf::get(&pin, Kind::Link)).transpose();
            let link = link.context(|| format!("opening the link {}", pin.display()))?;
            attached.insert(ifindex, Attachment { link, pin });
        }
        Ok(FlowRecorders {
            root: root.to_owned(),
            has_tcx: preflight::tcx(),
            recorder: None,
            attached,
            is_complete: false,
            seeded_at: None,
        })
    }

    pub fn avoid_tcx(&mut self) {
        self.has_tcx = false;
    }

    /// Attaches the recorder to exactly these interfaces. Returns a warning for each one that rejects it.
    ///
    /// `filter_of` returns the link of an interface's egress filter.
    pub fn attach_to<'a>(
        &mut self,
        interfaces: &[&LocalInterface],
        seed: u64,
        filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>,
    ) -> Result<Vec<Problem>> {
        let is_unwanted =
            |ifindex: &u32, _: &mut _| interfaces.iter().all(|wanted| wanted.ifindex != *ifindex);
        let unwanted: Vec<_> = self.attached.extract_if(.., is_unwanted).collect();
        unwanted.into_iter().try_for_each(|(ifindex, attachment)| attachment.detach(ifindex))?;
        let mut problems = Vec::new();
        for LocalInterface { name, ifindex, .. } in interfaces {
            if let Err(error) = self.attach(*ifindex, seed, filter_of(*ifindex)) {
                let detail = format!(
                    "interface {name}: cannot record outgoing flows ({error}), so this node's samples can only cause rules for \
                     reflection vectors and abnormal packets, rules do not spare its own flows, and `connection` matches nothing"
                );
                problems.push(Problem { reason: reason::NO_FLOW_EVIDENCE.into(), detail });
            }
        }
        self.is_complete = !interfaces.is_empty() && problems.is_empty();
        if let Some(recorder) = &self.recorder {
            recorder.completeness.set_interfaces(self.attached.keys().copied());
            recorder.completeness.set_recording(self.is_complete);
        }
        self.seeded_at = self.seeded_at.filter(|_| self.is_complete);
        Ok(problems)
    }

    /// Whether the table has every flow that the node sends on.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn damage<'a>(&self, filter_of: impl Fn(u32) -> Option<BorrowedFd<'a>>) -> Vec<(u32, Damage)> {
        let Some(recorder) = &self.recorder else { return Vec::new() };
        let damage = |(ifindex, attachment): (&u32, &Attachment)| {
            Some((*ifindex, attachment.damage(*ifindex, recorder, filter_of(*ifindex))?))
        };
        self.attached.iter().filter_map(damage).collect()
    }

    /// Returns what the node has done about a packet that arrived `waited` ago. Returns `None` if it cannot tell.
    pub fn reaction(&self, flow: SampledFlow, waited: Duration) -> Option<Reaction> {
        let (recorder, mut bucket): (_, FlowBucket) = (self.recorder.as_ref()?, [0; FLOW_WAYS]);
        let index = flow.key().flow_bucket().to_ne_bytes();
        bpf::lookup(recorder.table.as_fd(), &index, bytemuck::bytes_of_mut(&mut bucket)).ok()?;
        flow.reaction(&bucket, waited.as_secs())
    }

    /// Starts a thread that adds the open connections to the table, if that is due.
    pub fn seed(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        let is_due = self.seeded_at.is_none_or(|at| now - at >= seed::INTERVAL);
        let recorder = self.recorder.as_ref().filter(|_| is_due && !self.attached.is_empty())?;
        let (program, completeness) = (recorder.program.try_clone().ok()?, recorder.completeness.clone());
        let work = move || {
            seed::seed(&program);
            completeness.set_seeded();
        };
        let thread = std::thread::Builder::new().name("seed".into()).spawn(work).ok()?;
        self.seeded_at = Some(now);
        Some(thread)
    }

    fn attach(&mut self, ifindex: u32, seed: u64, filter: Option<BorrowedFd<'_>>) -> Result<()> {
        let recorder = match &mut self.recorder {
            Some(recorder) => recorder,
            missing => missing.insert(Recorder::load(&self.root, seed)?),
        };
        if self.attached.get(&ifindex).is_some_and(|known| known.damage(ifindex, recorder, filter).is_none())
        {
            return Ok(());
        }
        // The gap is harmless, because entries last for many seconds.
        self.attached.remove(&ifindex).map_or(Ok(()), |old| old.detach(ifindex))?;
        let (program, directory) = (recorder.program.as_fd(), self.root.join(DIRECTORY));
        let attachment = if self.has_tcx {
            let link = bpf::tcx_link_create(program, ifindex, bpf::ATTACH_TCX_EGRESS, filter);
            let (link, pin) =
                (link.context(|| "attaching at tcx egress".into())?, directory.join(ifindex.to_string()));
            pin::ensure(&pin, link.as_fd(), Kind::Link)?;
            Attachment { link: Some(link), pin }
        } else {
            let pin = directory.join(format!("{ifindex}{CLSACT}"));
            pin::ensure(&pin, program, Kind::Program)?;
            let added =
                clsact::add(ifindex, program).context(|| "adding a tc filter at egress priority 1".into());
            added.or_else(|error| pin::remove(&pin).and(Err(error)))?;
            Attachment { link: None, pin }
        };
        self.attached.insert(ifindex, attachment);
        self.seeded_at = None;
        Ok(())
    }
}

impl Recorder {
    fn load(root: &Path, seed: u64) -> Result<Recorder> {
        let (table, words) = (open_shared(root, SharedMap::Flows)?, open_shared(root, SharedMap::Defence)?);
        let program = load_flow_recorder(table.as_fd(), words.as_fd(), seed)?;
        let id = bpf::id(program.as_fd(), Kind::Program).context(|| "querying the flow recorder".into())?;
        let completeness = Arc::new(Completeness::new(words));
        Ok(Recorder { program, id, table, completeness })
    }
}

impl Attachment {
    /// The program of an earlier process counts as detached.
    fn damage(&self, ifindex: u32, recorder: &Recorder, filter: Option<BorrowedFd<'_>>) -> Option<Damage> {
        let Some(link) = self.link.as_ref().map(AsFd::as_fd) else {
            return match clsact::position(ifindex, recorder.id).unwrap_or_default() {
                None => Some(Damage::Detached),
                Some(0) => (!self.pin.exists()).then_some(Damage::Unpinned),
                Some(_) => Some(Damage::Displaced),
            };
        };
        if !bpf::link_info(link).is_ok_and(|info| info.ifindex == ifindex && info.program_id == recorder.id) {
            Some(Damage::Detached)
        } else if tcx_order::is_displaced(link, filter) {
            Some(Damage::Displaced)
        } else {
            (!pin::is_of(&self.pin, link, Kind::Link)).then_some(Damage::Unpinned)
        }
    }

    fn detach(self, ifindex: u32) -> Result<()> {
        match &self.link {
            Some(fd) => link::detach(fd.as_fd(), &self.pin)?,
            None => clsact::remove(ifindex).context(|| "removing the flow recorder's tc filter".into())?,
        }
        pin::remove(&self.pin)
    }
}
