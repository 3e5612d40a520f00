//! Tests packet captures.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use sluice_abi::Stage;
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{Capture, CaptureLosses, CaptureOptions, Datapath, LocalInterface, ProgramLimits};
use sluice_plan::Hook;
use sluice_plan::match_program::{Instruction, Program, Relation, Var};

use crate::plans::{compile, drop_port, drop_ports, filter};
use crate::traffic::{Wire, passes, udp, udp_to};
use crate::{balancer, tc, world};

const MINUTE: Duration = Duration::from_secs(60);
/// The offset of the destination port in a UDP frame.
const PORT: u32 = 36;

/// Matches frames whose 16 bits at `offset` are below 1000, which leaves out the marker frames of [`send`].
fn small_number_at(offset: u32) -> CaptureOptions {
    let instructions = vec![
        Instruction::Load { to: Var(4), bytes: 2, base: None, offset },
        Instruction::JumpIf { left: Var(4), relation: Relation::Below, right: 1000.into(), target: 3 },
        Instruction::Return(0.into()),
        Instruction::Return(1.into()),
    ];
    CaptureOptions { expression: Some(Program { instructions }), ..CaptureOptions::default() }
}

fn start(datapath: &mut Datapath, interfaces: &[LocalInterface], options: CaptureOptions) -> Arc<Capture> {
    let capture = Arc::new(Capture::new(options).unwrap());
    capture.run_for(MINUTE).unwrap();
    datapath.set_capture(Some(capture.clone())).unwrap();
    let applied = datapath.interfaces_changed(interfaces).unwrap().unwrap();
    assert_eq!(applied.read_back.map(|read| read.plan_hash), datapath.plan_hash());
    assert_eq!(datapath.drift(interfaces), []);
    capture
}

/// Returns once the program has decided all frames.
fn send(frames: &[Vec<u8>]) {
    let wire = Wire::on("xeth0");
    frames.iter().for_each(|frame| wire.send(frame));
    assert!(passes("eth0", &udp(2000, b"marker")));
}

/// Returns each packet's verdict, counter name and bytes.
fn taken(capture: &Capture) -> Vec<(XdpAction, String, Vec<u8>)> {
    let batches = std::iter::repeat_with(|| capture.take(usize::MAX).unwrap());
    let mut all = Vec::new();
    for batch in batches.take_while(|batch| !batch.packets.is_empty()) {
        for packet in batch.packets {
            let origin = &batch.origins[packet.origin];
            let name = origin.owner.as_ref().map(|owner| owner.name.clone());
            all.push((origin.verdict, name.unwrap_or_default(), packet.bytes.to_vec()));
        }
    }
    all
}

#[test]
fn matching_packets_are_captured_with_their_rule_and_the_plain_program_returns() {
    world::run(|world| {
        world::stay_on_one_cpu();
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let plain = datapath.apply(&drop_ports(&["eth0"], &[7, 7000]), &eth).unwrap().read_back;
        let capture = start(&mut datapath, &eth, small_number_at(PORT));
        assert_eq!(capture.coverage().captured, ["eth0"]);

        let frames = [udp(7, &[1; 1400]), udp(7000, b"dropped unseen"), udp(9, b"passed")];
        send(&frames);
        let [dropped, _, passed] = frames.clone();
        let expected =
            [(XdpAction::Drop, "port-7".into(), dropped), (XdpAction::Pass, String::new(), passed)];
        assert_eq!(taken(&capture), expected);
        assert_eq!((tc::counted(&datapath, "port-7"), tc::counted(&datapath, "port-7000")), (1, 1));

        datapath.set_capture(None).unwrap();
        send(&frames);
        assert_eq!(taken(&capture), []);
        assert_eq!(
            datapath.interfaces_changed(&eth).unwrap().unwrap().read_back,
            plain,
            "the tags are equal"
        );
        assert_eq!(world.programs().len(), 1);
    });
}

#[test]
fn a_capture_follows_plan_changes_and_keeps_the_names_of_reused_slots() {
    world::run(|world| {
        world::stay_on_one_cpu();
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let plan = |port| {
            compile(&[
                filter("edge", &["eth0"], vec![drop_port(port)]),
                filter("other", &["eth0"], vec![drop_port(5)]),
            ])
        };
        datapath.apply(&plan(7), &eth).unwrap();
        let options = CaptureOptions { policy: Some("uid-of-edge".into()), ..CaptureOptions::default() };
        let capture = start(&mut datapath, &eth, options);
        for port in 7..=9 {
            datapath.apply(&plan(port), &eth).unwrap();
            send(&[udp(5, b"of the other policy"), udp(port, b"x")]);
        }
        let names: Vec<String> = taken(&capture).into_iter().map(|(_, name, _)| name).collect();
        assert_eq!(names, ["port-7", "port-8", "port-9"]);
    });
}

#[test]
fn every_matching_packet_is_captured_or_counted() {
    world::run(|world| {
        world::stay_on_one_cpu();
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let flood = vec![udp(7, &[1; 1400]); 4000];

        let drops = CaptureOptions { verdicts: vec![XdpAction::Drop], ..CaptureOptions::default() };
        let capture =
            start(&mut datapath, &eth, CaptureOptions { rate: 5, snap_length: 20, ..drops.clone() });
        send(&flood);
        let (packets, CaptureLosses { lost, suppressed }) = (taken(&capture), capture.losses().unwrap());
        assert!((5..100).contains(&packets.len()) && packets[0].2 == flood[0][..20], "{packets:?}");
        assert_eq!((packets.len() as u64 + suppressed, lost), (4000, 0));

        let capture = start(&mut datapath, &eth, drops);
        send(&flood);
        let (packets, CaptureLosses { lost, suppressed }) = (taken(&capture), capture.losses().unwrap());
        assert!(lost > 0, "the flood is larger than the ring");
        assert_eq!((packets.len() as u64 + lost, suppressed), (4000, 0));
    });
}

#[test]
fn the_kernel_ends_the_capture_of_a_dead_agent_and_the_next_agent_removes_its_code() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let plan = drop_ports(&["eth0"], &[7]);
        let plain = datapath.apply(&plan, &eth).unwrap().read_back;
        let capture = start(&mut datapath, &eth, CaptureOptions::default());
        capture.run_for(Duration::from_millis(1)).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        // The program's clock advances in steps of up to 10 ms.
        std::thread::sleep(Duration::from_millis(50));
        assert!(!passes("eth0", &udp(7, b"x")));
        assert_eq!(taken(&capture), []);
        assert_eq!(world.open_with(state).adopt(&plan, &eth).unwrap().read_back, plain);
    });
}

#[test]
fn a_rejected_capture_leaves_the_plan_enforced_and_names_the_cause() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let size = datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap().program.unwrap();
        let limits =
            ProgramLimits { verified_instructions: size.verified_instructions, ..Default::default() };
        let mut datapath = datapath.with_program_bounds(limits);
        let coverage = start(&mut datapath, &eth, CaptureOptions::default()).coverage();
        assert_eq!((coverage.captured.len(), &coverage.missed[..]), (0, &["eth0".to_owned()][..]));
        assert!(coverage.problem.unwrap().contains("the agent's limit"));
        assert!(!passes("eth0", &udp(7, b"x")));
    });
}

#[test]
fn a_balanced_packet_is_captured_before_encapsulation_with_its_backend() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&balancer::plan(true), &eth).unwrap();
        let capture = start(&mut datapath, &eth, small_number_at(PORT));
        datapath.set_next_hops([(balancer::BACKEND.into(), balancer::hop())].into()).unwrap();
        let frame = udp_to(balancer::VIP, 80, b"x");
        send(std::slice::from_ref(&frame));
        let batch = capture.take(usize::MAX).unwrap();
        let ([origin], [packet]) = (&batch.origins[..], &batch.packets[..]) else { panic!("{batch:?}") };
        assert_eq!(
            (origin.verdict, origin.stage, &packet.bytes[..]),
            (XdpAction::Tx, Stage::Balancer, &frame[..])
        );
        let age =
            UNIX_EPOCH.elapsed().unwrap().abs_diff(Duration::from_nanos(packet.unix_nanos.cast_unsigned()));
        assert!(age < MINUTE, "{age:?}");
        assert_eq!(origin.owner.as_ref().unwrap().name, "203.0.113.10:80/UDP>10.9.0.1");
    });
}

#[test]
fn the_expression_and_the_copy_reach_every_buffer_of_a_jumbo_frame() {
    world::run(|world| {
        world.veth("eth0");
        for end in ["eth0", "xeth0"] {
            world::ip(&["link", "set", end, "mtu", "9000"]);
        }
        let (eth, mut datapath) = ([LocalInterface { mtu: 9000, ..world.interface("eth0") }], world.open());
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let capture = start(&mut datapath, &eth, small_number_at(8000));
        let frames = [udp(7, &[1; 8900]), udp(7, &[0xff; 8900])];
        send(&frames);
        assert!(taken(&capture) == [(XdpAction::Drop, "port-7".into(), frames[0].clone())]);
    });
}

#[test]
fn packets_are_captured_at_both_tc_hooks() {
    world::run(|world| {
        let (eth, mut datapath) = (tc::host(world), world.open());
        let at = |name, hook| sluice_policy::Filter { hook, ..filter(name, &["eth0"], vec![drop_port(7)]) };
        let filters = [at("in", sluice_policy::Hook::TcIngress), at("out", sluice_policy::Hook::TcEgress)];
        datapath.apply(&compile(&filters), &eth).unwrap();
        let drops = CaptureOptions { verdicts: vec![XdpAction::Drop], ..small_number_at(PORT) };
        let capture = start(&mut datapath, &eth, drops);
        assert!(!tc::is_received(7));
        // The send fails or not, depending on the kernel.
        _ = UdpSocket::bind("198.51.100.1:0").unwrap().send_to(b"x", "192.0.2.1:7");
        let origins = capture.take(usize::MAX).unwrap().origins.into_iter();
        let found: Vec<_> = origins.map(|origin| (origin.hook, origin.owner.unwrap().policy)).collect();
        assert_eq!(found, [(Hook::TcIngress, "uid-of-in".into()), (Hook::TcEgress, "uid-of-out".into())]);
    });
}
