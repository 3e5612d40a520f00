//! Tests filters on devices without Ethernet. `e2e/tests/kernels/tunnels.rs` has those that this kernel may lack.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use sluice_address_set::AddressSet;
use sluice_datapath::{Capture, CaptureOptions, Datapath, KernelSet, LocalInterface};
use sluice_plan::match_program::{Instruction, Program, Relation, Var};
use sluice_plan::{Hash, NEVER_BANNED};
use sluice_policy::pattern::{ClassicInstruction, PcapFilter};
use sluice_policy::{Action, Filter, Hook, Interfaces, LimitKey, Match, PortRange, Rate, RateLimit, Rule};

use crate::established::peer::{ENDS, end, set_up, udp};
use crate::plans::{compile, drop_port, filter, protection, rule};
use crate::reject::sockets::assert_refused;
use crate::reject::{CLOSED_PORT, reject_port};
use crate::world::{self, World};

const ETHERNET: usize = 14;

/// The offset of the destination port in a frame with IPv4.
const PORT_OFFSET: u32 = 36;

/// Where the packets of a device begin.
#[derive(Clone, Copy, Debug)]
enum Layout {
    /// At the IP header, as on WireGuard.
    Plain,
    /// At an outer Ethernet header, as on xfrm and vti. A tap device with the link type None stands in for those.
    Ipsec,
}

/// The far end of the device `tun0`, which has the node's addresses of `ENDS`.
struct Tunnel {
    file: File,
    layout: Layout,
    interfaces: [LocalInterface; 1],
}

impl Tunnel {
    fn new(world: &World, layout: Layout) -> Tunnel {
        let file = match layout {
            Layout::Plain => open_device(libc::IFF_TUN),
            Layout::Ipsec => open_ipsec_stand_in(),
        };
        set_up("tun0", ENDS.map(|(node, _)| node));
        let interface =
            LocalInterface { without_ethernet: true, is_outward: true, ..world.interface("tun0") };
        Tunnel { file, layout, interfaces: [interface] }
    }

    fn apply(&self, datapath: &mut Datapath, filters: &[Filter]) {
        let applied = datapath.apply(&compile(filters), &self.interfaces).unwrap();
        assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()), "{:?}", applied.policies);
    }

    /// Whether a datagram from the peer's port 5000 reaches the socket. The kernel delivers it during the write.
    fn delivers(&self, socket: &UdpSocket) -> bool {
        let local = socket.local_addr().unwrap();
        let (_, remote) = ENDS[usize::from(local.is_ipv6())];
        let frame = udp(end(remote, 5000), local);
        let packet = match self.layout {
            Layout::Plain => &frame[ETHERNET..],
            Layout::Ipsec => &frame[..],
        };
        (&self.file).write_all(packet).unwrap();
        socket.recv(&mut [0; 16]).is_ok()
    }

    /// Whether a datagram of the socket to the peer's port 5000 comes out of the device.
    fn carries(&self, socket: &UdpSocket) -> bool {
        let (_, remote) = ENDS[usize::from(socket.local_addr().unwrap().is_ipv6())];
        _ = socket.send_to(b"outgoing", end(remote, 5000));
        let mut packet = [0; 1500];
        let mut has_come = false;
        while let Ok(length) = (&self.file).read(&mut packet) {
            has_come |= packet[..length].ends_with(b"outgoing");
        }
        has_come
    }
}

fn open_device(mode: libc::c_int) -> File {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open("/dev/net/tun")
        .unwrap();
    // SAFETY: all zeroes is a valid request.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (place, byte) in request.ifr_name.iter_mut().zip(b"tun0") {
        *place = *byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (mode | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the request is alive, and has the type that this ioctl takes.
    assert_eq!(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &request) }, 0);
    file
}

fn open_ipsec_stand_in() -> File {
    let file = open_device(libc::IFF_TAP);
    world::ip(&["link", "set", "tun0", "address", "02:00:00:00:00:01", "arp", "off"]);
    let link_type = libc::c_ulong::from(libc::ARPHRD_NONE);
    // SAFETY: this ioctl takes a number.
    assert_eq!(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETLINK, link_type) }, 0);
    file
}

/// Runs the test in a world of its own for each layout.
fn with_each_layout(test: fn(&World, &Tunnel)) {
    for layout in [Layout::Plain, Layout::Ipsec] {
        println!("layout {layout:?}");
        world::run(move |world| test(world, &Tunnel::new(world, layout)));
    }
}

/// Returns the frame that samples and captures show for a datagram of [`Tunnel::delivers`].
fn shown_frame(remote: &str, local: &str, port: u16) -> Vec<u8> {
    let mut frame = udp(end(remote, 5000), end(local, port));
    frame[..12].fill(0);
    frame
}

fn socket(address: &str, port: u16) -> UdpSocket {
    let socket = UdpSocket::bind(end(address, port)).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    socket
}

fn on_tunnel(name: &str, hook: Hook, rules: Vec<Rule>) -> Filter {
    Filter { hook, ..filter(name, &["tun0"], rules) }
}

#[test]
fn rejected_packets_are_answered_in_both_directions() {
    world::run(|world| {
        let tunnel = Tunnel::new(world, Layout::Plain);
        let filters = [("in", Hook::Xdp), ("out", Hook::TcEgress)]
            .map(|(name, hook)| on_tunnel(name, hook, vec![reject_port()]));
        tunnel.apply(&mut world.open(), &filters);
        for ((node, remote), quoted) in ENDS.into_iter().zip([28, 48]) {
            assert_refused(end(remote, CLOSED_PORT));

            let _server = socket(node, CLOSED_PORT);
            let request = udp(end(remote, 5000), end(node, CLOSED_PORT));
            let mut answer = [0; 1500];
            world::eventually("an error that quotes the datagram", || {
                (&tunnel.file).write_all(&request[ETHERNET..]).unwrap();
                let length = (&tunnel.file).read(&mut answer).unwrap_or(0);
                length == 2 * quoted && answer[..length].ends_with(&request[ETHERNET..][..quoted])
            });
        }
    });
}

#[test]
fn filters_of_both_incoming_hooks_drop_packets() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        let early = on_tunnel("early", Hook::Xdp, vec![drop_port(7)]);
        tunnel.apply(&mut datapath, &[early, on_tunnel("late", Hook::TcIngress, vec![drop_port(8)])]);
        for (local, _) in ENDS {
            assert_eq!(
                [7, 8, 9].map(|port| tunnel.delivers(&socket(local, port))),
                [false, false, true],
                "{local}"
            );
        }
    });
}

#[test]
fn the_priority_orders_the_filters_of_both_incoming_hooks() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        let open = on_tunnel("open", Hook::TcIngress, vec![Rule { action: Action::Pass, ..drop_port(7) }]);
        for (priority, is_open) in [(101, false), (99, true)] {
            let closed = Filter { priority, ..on_tunnel("closed", Hook::Xdp, vec![drop_port(7)]) };
            tunnel.apply(&mut datapath, &[closed, open.clone()]);
            assert_eq!(tunnel.delivers(&socket(ENDS[0].0, 7)), is_open, "priority {priority}");
        }
    });
}

#[test]
fn replies_pass_in_both_directions() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        let allow_list = |name, hook, matches| Filter {
            allow_established: true,
            default_action: Action::Drop,
            ..on_tunnel(name, hook, vec![rule("allowed", Action::Pass, matches)])
        };
        let port = |number| vec![PortRange { first: number, last: number }];
        let incoming = allow_list("in", Hook::Xdp, Match { destination_ports: port(53), ..Match::default() });
        let outgoing =
            allow_list("out", Hook::TcEgress, Match { source_ports: port(54), ..Match::default() });
        tunnel.apply(&mut datapath, &[incoming, outgoing]);
        for (local, _) in ENDS {
            let server = socket(local, 53);
            assert_eq!(
                [tunnel.carries(&server), tunnel.delivers(&server), tunnel.carries(&server)],
                [false, true, true]
            );
            let client = socket(local, 54);
            assert_eq!(
                [tunnel.delivers(&client), tunnel.carries(&client), tunnel.delivers(&client)],
                [false, true, true]
            );
        }
        assert_eq!(datapath.drift(&tunnel.interfaces), []);
    });
}

#[test]
fn a_drop_sample_has_an_ethernet_header_without_addresses() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        tunnel.apply(&mut datapath, &[on_tunnel("edge", Hook::Xdp, vec![drop_port(7)])]);
        datapath.sample_drops(Duration::from_secs(60)).unwrap();
        for (local, remote) in ENDS {
            assert!(!tunnel.delivers(&socket(local, 7)));
            let expected = shown_frame(remote, local, 7);
            let sample = datapath.dropped().unwrap().packets.remove(0);
            assert_eq!((sample.length as usize, sample.bytes), (expected.len(), expected));
        }
    });
}

#[test]
fn a_match_program_finds_the_ports() {
    const LOAD_16_BITS: u16 = 0x28;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    with_each_layout(|world, tunnel| {
        let instructions = vec![
            ClassicInstruction(LOAD_16_BITS, 0, 0, PORT_OFFSET),
            ClassicInstruction(JUMP_IF_EQUAL, 0, 1, 7),
            ClassicInstruction(RETURN, 0, 0, 1),
            ClassicInstruction(RETURN, 0, 0, 0),
        ];
        let mut matches = Match::default();
        matches.patterns.pcap = Some(PcapFilter { expression: "ether[36:2] = 7".into(), instructions });
        let mut datapath = world.open();
        tunnel
            .apply(&mut datapath, &[on_tunnel("edge", Hook::Xdp, vec![rule("pcap", Action::Drop, matches)])]);
        assert_eq!([7, 8].map(|port| tunnel.delivers(&socket(ENDS[0].0, port))), [false, true]);
    });
}

#[test]
fn a_capture_has_the_packets_that_its_expression_matches() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        tunnel.apply(&mut datapath, &[on_tunnel("edge", Hook::Xdp, vec![drop_port(7)])]);
        let instructions = vec![
            Instruction::Load { to: Var(4), bytes: 2, base: None, offset: PORT_OFFSET },
            Instruction::JumpIf { left: Var(4), relation: Relation::Equal, right: 9.into(), target: 3 },
            Instruction::Return(0.into()),
            Instruction::Return(1.into()),
        ];
        let options =
            CaptureOptions { expression: Some(Program { instructions }), ..CaptureOptions::default() };
        let capture = Arc::new(Capture::new(options).unwrap());
        capture.run_for(Duration::from_secs(60)).unwrap();
        datapath.set_capture(Some(capture.clone())).unwrap();
        datapath.interfaces_changed(&tunnel.interfaces).unwrap();

        let (local, remote) = ENDS[0];
        assert!(tunnel.delivers(&socket(local, 8)));
        assert!(tunnel.delivers(&socket(local, 9)));
        let batch = capture.take(usize::MAX).unwrap();
        let frames: Vec<Vec<u8>> = batch.packets.iter().map(|packet| packet.bytes.to_vec()).collect();
        assert_eq!(frames, [shown_frame(remote, local, 9)]);
    });
}

#[test]
fn policies_that_need_xdp_are_rejected_and_the_others_run() {
    with_each_layout(|world, tunnel| {
        let mut datapath = world.open();
        let challenge =
            on_tunnel("challenge", Hook::Xdp, vec![rule("syn", Action::Challenge, Match::default())]);
        let plan =
            compile(&[protection(&["tun0"]), challenge, on_tunnel("edge", Hook::Xdp, vec![drop_port(7)])]);
        for outcome in datapath.apply(&plan, &tunnel.interfaces).unwrap().policies {
            let reasons: Vec<&str> = outcome.problems.iter().map(|problem| problem.reason.name()).collect();
            let expected: &[&str] = if outcome.policy.name == "edge" { &[] } else { &["NoEthernet"] };
            assert_eq!(reasons, expected, "{}", outcome.policy.name);
        }
        assert!(!tunnel.delivers(&socket(ENDS[0].0, 7)));
    });
}

fn on_every_outward(rules: Vec<Rule>) -> Filter {
    Filter { interfaces: Interfaces::every_outward(), ..filter("edge", &[], rules) }
}

#[test]
fn a_filter_without_interfaces_runs_its_rules_without_challenges() {
    world::run(|world| {
        let mut tunnel = Tunnel::new(world, Layout::Plain);
        let mut datapath = world.open();
        let plan = compile(&[on_every_outward(vec![
            rule("syn", Action::Challenge, Match::default()),
            drop_port(7),
        ])]);
        for (is_uplink, warnings) in [(false, &[][..]), (true, &["NoEthernet"])] {
            tunnel.interfaces[0].default_route = is_uplink;
            let outcome = datapath.apply(&plan, &tunnel.interfaces).unwrap().policies.remove(0);
            assert_eq!(outcome.problems, []);
            assert_eq!(Vec::from_iter(outcome.notes.iter().map(|note| note.reason.name())), warnings);
            assert_eq!([7, 8].map(|port| tunnel.delivers(&socket(ENDS[0].0, port))), [false, true]);
        }
    });
}

#[test]
fn a_filter_without_interfaces_limits_rates_without_bans() {
    world::run(|world| {
        let tunnel = Tunnel::new(world, Layout::Plain);
        let mut datapath = world.open();
        let limit = RateLimit {
            rate: Rate::PacketsPerHour(1),
            burst: 1,
            per: LimitKey::Source,
            ban_seconds: Some(60),
        };
        let limited = Rule { action: Action::RateLimit(limit), ..drop_port(7) };
        let never_banned = KernelSet::make(Hash::default(), AddressSet::default()).unwrap();
        datapath.offer_sets([(NEVER_BANNED.to_owned(), Arc::new(never_banned))].into());
        tunnel.apply(&mut datapath, &[on_every_outward(vec![limited])]);
        assert_eq!([7, 7, 8].map(|port| tunnel.delivers(&socket(ENDS[0].0, port))), [true, false, true]);
    });
}
