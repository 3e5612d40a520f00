//! Sluice's position among other programs at a tc hook.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sluice_datapath::{Drift, LocalInterface, PacketSocket};
use sluice_policy::{Action, Filter, Hook, Mark, Match};

use crate::plans::{compile, drop_port, filter, rule};
use crate::tc::{HERE, THERE, counted, host, is_received, is_sent, plan, socket};
use crate::traffic::{Wire, udp_from};
use crate::world;

/// `TCX_PASS` accepts the packet and ends the chain; `TCX_NEXT` hands it to the next program.
pub const PASS: i32 = 0;
const NEXT: i32 = -1;
const DROP: i32 = 2;

/// Runs a bpf(2) command that returns a descriptor. `attr` is `union bpf_attr` as 32-bit words.
fn bpf(command: libc::c_int, attr: &[u32]) -> OwnedFd {
    // SAFETY: the kernel only reads `attr` for these commands, and returns a descriptor that nothing else owns.
    unsafe {
        let fd = libc::syscall(libc::SYS_bpf, command, attr.as_ptr(), size_of_val(attr));
        assert!(fd >= 0, "bpf command {command}: {}", std::io::Error::last_os_error());
        OwnedFd::from_raw_fd(fd as i32)
    }
}

/// Attaches a program that returns `verdict` at the front of the chain. It stays until the returned link is dropped.
pub fn attach_other(interface: &LocalInterface, hook: Hook, verdict: i32) -> OwnedFd {
    const BEFORE: u32 = 8;
    attach_with_flags(interface, hook, &[], verdict, BEFORE)
}

/// Attaches a program that ends the egress chain, as a CNI does.
pub fn attach_last_at_egress(interface: &LocalInterface) -> OwnedFd {
    attach_with_flags(interface, Hook::TcEgress, &[], PASS, 0)
}

/// Attaches a program that ends the egress chain and overwrites two bytes of each frame. It does not correct checksums.
pub fn attach_rewriter(interface: &LocalInterface, offset: u32, value: u16) -> OwnedFd {
    // *(u16 *)(r10 - 2) = value; bpf_skb_store_bytes(r1, offset, r10 - 2, 2, 0)
    let store = [[0xfffe_0a6a, value.to_be().into()], [0x2b7, offset], [0xa3bf, 0], [0x307, -2i32 as u32]];
    let call = [[0x4b7, 2], [0x5b7, 0], [0x85, 9]];
    attach_with_flags(interface, Hook::TcEgress, &[&store[..], &call].concat(), PASS, 0)
}

fn attach_with_flags(
    interface: &LocalInterface,
    hook: Hook,
    start: &[[u32; 2]],
    verdict: i32,
    flags: u32,
) -> OwnedFd {
    const PROG_LOAD: libc::c_int = 5;
    const LINK_CREATE: libc::c_int = 28;
    const SCHED_CLS: u32 = 3;
    // r0 = verdict; exit
    let code = [start, &[[0xb7, verdict as u32], [0x95, 0]]].concat();
    let [code_at, license_at] = [code.as_ptr() as u64, c"Apache-2.0".as_ptr() as u64];
    let halves = |address: u64| [address as u32, (address >> 32) as u32];
    let program =
        bpf(PROG_LOAD, &[[SCHED_CLS, code.len() as u32], halves(code_at), halves(license_at)].concat());
    let attach_type = if hook == Hook::TcIngress { 46 } else { 47 };
    bpf(LINK_CREATE, &[program.as_raw_fd() as u32, interface.ifindex, attach_type, flags])
}

fn passes(hook: Hook, port: u16) -> bool {
    if hook == Hook::TcIngress { is_received(port) } else { is_sent(port) }
}

fn displaced() -> [Drift; 1] {
    [Drift::Displaced { interface: "eth0".into() }]
}

#[test]
fn filter_runs_before_an_existing_program_that_ends_the_chain() {
    for hook in [Hook::TcIngress, Hook::TcEgress] {
        world::run(move |world| {
            let eth = host(world);
            let _cni = attach_other(&eth[0], hook, PASS);
            let mut datapath = world.open();
            datapath.apply(&plan(hook, vec![drop_port(7)]), &eth).unwrap();
            assert!(passes(hook, 8) && !passes(hook, 7), "{hook:?}");
            assert_eq!(datapath.drift(&eth), []);
        });
    }
}

#[test]
fn later_programs_still_see_packets_that_pass() {
    world::run(|world| {
        let eth = host(world);
        let other = attach_other(&eth[0], Hook::TcEgress, DROP);
        let mut datapath = world.open();
        datapath.apply(&plan(Hook::TcEgress, vec![drop_port(7)]), &eth).unwrap();
        let (sender, receiver) = (socket(0), Wire::on("xeth0"));
        _ = sender.send_to(b"dropped", ("192.0.2.1", 8));
        drop(other);
        assert!(!receiver.arrived().iter().any(|frame| frame.ends_with(b"dropped")));
        assert!(is_sent(8));
    });
}

#[test]
fn program_attached_in_front_is_drift_and_is_repaired() {
    for hook in [Hook::TcIngress, Hook::TcEgress] {
        world::run(move |world| {
            let eth = host(world);
            let mut datapath = world.open();
            datapath.apply(&plan(hook, vec![drop_port(7)]), &eth).unwrap();
            assert!(!passes(hook, 7));
            let _cni = attach_other(&eth[0], hook, PASS);
            assert!(passes(hook, 7), "the other program hides packets from the filter");
            assert_eq!(datapath.drift(&eth), displaced());

            let applied = datapath.interfaces_changed(&eth).unwrap().unwrap();
            assert_eq!(applied.policies[0].problems, []);
            assert_eq!(datapath.drift(&eth), []);
            assert_eq!(world.programs().len(), 1);
            assert!(!passes(hook, 7));
            assert_eq!(counted(&datapath, "port-7"), 2, "counters survive the move");
            drop(datapath);
            assert!(!passes(hook, 7), "the new link is pinned");
        });
    }
}

#[test]
fn adopted_link_behind_another_program_is_moved_to_the_front() {
    world::run(|world| {
        let (eth, plan) = (host(world), plan(Hook::TcIngress, vec![drop_port(7)]));
        let mut datapath = world.open();
        datapath.apply(&plan, &eth).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let _cni = attach_other(&eth[0], Hook::TcIngress, PASS);
        let mut datapath = world.open_with(state);
        datapath.adopt(&plan, &eth).unwrap();
        assert!(!is_received(7));
        assert_eq!(datapath.drift(&eth), []);
    });
}

#[test]
fn mark_program_and_filter_are_both_moved_to_the_front() {
    world::run(|world| {
        let eth = host(world);
        let mark = rule("mark", Action::Mark(Mark { value: 1, mask: 1 }), Match::default());
        let marking = filter("marking", &["eth0"], vec![mark]);
        let dropping = Filter { hook: Hook::TcIngress, ..filter("dropping", &["eth0"], vec![drop_port(7)]) };
        let mut datapath = world.open();
        let mut others = Vec::new();
        for filters in [vec![marking.clone()], vec![marking, dropping]] {
            datapath.apply(&compile(&filters), &eth).unwrap();
            assert_eq!(datapath.drift(&eth), []);
            others.push(attach_other(&eth[0], Hook::TcIngress, PASS));
            assert_eq!(datapath.drift(&eth), displaced());
            datapath.interfaces_changed(&eth).unwrap();
            assert_eq!(datapath.drift(&eth), []);
        }
        assert!(!is_received(7));
    });
}

#[test]
fn moving_to_the_front_lets_no_packet_through() {
    const MAX_FRAMES: u64 = 100_000;
    world::run(|world| {
        let eth = host(world);
        let mut datapath = world.open();
        datapath.apply(&plan(Hook::TcIngress, vec![drop_port(7)]), &eth).unwrap();
        let (receiver, done) = (socket(7), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (wire, frame) = (Wire::on("xeth0"), udp_from(THERE, HERE, 7, b"blocked"));
                for _ in (0..MAX_FRAMES).take_while(|_| !done.load(Ordering::Relaxed)) {
                    wire.send(&frame);
                    std::thread::sleep(Duration::from_micros(50));
                }
            });
            for _ in 0..3 {
                let _observer = attach_other(&eth[0], Hook::TcIngress, NEXT);
                datapath.interfaces_changed(&eth).unwrap();
                assert_eq!(datapath.drift(&eth), []);
            }
            done.store(true, Ordering::Relaxed);
        });
        assert!(counted(&datapath, "port-7") > 0);
        assert!(receiver.recv(&mut [0; 64]).is_err(), "a blocked packet arrived");
    });
}

#[test]
fn the_agent_receives_its_frames_although_a_firewall_at_tc_drops_them() {
    world::run(|world| {
        let _firewall = attach_other(&world.veth("eth0"), Hook::TcIngress, DROP);
        let ether_type = sluice_abi::PROBE_ETHER_TYPE;
        let sockets = [PacketSocket::before_tc(ether_type, &[]), PacketSocket::open(ether_type)];
        let [before, after] = sockets.map(Result::unwrap);
        let (wire, mut buffer) = (Wire::on("xeth0"), [0; 64]);
        wire.send(&udp_from([192, 0, 2, 1], [192, 0, 2, 2], 9, b"another EtherType"));
        let frame = [&[0xff; 12][..], &ether_type.to_be_bytes(), &[7; 50]].concat();
        wire.send(&frame);
        world::eventually("the frame's arrival", || before.receive(&mut buffer).is_ok());
        assert_eq!(buffer[..], frame);
        assert!(before.receive(&mut buffer).is_err() && after.receive(&mut buffer).is_err());
    });
}
