//! Tests the search in unsettled slots, and compares it with the simulation's model of the program.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sluice_abi::{NextHop, handshake, search, signal};
use sluice_balance::checks::to_abi;
use sluice_balance::forwarding::{Detour, Detours};
use sluice_datapath::Site;
use sluice_datapath::bench::Repeatable;
use sluice_datapath::load::{LoadSpec, Loaded};
use sluice_datapath::test_run::XdpAction;
use sluice_plan::{Drain, NodePlan};
use sluice_policy::Backend;
use sluice_simulation::network::{Flag, HostId, Segment, address};
use sluice_simulation::program::{Action, Flows, Program, Records, Socket};

use super::balancer_node::{VIP_V4, balancer, hop, plan_of, to_vip};
use super::frames::*;
use super::loaded_with;
use crate::world;

/// Host 0 is no backend. Two backends without an agent follow the nodes.
const NODES: usize = 8;

/// The clients come and go with their ports, so that the backends meet new ones.
static CLIENTS: LazyLock<Vec<&str>> =
    LazyLock::new(|| (0..=u8::MAX).map(|host| &*format!("198.51.100.{host}").leak()).collect());

fn client_number(port: u16) -> usize {
    usize::from(port / 2 % 256)
}

struct Kernel {
    host: HostId,
    interface: u32,
    spec: LoadSpec,
    loaded: Loaded,
    recorder: Repeatable,
}

impl Kernel {
    fn new(host: HostId, interface: u32, plan: &NodePlan, without_fast_path: bool) -> Kernel {
        let spec = LoadSpec { has_test_clock: true, without_fast_path, ..LoadSpec::everything(plan) };
        let loaded = loaded_with(plan, spec.clone());
        loaded.record_sent(&[]).unwrap();
        let recorder = Repeatable::flow_recorder(&loaded).unwrap();
        Kernel { host, interface, spec, loaded, recorder }
    }

    /// Each `round` has another MTU, so that its image differs.
    fn update(&mut self, plan: &NodePlan, detours: Option<Detours>, round: u16) {
        let hop = NextHop {
            source: to_abi(address(self.host)),
            mtu: 1500 + round,
            ifindex: self.interface,
            ..hop()
        };
        let site = Site {
            addresses: [address(self.host)].into(),
            next_hops: plan.balancers.parts[0].targets.iter().map(|target| (target.backend, hop)).collect(),
            detours: detours.map(|detours| (String::new(), detours)).into_iter().collect(),
            ..Site::default()
        };
        self.loaded.put_balancers(plan, &self.spec, &site).unwrap();
    }

    fn receive(&self, frame: &mut Vec<u8>, now: u64) -> Action {
        self.loaded.set_clock(Duration::from_millis(now)).unwrap();
        let verdict;
        (verdict, *frame) = self.loaded.run_live(frame, self.interface).unwrap();
        match verdict {
            XdpAction::Pass => Action::Deliver,
            XdpAction::Tx => {
                let identification = u32::from(u16::from_be_bytes([frame[18], frame[19]]));
                Action::Send(usize::from(frame[33]) - 1, identification | signal::flag_of(frame[22].into()))
            }
            _ => Action::Drop,
        }
    }

    /// Records the node's answer to the segment.
    fn answer(&self, segment: &Segment) {
        let header = |protocol| V4 {
            source: VIP_V4,
            destination: CLIENTS[client_number(segment.port)],
            protocol,
            ..V4
        };
        let frame = match segment.flag {
            Flag::Syn => header(6).frame(&tcp(80, segment.port, SYN | ACK)),
            Flag::Ack => header(6).frame(&tcp(80, segment.port, ACK)),
            Flag::Fin => header(6).frame(&tcp(80, segment.port, FIN | ACK)),
            Flag::Datagram => header(17).frame(&udp(80, segment.port, b"answer")),
        };
        self.recorder.run(&frame, 1, self.interface).unwrap();
    }
}

/// Runs a test with an interface for live packets. The budget for searches belongs to one CPU.
fn with_interface(test: fn(u32)) {
    world::run(move |world| {
        world::stay_on_one_cpu();
        test(world.veth("eth0").ifindex);
    });
}

/// Returns a Service with the port 80 for TCP and UDP, whose backends are the hosts from 1. The first `agents` hosts have an agent.
fn service(weights: impl Iterator<Item = u16>, agents: usize, drains: Vec<Drain>) -> NodePlan {
    let mut service = balancer(&[]);
    service.addresses.truncate(1);
    service.ports.truncate(2);
    service.ports[1].port = 80;
    service.options.service = Some("shop".to_owned());
    service.backends =
        (1..).zip(weights).map(|(host, weight)| Backend { address: address(host), weight }).collect();
    let mut plan = plan_of(&service);
    plan.balancers.balancer_nodes = (0..agents).map(address).collect();
    let settings = &mut plan.balancers.parts[0].settings;
    (settings.drains, settings.agents) = (drains, (0..agents).map(address).collect());
    plan
}

fn random_plan(random: &mut StdRng) -> NodePlan {
    let drain = |number: u32| Drain {
        vip: number / 4,
        previous: (0..random.random_range(1..=3))
            .map(|_| address(random.random_range(1..NODES + 2)))
            .collect(),
        slots: (0..256).filter(|slot| slot % 5 == number % 4).collect(),
    };
    let (drains, agents) = ((0..8).map(drain).collect(), if random.random_ratio(1, 5) { 0 } else { NODES });
    let mut plan = service((1..NODES + 2).map(|_| random.random_range(0..3)), agents, drains);
    (plan.balancers.balancer_nodes, plan.balancers.parts[0].settings.is_service) =
        ((0..NODES).map(address).collect(), random.random());
    let part = &mut plan.balancers.parts[0];
    if part.settings.is_service && agents > 0 && random.random_ratio(1, 2) {
        part.settings.has_client_affinity = true;
        part.service.health_port = 30_000;
    }
    plan
}

fn random_detours(random: &mut StdRng, plan: &NodePlan) -> Option<Detours> {
    let mut detours =
        Detours { may_hand_off: plan.balancers.parts[0].settings.is_service, ..Detours::default() };
    detours.has_stale_claims = random.random_ratio(1, 3);
    for _ in 0..*[0, 0, 1, 2, 30].choose(random).unwrap() {
        let backend = address(random.random_range(1..NODES + 2));
        detours.backends.insert(
            backend,
            Detour { is_over: random.random_ratio(1, 4), has_connections: random.random_ratio(7, 8) },
        );
        detours.answering.extend(random.random_ratio(1, 3).then_some(backend));
    }
    if random.random_ratio(1, 3) {
        detours.strays.insert(address(random.random_range(1..NODES)), u64::MAX);
    }
    (!detours.backends.is_empty() || !detours.strays.is_empty()).then_some(detours)
}

fn frame_of(segment: &Segment) -> Vec<u8> {
    let to_vip = || V4 { source: CLIENTS[client_number(segment.port)], ..to_vip() };
    if segment.flag == Flag::Datagram {
        return V4 { protocol: 17, ..to_vip() }.frame(&udp(segment.port, 80, b"question"));
    }
    let mut header = tcp(segment.port, 80, [SYN, ACK, FIN | ACK][segment.flag as usize]);
    header[4..8].copy_from_slice(&segment.sequence.to_be_bytes());
    to_vip().frame(&header)
}

#[test]
fn the_simulations_model_forwards_as_the_program_does() {
    with_interface(|interface| {
        let (random, mut seen, mut now) = (&mut StdRng::seed_from_u64(1), BTreeMap::<_, u32>::new(), 1_000);
        for without_fast_path in [false, true] {
            let plan = random_plan(random);
            let records = || Records::new(4096, handshake::GROUPS as usize);
            let mut nodes = Vec::from_iter((0..NODES).map(|host| {
                (
                    Kernel::new(host, interface, &plan, without_fast_path),
                    Program::new(host, records(), Flows::new(4096)),
                )
            }));
            for round in 0..20 {
                // The other nodes keep an outdated plan.
                let plan = Arc::new(random_plan(random));
                for (kernel, model) in nodes
                    .iter_mut()
                    .filter(|(kernel, _)| round == 0 || kernel.host % 2 == usize::from(round % 2))
                {
                    let detours = random_detours(random, &plan);
                    kernel.update(&plan, detours.clone(), round);
                    model.set_plan(plan.clone());
                    model.set_detours(detours);
                }
                for _ in 0..400 {
                    now += random.random_range(10..60);
                    let sequence = if random.random_ratio(3, 4) { 1 << 30 } else { 1 << 31 };
                    let flags = [Flag::Syn, Flag::Ack, Flag::Ack, Flag::Fin, Flag::Datagram, Flag::Datagram];
                    let flag = *flags.choose(random).unwrap();
                    let port = 1_000 + 8 * round + random.random_range(0..40);
                    let segment = Segment {
                        client: CLIENTS[client_number(port)].parse().unwrap(),
                        port,
                        flag,
                        sequence,
                    };
                    let (mut frame, mut host, mut tunnel) =
                        (frame_of(&segment), random.random_range(0..NODES), None);
                    while let Some((kernel, model)) = nodes.get_mut(host) {
                        let action = kernel.receive(&mut frame, now);
                        assert_eq!(
                            action,
                            model.receive(&segment, tunnel, Socket::None, now),
                            "round {round}, host {host}, {segment:?}, {tunnel:?}"
                        );
                        if action == Action::Deliver && random.random_ratio(3, 4) {
                            kernel.answer(&segment);
                            model.flows.record_answer(&segment, now);
                        }
                        let Action::Send(next, signal) = action else { break };
                        assert_eq!(frame[42], V4.ttl - 1, "a search counts as one hop");
                        *seen.entry(signal).or_default() += 1;
                        (host, tunnel) = (next, Some((host, signal)));
                    }
                }
            }
        }
        assert!(seen.len() == 6 && seen.values().all(|count| *count > 100), "{seen:?}");
    });
}

#[test]
fn forged_packets_start_only_a_bounded_number_of_searches() {
    with_interface(|interface| {
        const BACKENDS: usize = 250;
        const PACKETS: u64 = 2_000;
        const SEARCH: u32 = signal::ASK | signal::STRAY;
        let plan = service(std::iter::repeat_n(1, BACKENDS), BACKENDS + 1, Vec::new());
        // Host 1 balances. Its own slots are unsettled, and name no other backend.
        let own = plan.balancers.tables.ring.as_chunks().0.iter().position(|owner| *owner == [0; 4]).unwrap();
        let plan = service(
            std::iter::repeat_n(1, BACKENDS),
            BACKENDS + 1,
            vec![Drain { vip: 0, previous: vec![address(1)], slots: vec![own as u32] }],
        );
        let mut kernel = Kernel::new(1, interface, &plan, false);
        kernel.update(&plan, None, 0);
        let send = |port| kernel.receive(&mut to_vip().frame(&tcp(port, 80, ACK)), 0);
        let started = Instant::now();
        let port = (1..u16::MAX).find(|port| matches!(send(*port), Action::Send(_, SEARCH))).unwrap();
        let searches = (0..PACKETS).filter(|_| send(port) != Action::Deliver).count() as u64;
        let budget =
            search::BURST + search::ASKS_PER_SECOND * (started.elapsed().as_millis() as u64 + 1) / 1_000;
        assert!(
            searches > 0 && searches * (BACKENDS as u64 - 1) <= budget,
            "{searches} searches for {budget} asks"
        );
    });
}

#[test]
fn a_syn_flood_displaces_no_young_handshake_of_a_backend_without_an_agent() {
    with_interface(|interface| {
        const OWNER: Action = Action::Send(1, signal::NONE);
        let drains = vec![Drain { vip: 0, previous: vec![address(2)], slots: (0..256).collect() }];
        let mut plan = service([1, 0].into_iter(), 0, drains);
        plan.balancers.parts[0].settings.is_service = false;
        let mut kernel = Kernel::new(0, interface, &plan, false);
        kernel.update(&plan, None, 0);
        let send = |port, flags, now| kernel.receive(&mut to_vip().frame(&tcp(port, 80, flags)), now);
        (1_000..1_200).for_each(|port| assert_eq!(send(port, SYN, 1_000), OWNER));
        kernel.loaded.set_clock(Duration::from_millis(1_900)).unwrap();
        let mut syn = to_vip().frame(&tcp(1, 80, SYN));
        let dropped = (0..5 * handshake::GROUPS).filter(|source| {
            syn[26..30].copy_from_slice(&(0x0b00_0000 + source).to_be_bytes());
            kernel.loaded.run_live(&syn, interface).unwrap().0 == XdpAction::Drop
        });
        assert!(dropped.count() > 1_000, "the flood must fill some groups");
        (1_000..1_199).for_each(|port| assert_eq!(send(port, ACK, 2_000), OWNER));
        assert_matches!(send(1_199, ACK, 6_000), Action::Send(2, _), "a SYN without a second packet expires");
    });
}
