//! Defines the benchmark cases, each with a program, a frame and an expected verdict.
//!
//! The verdict confirms that the intended code path was measured.

mod armed;
mod balancer;
mod defences;
mod edge;
mod patterns;
mod protection;
mod sets;
mod sluice;
mod xdp_filter;

use std::cell::RefCell;
use std::os::fd::AsFd;
use std::rc::Rc;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sluice_abi::{Feature, HopState, NextHop};
use sluice_datapath::Site;
use sluice_datapath::bench::{Flows, Foreign, Repeatable, Sampler};
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::{Node, live_interface};
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, MAC, udp};
use sluice_plan::Hook;

use super::programs::Facts;

pub use defences::challenging;
pub use patterns::dropping;
pub use sluice::{one_port, ten_thousand};
pub use xdp_filter::{MISSING, Objects};

/// Rows with flow sampling take one in this many packets.
const SAMPLING_RATE: u32 = 1000;
/// After this many packets, the program has measured the rate of a flood.
const WARM_UP: u32 = 1 << 19;

/// One benchmark case: a program and the frame that it processes.
pub struct Row {
    pub label: Label,
    pub frame: Vec<u8>,
    pub program: Repeatable,
    /// The empty program in the same wrapper.
    pub empty: Repeatable,
    pub expected: XdpAction,
    /// Present if the program samples packets.
    pub sampler: Option<Rc<RefCell<Sampler>>>,
    pub setup: Setup,
}

/// The state that a row needs before each run.
#[derive(Default)]
pub struct Setup {
    /// Rows with armed rules share their program.
    arm: Option<Box<dyn Fn() -> anyhow::Result<()>>>,
    /// The row stands for a lasting flood of first attempts.
    warms_up: bool,
    /// The program begins by sampling every packet.
    is_burst: bool,
}

impl Row {
    /// Call it before a series of runs.
    pub fn prepare(&self, ingress: u32) -> anyhow::Result<()> {
        self.setup.arm.iter().try_for_each(|arm| arm())?;
        self.reset_sampler()?;
        if self.setup.warms_up {
            crate::uninterrupted(|| Ok(self.program.run(&self.frame, WARM_UP, ingress)?))?;
        }
        Ok(())
    }

    /// Empties the ring and sets the rate, as an agent does.
    pub fn reset_sampler(&self) -> anyhow::Result<()> {
        let Some(sampler) = &self.sampler else { return Ok(()) };
        sampler.borrow_mut().drain();
        Ok(sampler.borrow().set_rate(if self.setup.is_burst { 1 } else { SAMPLING_RATE })?)
    }

    /// Whether the samples of a run must stand for its packets. A long burst fills the ring.
    pub fn keeps_sampling(&self) -> bool {
        !self.setup.is_burst
    }
}

/// A row's description in the report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Label {
    pub name: String,
    /// True for Sluice, and false for a baseline.
    pub ours: bool,
    pub bar: Option<Bar>,
}

/// The target that a row's cost must not exceed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Bar {
    /// A multiple of the named row's cost.
    Rows(f64, String),
    /// The named row's cost plus a multiple of the empty program's cost.
    Above(f64, String),
}

/// A program and the packets that it is measured with.
struct Subject {
    name: String,
    program: Program,
    packets: Vec<Packet>,
}

enum Program {
    /// The program that an agent would load for this node.
    Plan(Box<Node>),
    /// Like `Plan`, on a node that has sent these frames.
    Backend {
        node: Box<Node>,
        sent: Vec<Vec<u8>>,
    },
    /// Like `Plan`, on an interface that an XdpProtection selects.
    Sampled {
        node: Box<Node>,
        watches_drops: bool,
        /// Frames for the flow table.
        sent: Vec<Vec<u8>>,
    },
    Foreign(Foreign),
    /// The empty program, which shows the wrapper's cost.
    Empty,
}

struct Packet {
    name: &'static str,
    frame: Vec<u8>,
    flows: Flows,
    expected: XdpAction,
    bar: Option<Bar>,
}

/// All rows, the programs that were loaded for them, and a message for each that could not be loaded.
pub struct All {
    pub rows: Vec<Row>,
    pub facts: Vec<Facts>,
    pub missing: Vec<String>,
    /// The veth on which frames arrive. Programs treat frames on the loopback interface as tests.
    pub ingress: u32,
}

/// Moves the calling thread into a new network namespace, which has the interface on which the frames arrive.
pub fn all() -> anyhow::Result<All> {
    let ingress = live_interface()?;
    let mut all = All { rows: Vec::new(), facts: Vec::new(), missing: Vec::new(), ingress };
    let mut subjects = vec![wrapper()];
    subjects.extend(sluice::subjects()?);
    subjects.extend(balancer::subjects()?);
    subjects.extend(protection::subjects()?);
    subjects.extend(defences::subjects()?);
    subjects.extend(edge::subjects()?);
    subjects.extend(patterns::subjects()?);
    subjects.extend(sets::subjects()?);
    match Objects::find() {
        Some(objects) => subjects.extend(xdp_filter::subjects(&objects)?),
        None => all.missing.push(MISSING.to_owned()),
    }
    for subject in subjects {
        let name = subject.name.clone();
        subject.load(ingress, &mut all).context(name)?;
    }
    armed::add_rows(&mut all)?;
    all.rows.push(sluice::behind_root(ingress)?);
    all.rows.extend(protection::outgoing(false)?.into_iter().chain(protection::outgoing(true)?));
    all.rows.push(balancer::outgoing()?);
    all.facts.extend(at_tcx()?);
    Ok(all)
}

/// Returns the sizes of the filter programs for the tc hooks, which are not timed.
fn at_tcx() -> anyhow::Result<Vec<Facts>> {
    let Node { plan, .. } = one_port(53)?;
    let hooks = [(Hook::TcIngress, "1 rule, tcx ingress"), (Hook::TcEgress, "1 rule, tcx egress")];
    let facts = hooks.map(|(hook, name)| {
        let loaded = load(&plan, &LoadSpec { hook, ..LoadSpec::everything(&plan) })?;
        Ok(Facts::of(name, &loaded.facts()?))
    });
    facts.into_iter().collect()
}

impl Subject {
    fn new(name: impl Into<String>, node: Node, packets: Vec<Packet>) -> Subject {
        Subject { name: name.into(), program: Program::Plan(Box::new(node)), packets }
    }

    fn load(self, ingress: u32, all: &mut All) -> anyhow::Result<()> {
        let Subject { name, program, packets } = self;
        let ours = matches!(program, Program::Plan(_) | Program::Backend { .. } | Program::Sampled { .. });
        let mut sampler = None;
        let program = match program {
            Program::Plan(node) => {
                let loaded = loaded(&node, ingress)?;
                if loaded.config().has(Feature::Bans) {
                    loaded.record_sent(&[])?;
                }
                all.facts.push(Facts::of(&name, &loaded.facts()?));
                loaded.program_fd().try_clone_to_owned()?
            }
            Program::Backend { node, sent } => {
                let loaded = loaded(&node, ingress)?;
                loaded.record_sent(&sent)?;
                loaded.program_fd().try_clone_to_owned()?
            }
            Program::Sampled { mut node, watches_drops, sent } => {
                protection::protect(&mut node.plan);
                let loaded = loaded_with(
                    &node,
                    LoadSpec { samples: true, ..LoadSpec::everything(&node.plan) },
                    ingress,
                )?;
                loaded.record_sent(&sent)?;
                sampler = Some(Rc::new(RefCell::new(Sampler::start(&loaded, SAMPLING_RATE, watches_drops)?)));
                all.facts.push(Facts::of(&name, &loaded.facts()?));
                loaded.program_fd().try_clone_to_owned()?
            }
            Program::Foreign(foreign) => {
                all.facts.push(Facts::of(&name, &foreign.facts()?));
                foreign.program_fd().try_clone_to_owned()?
            }
            Program::Empty => Repeatable::empty()?.program_fd().try_clone_to_owned()?,
        };
        for Packet { name: packet, frame, flows, expected, bar } in packets {
            all.rows.push(Row {
                label: Label { name: format!("{name}, {packet}"), ours, bar },
                program: Repeatable::wrapped(program.as_fd(), &frame, &flows)?,
                empty: Repeatable::wrapped_empty(&frame, &flows)?,
                frame,
                expected,
                sampler: sampler.clone(),
                setup: Setup { warms_up: ours && flows == Flows::Forged, ..Setup::default() },
            });
        }
        Ok(())
    }
}

impl Packet {
    fn new(name: &'static str, frame: Vec<u8>, flows: Flows, expected: XdpAction) -> Packet {
        Packet { name, frame, flows, expected, bar: None }
    }

    fn at_most_rows(self, times: f64, row: &str) -> Packet {
        Packet { bar: Some(Bar::Rows(times, row.to_owned())), ..self }
    }
}

/// Returns the cases for the wrapper alone, whose cost the other rows include.
fn wrapper() -> Subject {
    let packet = |name, flows| Packet::new(name, udp(DESTINATION, 53), flows, XdpAction::Drop);
    let packets = vec![packet("one flow", Flows::One), packet("another flow each", Flows::Many)];
    Subject { name: "empty, in the wrapper".to_owned(), program: Program::Empty, packets }
}

/// Loads a node's plan as an agent would, with next hops that exist.
pub fn loaded(node: &Node, ingress: u32) -> anyhow::Result<Loaded> {
    loaded_with(node, LoadSpec::everything(&node.plan), ingress)
}

fn loaded_with(node: &Node, spec: LoadSpec, ingress: u32) -> anyhow::Result<Loaded> {
    let loaded = load(&node.plan, &spec)?;
    loaded.set_surroundings(&node.plan, &node.world.node_addresses)?;
    loaded.put_sets(&node.plan, &node.world.sets)?;
    let source = place::NODE4.to_ipv6_mapped().octets();
    let hop = NextHop {
        source,
        destination_mac: MAC,
        source_mac: MAC,
        ifindex: ingress,
        mtu: 1500,
        state: HopState::Resolved as u8,
        reserved: 0,
        tag: 0,
    };
    if spec.image.is_some() {
        let targets = node.plan.balancers.parts.iter().flat_map(|part| &part.targets);
        let site = Site {
            addresses: node.world.node_addresses.iter().copied().collect(),
            next_hops: targets.map(|target| (target.backend, hop)).collect(),
            ..Site::default()
        };
        loaded.put_balancers(&node.plan, &spec, &site)?;
    }
    Ok(loaded)
}
