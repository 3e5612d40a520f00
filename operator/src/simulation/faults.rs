//! Injects and repairs faults in an order drawn from a seed.

use std::collections::VecDeque;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use super::names::{agent, replica};
use super::world::{self, Edited, World};
use super::{AGENTS, REPLICAS};

const HOUR_MS: i64 = 3_600_000;
/// Spreads consecutive seeds over all 64 bits.
const SEED_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

pub struct FaultInjector {
    random: SmallRng,
    world: World,
    next_fault_at: Duration,
    /// The active faults, each with the time of its repair.
    repairs: VecDeque<(Duration, Fault)>,
    /// The pending edits, each with its delivery time and its replica.
    pending_edits: Vec<(Duration, usize, Edited)>,
    history: Vec<String>,
}

#[derive(Clone, Debug)]
enum Fault {
    Crash(usize),
    /// A replica crashes, and its disk is replaced with an empty one.
    DiskLoss(usize),
    CrashAgent(usize),
    /// A network partition between two hosts.
    Cut(String, String),
    /// Messages between two hosts are held, and later delivered all at once.
    Hold(String, String),
    SlowDisk(usize, Duration),
    FullDisk(usize),
    /// A replica's watch of the source stalls without an error.
    StalledWatch(usize),
    /// The wall clock of all hosts jumps by this many milliseconds.
    ClockJump(i64),
    Edit,
}

impl FaultInjector {
    pub fn new(seed: u64, world: World) -> FaultInjector {
        let random = SmallRng::seed_from_u64(seed.wrapping_mul(SEED_MULTIPLIER));
        FaultInjector {
            random,
            world,
            next_fault_at: Duration::from_secs(3),
            repairs: VecDeque::new(),
            pending_edits: Vec::new(),
            history: Vec::new(),
        }
    }

    pub fn history(&self) -> String {
        self.history.join("; ")
    }

    /// Delivers the edits and makes the repairs that are due. Then injects the next fault if it is due.
    pub fn step(&mut self, sim: &mut Sim) {
        let now = sim.elapsed();
        self.deliver_due_edits(now);
        while self.repairs.front().is_some_and(|(at, _)| *at <= now) {
            let (_, fault) = self.repairs.pop_front().expect("there is one");
            self.history.push(format!("{now:?} end of {fault:?}"));
            self.repair(sim, fault);
        }
        self.restart_failed(sim);
        if now < self.next_fault_at {
            return;
        }
        self.next_fault_at = now + Duration::from_millis(self.random.random_range(200..2500));
        let fault = self.draw();
        self.history.push(format!("{now:?} {fault:?}"));
        self.inject(sim, fault);
    }

    /// Chooses a fault at random. The width of each range is that fault's weight.
    fn draw(&mut self) -> Fault {
        let first = self.random.random_range(0..REPLICAS);
        let second = (first + self.random.random_range(1..REPLICAS)) % REPLICAS;
        match self.random.random_range(0..20) {
            0..2 => Fault::Crash(first),
            // The cluster cannot survive the loss of a majority of its disks.
            2 if self.repairs.iter().all(|(_, fault)| !matches!(fault, Fault::DiskLoss(_))) => {
                Fault::DiskLoss(first)
            }
            3 => Fault::CrashAgent(self.random.random_range(0..AGENTS)),
            4..7 => Fault::Cut(replica(first), replica(second)),
            7 => Fault::Cut(replica(first), agent(self.random.random_range(0..AGENTS))),
            8..10 => Fault::Hold(replica(first), replica(second)),
            10 => Fault::SlowDisk(first, Duration::from_millis(self.random.random_range(20..900))),
            11 => Fault::FullDisk(first),
            12 => Fault::StalledWatch(first),
            13 => Fault::ClockJump([-HOUR_MS, HOUR_MS][self.random.random_range(0..2)]),
            _ => Fault::Edit,
        }
    }

    fn inject(&mut self, sim: &mut Sim, fault: Fault) {
        match &fault {
            Fault::Crash(index) => self.crash(sim, *index),
            Fault::DiskLoss(index) => {
                // The cluster tolerates the loss of a disk only while no other replica is missing.
                if !self.are_all_replicas_voting() {
                    return;
                }
                self.crash(sim, *index);
                self.world.disks[*index].replace();
                self.world.invariants.forget(*index);
            }
            Fault::CrashAgent(index) => sim.crash(agent(*index).as_str()),
            Fault::Cut(a, b) => sim.partition(a.as_str(), b.as_str()),
            Fault::Hold(a, b) => sim.hold(a.as_str(), b.as_str()),
            Fault::SlowDisk(index, delay) => self.world.disks[*index].slow(*delay),
            Fault::FullDisk(index) => self.world.disks[*index].fill(true),
            Fault::StalledWatch(index) => self.world.set_watch_stalled(*index, true),
            Fault::ClockJump(by) => return world::jump(*by),
            Fault::Edit => return self.edit(sim.elapsed()),
        }
        let duration = Duration::from_millis(self.random.random_range(100..6000));
        let at = sim.elapsed() + duration;
        let place = self.repairs.iter().position(|(other, _)| *other > at).unwrap_or(self.repairs.len());
        self.repairs.insert(place, (at, fault));
    }

    fn repair(&mut self, sim: &mut Sim, fault: Fault) {
        match fault {
            Fault::Crash(index) | Fault::DiskLoss(index) => self.start(sim, index),
            Fault::CrashAgent(index) => sim.bounce(agent(index).as_str()),
            Fault::Cut(a, b) => sim.repair(a.as_str(), b.as_str()),
            Fault::Hold(a, b) => sim.release(a.as_str(), b.as_str()),
            Fault::SlowDisk(index, _) => self.world.disks[index].slow(Duration::ZERO),
            Fault::FullDisk(index) => self.world.disks[index].fill(false),
            Fault::StalledWatch(index) => self.world.set_watch_stalled(index, false),
            Fault::ClockJump(_) | Fault::Edit => {}
        }
    }

    /// Repairs everything, and has all replicas see one last edit.
    pub fn heal_all(&mut self, sim: &mut Sim) {
        while let Some((_, fault)) = self.repairs.pop_front() {
            self.repair(sim, fault);
        }
        for index in 0..REPLICAS {
            self.world.disks[index].fill(false);
            if !sim.is_host_running(replica(index).as_str()) {
                self.start(sim, index);
            }
        }
        self.restart_failed(sim);
        let in_waves = false;
        let last = self.world.edit("a", Some(4000), in_waves);
        self.pending_edits.clear();
        (0..REPLICAS).for_each(|index| self.world.deliver(index, &last));
    }

    fn edit(&mut self, now: Duration) {
        let name = ["a", "b", "c"][self.random.random_range(0..3)];
        let is_deletion = self.random.random_ratio(1, 6);
        let port = if is_deletion { None } else { Some(self.random.random_range(1..1000)) };
        let in_waves = self.random.random_ratio(1, 3);
        let edited = self.world.edit(name, port, in_waves);
        for index in 0..REPLICAS {
            let delay = Duration::from_millis(self.random.random_range(0..400));
            self.pending_edits.push((now + delay, index, edited.clone()));
        }
    }

    fn deliver_due_edits(&mut self, now: Duration) {
        let (due, pending): (Vec<_>, _) =
            std::mem::take(&mut self.pending_edits).into_iter().partition(|(at, ..)| *at <= now);
        self.pending_edits = pending;
        for (_, index, edited) in due {
            self.world.deliver(index, &edited);
        }
    }

    /// Restarts each replica whose store failed, as a supervisor would.
    fn restart_failed(&mut self, sim: &mut Sim) {
        for index in 0..REPLICAS {
            let failed = self.world.running()[index].as_ref().is_some_and(|running| running.failed);
            if failed && sim.is_host_running(replica(index).as_str()) {
                self.crash(sim, index);
                self.world.disks[index].fill(false);
                self.start(sim, index);
            }
        }
    }

    fn crash(&self, sim: &mut Sim, index: usize) {
        // Reboot the disk first, so that the process cannot shut down cleanly.
        self.world.disks[index].reboot();
        sim.crash(replica(index).as_str());
        self.world.running()[index] = None;
    }

    fn start(&self, sim: &mut Sim, index: usize) {
        if !sim.is_host_running(replica(index).as_str()) {
            sim.bounce(replica(index).as_str());
        }
    }

    fn are_all_replicas_voting(&self) -> bool {
        let running = self.world.running();
        let rafts: Vec<_> = running.iter().flatten().map(|replica| &replica.raft).collect();
        // A replaced replica may still be a voter. Another loss would then destroy the majority.
        let ids = rafts.iter().map(|raft| raft.identity().node_id).collect();
        rafts.len() == REPLICAS && rafts.iter().all(|raft| raft.voters() == ids)
    }
}
