//! The simulation state that survives process crashes: disks, the source and the observations for the invariant checks.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use serde_json::json;
use sluice_client::fake::FakeNode;
use sluice_crds::Kind;
use sluice_index::rollout::Phase;
use sluice_index::{Desired, Object, ObjectKey};
use sluice_pki::CertificateAuthority;
use sluice_raft::Raft;
use sluice_raft::simulated::Disk;
use sluice_status::NodeCounts;
use tokio::sync::watch;

use super::invariants::{Invariants, desired_fleet_hash};
use super::names::agent;
use super::{AGENTS, REPLICAS};
use crate::fleet_status::FleetStatus;

#[derive(Clone)]
pub struct World {
    pub seed: u64,
    pub disks: Vec<Disk>,
    /// Each replica's view of the source.
    pub desired: Vec<watch::Sender<Arc<Desired>>>,
    pub agent_disks: Vec<Arc<Mutex<OnDisk>>>,
    pub authority: Arc<CertificateAuthority>,
    pub invariants: Arc<Invariants>,
    running: Arc<Mutex<Vec<Option<Running>>>>,
    /// The last generation of each policy, by name.
    generations: Arc<Mutex<BTreeMap<String, i64>>>,
    source: Arc<Mutex<Source>>,
}

/// The current policies, and the state of each replica's watch.
#[derive(Default)]
struct Source {
    newest: Edited,
    /// How many edits each replica has seen.
    seen: [u64; REPLICAS],
    /// The replicas whose watch has stalled without an error.
    stalled: BTreeSet<usize>,
}

/// The source after a number of edits.
#[derive(Clone, Default)]
pub struct Edited {
    edit_count: u64,
    desired: Arc<Desired>,
}

/// An agent's persistent state.
#[derive(Clone, Default)]
pub struct OnDisk {
    pub node: FakeNode,
    pub starts: u64,
}

/// A replica whose store is open.
#[derive(Clone)]
pub struct Running {
    pub raft: Raft,
    pub fleet_status: watch::Receiver<Arc<FleetStatus>>,
    /// The store has failed, so the replica must be restarted.
    pub failed: bool,
}

thread_local! {
    static CLOCK_OFFSET_MS: Cell<i64> = const { Cell::new(0) };
}

/// The initial time of all clocks, in Unix milliseconds.
pub const BEGINNING: i64 = 1_900_000_000_000;

/// Returns the sum of all clock jumps, in milliseconds.
pub fn clock_offset_ms() -> i64 {
    CLOCK_OFFSET_MS.get()
}

/// Shifts the wall clock of all hosts.
pub fn jump(milliseconds: i64) {
    CLOCK_OFFSET_MS.set(CLOCK_OFFSET_MS.get() + milliseconds);
}

impl World {
    pub fn new(seed: u64) -> World {
        CLOCK_OFFSET_MS.set(0);
        World {
            seed,
            disks: (0..REPLICAS).map(|_| Disk::default()).collect(),
            desired: (0..REPLICAS).map(|_| watch::channel(Arc::default()).0).collect(),
            agent_disks: (0..AGENTS).map(|_| Arc::default()).collect(),
            authority: Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0),
            invariants: Arc::default(),
            running: Arc::new(Mutex::new(vec![None; REPLICAS])),
            generations: Arc::default(),
            source: Arc::default(),
        }
    }

    pub fn running(&self) -> MutexGuard<'_, Vec<Option<Running>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the indices of the replicas that act as leader.
    pub fn leaders(&self) -> Vec<usize> {
        let running = self.running();
        let leaders = running.iter().enumerate().filter(|(_, replica)| {
            replica.as_ref().is_some_and(|replica| {
                !replica.failed
                    && replica.fleet_status.has_changed().is_ok()
                    && replica.fleet_status.borrow().is_leader
            })
        });
        leaders.map(|(index, _)| index).collect()
    }

    /// Writes a policy's next version to the source. A `port` of `None` deletes the policy.
    pub fn edit(&self, name: &str, port: Option<u16>, in_waves: bool) -> Edited {
        let mut generations = self.generations.lock().unwrap();
        let mut source = self.source.lock().unwrap();
        let mut next = Desired::clone(&source.newest.desired);
        next.synced = true;
        let key = ObjectKey::new(Kind::XdpFilter, "", name);
        match port {
            Some(port) => {
                let generation = generations.entry(name.to_owned()).or_default();
                *generation += 1;
                next.objects.insert(key, Arc::new(filter(name, *generation, port, in_waves)));
            }
            None => {
                next.objects.remove(&key);
            }
        }
        source.newest = Edited { edit_count: source.newest.edit_count + 1, desired: Arc::new(next) };
        source.newest.clone()
    }

    /// Delivers an edit to a replica, unless its watch has stalled or it has a later edit.
    pub fn deliver(&self, index: usize, Edited { edit_count, desired }: &Edited) {
        let mut source = self.source.lock().unwrap();
        if source.stalled.contains(&index) || *edit_count < source.seen[index] {
            return;
        }
        source.seen[index] = *edit_count;
        let listed = self.desired[index].borrow().listed;
        self.desired[index].send_replace(Arc::new(Desired { listed, ..Desired::clone(desired) }));
    }

    /// Relists the source for a replica. Returns false if the source does not answer.
    pub fn list(&self, index: usize, request: u64) -> bool {
        let newest = self.source.lock().unwrap().newest.clone();
        self.deliver(index, &newest);
        let answers = !self.source.lock().unwrap().stalled.contains(&index);
        if answers {
            self.desired[index].send_modify(|known| Arc::make_mut(known).listed = request);
        }
        answers
    }

    /// Stalls or resumes a replica's watch of the source.
    pub fn set_watch_stalled(&self, index: usize, is_stalled: bool) {
        let newest = {
            let mut source = self.source.lock().unwrap();
            if is_stalled {
                source.stalled.insert(index);
            } else {
                source.stalled.remove(&index);
            }
            source.newest.clone()
        };
        self.deliver(index, &newest);
    }

    /// Describes why the system has not converged, or returns `None` if it has.
    pub fn divergence(&self) -> Option<String> {
        let running = self.running();
        let open: Vec<&Running> = running.iter().flatten().filter(|replica| !replica.failed).collect();
        if open.len() < REPLICAS {
            return Some(format!("{} of {REPLICAS} replicas run", open.len()));
        }
        let leaders =
            open.iter().filter(|replica| replica.fleet_status.borrow().is_leader).collect::<Vec<_>>();
        let [leader] = leaders[..] else { return Some(format!("{} replicas lead", leaders.len())) };
        let states: Vec<_> = open.iter().map(|replica| replica.raft.state().borrow().clone()).collect();
        if states.iter().any(|state| state != &states[0]) {
            let epochs = states.iter().map(|state| state.epoch.to_string()).collect::<Vec<_>>();
            return Some(format!("the replicas are at epochs {}", epochs.join(", ")));
        }
        let wanted = self.desired[0].borrow().clone();
        let fleet_status = leader.fleet_status.borrow().clone();
        for (key, object) in &wanted.objects {
            let Object::Filter(filter) = &**object else { continue };
            let Some((input, state)) = fleet_status.objects.get(key) else {
                return Some(format!("{key} is not known"));
            };
            let rolling = input.rollout().map(|rolling| &rolling.summary);
            let wanted_generation = filter.metadata.generation.unwrap_or_default();
            // Crashed agents are unreachable, so a gate may roll their version back. That is also a valid final state.
            let is_rolled_back =
                rolling.is_some_and(|rolling| matches!(rolling.phase, Phase::RolledBack(Some(_))));
            if input.generation == wanted_generation && is_rolled_back {
                continue;
            }
            if input.generation != wanted_generation || input.active_generation.is_some() {
                let why = rolling.map_or("", |rolling| &rolling.message);
                return Some(format!(
                    "{key} is at {} instead of {wanted_generation}: {why}",
                    input.generation
                ));
            }
            let NodeCounts { programmed, desired, failing, .. } = state;
            if *desired != AGENTS as u32 || *programmed != AGENTS as u32 {
                return Some(format!("{key} is on {programmed} of {desired} nodes: {failing:?}"));
            }
        }
        self.agent_disks.iter().enumerate().find_map(|(index, disk)| {
            let applied = disk.lock().unwrap().node.applied.fleet_hash();
            (desired_fleet_hash(&states[0], &agent(index)) != Some(applied))
                .then(|| format!("{} does not enforce the last committed plan", agent(index)))
        })
    }
}

fn filter(name: &str, generation: i64, port: u16, in_waves: bool) -> Object {
    let steps = json!({"steps": [{"nodes": "50%", "hold": "1s"}, {"nodes": "100%", "hold": "1s"}]});
    let mut spec = json!({
        "interfaces": {"names": ["eth0"]},
        "rules": [{"name": "bad", "action": "Drop", "match": {"protocols": ["UDP"], "destinationPorts": [port.to_string()]}}],
    });
    if in_waves {
        spec["rollout"] = steps;
    }
    let value = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter",
        "metadata": {"name": name, "uid": format!("uid-of-{name}"), "generation": generation},
        "spec": spec,
    });
    Object::Filter(serde_json::from_value(value).expect("a filter"))
}
