//! A node with a four-queue veth, the example consumer, and datagrams that their source port identifies.

use std::net::UdpSocket;
use std::ops::Range;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::simple;
use sluice_proto::v1::PolicyStatus;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, eventually};
use tempfile::TempDir;

pub const PATIENCE: Duration = Duration::from_secs(30);
const CONSUMER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/af-xdp-consumer.py");

pub struct Node {
    pub fleet: Fleet,
    directory: TempDir,
}

impl Node {
    /// Starts a node whose filter on `eth1` has these further lines in its spec.
    pub fn start(prefix: &str, spec: &str) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let fleet = Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap();
        let mut node = Node { fleet, directory };
        let (queues, hub) = ("numrxqueues 4 numtxqueues 4", node.fleet.hub.name());
        ip(node.netns(), &format!("link add eth1 {queues} type veth peer name wire {queues} netns {hub}"));
        take_test_address(node.netns(), "eth1");
        // Without an IPv6 address, the hub sends only the test's frames.
        ip(&node.fleet.hub, "link set wire addrgenmode none; link set wire up");
        node.write(spec);
        node.fleet.start().unwrap();
        node
    }

    pub fn netns(&self) -> &Netns {
        &self.fleet.edges[0].netns
    }

    pub fn write(&self, spec: &str) {
        let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: share}\nspec:";
        self.fleet
            .write_policy("share.yaml", &format!("{head}\n  interfaces: {{names: [eth1]}}{spec}"))
            .unwrap();
    }

    #[track_caller]
    pub fn wait_for_status(&self, is_wanted: impl Fn(&PolicyStatus) -> bool) -> PolicyStatus {
        let status = || self.fleet.statuses().ok()?.pop();
        let found = eventually(PATIENCE, || {
            std::thread::sleep(Duration::from_millis(50));
            Ok(status().filter(&is_wanted))
        });
        found.unwrap_or_else(|_| panic!("the status stays {:?}{}", status(), self.fleet.log_tails()))
    }

    pub fn counted(&self, rule: &str, verdict: &str) -> u64 {
        let counters = self.fleet.counters().unwrap_or_default().into_iter().flat_map(|node| node.counters);
        counters
            .filter(|found| found.rule == rule && found.verdict == verdict)
            .map(|found| found.packets)
            .sum()
    }

    #[track_caller]
    pub fn assert_counted(&self, rule: &str, verdict: &str, expected: u64) {
        _ = eventually(PATIENCE, || Ok((self.counted(rule, verdict) >= expected).then_some(())));
        assert_eq!(self.counted(rule, verdict), expected, "{rule} {verdict}: {:?}", self.fleet.counters());
    }

    /// Sends datagrams for at most a minute.
    pub fn flood(&self, port: u16) -> Sender {
        let frame = datagram(1000, port);
        Sender::start(&self.fleet.hub, "wire", 10_000, 600_000, move |_, buffer| {
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        })
    }

    /// Sends one datagram from each source port.
    pub fn send(&self, sources: Range<u16>, port: u16) {
        let count = sources.len() as u64;
        let sender = Sender::start(&self.fleet.hub, "wire", 5000, count, move |number, buffer| {
            let frame = datagram(sources.start + number as u16, port);
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        });
        assert_eq!(sender.finish().unwrap(), count);
    }

    /// Starts the example on all queues, and waits until it has registered.
    pub fn consumer(&self, name: &str) -> Consumer {
        let mut command = self.netns().command("python3");
        command.args([CONSUMER, name, "eth1", "--hex", "--agent"]).arg(self.fleet.state(0).join("xsk.sock"));
        let logs = tempfile::tempdir_in(self.directory.path()).unwrap().keep();
        let process = Process::start("consumer", &logs, command).unwrap();
        let registered = format!("registered {name} on eth1, queues [0, 1, 2, 3]");
        eventually(PATIENCE, || Ok(process.log().contains(&registered).then_some(())))
            .unwrap_or_else(|_| panic!("{}{}", process.log(), self.fleet.log_tails()));
        Consumer { process }
    }
}

pub struct Consumer {
    pub process: Process,
}

impl Consumer {
    /// Waits for `count` packets. Returns the queue and source port of all packets so far, ordered by port, and asserts that
    /// each is an unchanged datagram to `port`.
    pub fn packets(&self, port: u16, count: usize) -> Vec<(u32, u16)> {
        let has_all = || self.process.log().matches('\n').count() > count;
        _ = eventually(PATIENCE, || Ok(has_all().then_some(())));
        let parse = |line: &str| {
            let words: Vec<&str> = line.split([' ', ':', '.']).collect();
            let (queue, source) = (words[1].parse().unwrap(), words[8].parse().unwrap());
            let frame = datagram(source, port);
            let flow = format!("UDP 10.81.0.1.{source} > 10.81.0.2.{port}");
            assert_eq!(line, format!("queue {queue}: {flow}, {} bytes {}", frame.len(), hex::encode(&frame)));
            (queue, source)
        };
        let mut packets: Vec<(u32, u16)> = self.process.log().lines().skip(1).map(parse).collect();
        packets.sort_by_key(|(_, source)| *source);
        packets
    }

    #[track_caller]
    pub fn assert_received(&self, port: u16, sources: Range<u16>) {
        let found: Vec<u16> =
            self.packets(port, sources.len()).into_iter().map(|(_, source)| source).collect();
        assert_eq!(found, Vec::from_iter(sources));
    }
}

/// An ordinary UDP socket, which shows what the network stack receives.
pub struct Listener(UdpSocket);

impl Listener {
    pub fn open(netns: &Netns, port: u16) -> Listener {
        let socket = netns.spawn(move || UdpSocket::bind(("0.0.0.0", port))).join().unwrap().unwrap();
        setsockopt(&socket, RcvBufForce, &(4 << 20)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Listener(socket)
    }

    /// Waits for `count` datagrams, and returns the sorted source ports of all that have arrived since the last call.
    pub fn take(&self, count: usize) -> Vec<u16> {
        let next = |index| {
            self.0.set_nonblocking(index >= count).unwrap();
            Some(self.0.recv_from(&mut [0]).ok()?.1.port())
        };
        let mut sources: Vec<u16> = (0..).map_while(next).collect();
        sources.sort_unstable();
        sources
    }

    #[track_caller]
    pub fn assert_received(&self, sources: Range<u16>) {
        assert_eq!(self.take(sources.len()), Vec::from_iter(sources));
    }

    #[track_caller]
    pub fn assert_empty(&self) {
        assert_eq!(self.take(0), [0u16; 0]);
    }
}

/// Gives an interface the addresses that the test's datagrams go to.
pub fn take_test_address(netns: &Netns, interface: &str) {
    ip(
        netns,
        &format!("link set {interface} address 02:00:00:00:00:02 up; addr add 10.81.0.2/24 dev {interface}"),
    );
}

/// Runs `ip` commands that are separated by semicolons.
pub fn ip(netns: &Netns, commands: &str) {
    for command in commands.split(';') {
        netns.ip(&command.split_whitespace().collect::<Vec<_>>()).unwrap();
    }
}

fn datagram(source: u16, port: u16) -> Vec<u8> {
    simple::udp([2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2], [10, 81, 0, 1], [10, 81, 0, 2], source, port)
}
