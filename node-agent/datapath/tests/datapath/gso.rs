//! Tests the tc hooks with TCP segments that the network stack merges into one packet (GSO, GRO).
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use sluice_abi::Counter;
use sluice_datapath::Datapath;
use sluice_policy::{Action, Filter, Hook, LimitKey, Mark, Match, PortRange, Rate, RateLimit, Rule};

use crate::established::peer::{ENDS, Peer, end, host};
use crate::plans::{compile, filter, rule};
use crate::world::{self, World, command};

const PORT: u16 = 5000;
/// The number of bytes to send over the connection.
const BYTES: usize = 4 << 20;
const ETHERNET: u64 = 14;
/// IPv4 without options, TCP with timestamps.
const HEADERS: u64 = ETHERNET + 20 + 32;
/// The longest frame that is one segment.
const SEGMENT: u16 = 14 + 1500;
/// The rate limit's burst in packets, which is less than the connection's number of segments.
const BURST: u64 = 1000;
const MARK: u32 = 0x10;

fn rules() -> Vec<Rule> {
    let longer = Match { length: vec![SEGMENT + 1..=u16::MAX], ..to_port() };
    let limit =
        RateLimit { rate: Rate::PacketsPerSecond(1), burst: BURST, per: LimitKey::Rule, ban_seconds: None };
    let mark = Action::Mark(Mark { value: MARK, mask: 0xff });
    vec![
        rule("all", Action::Count, to_port()),
        rule("longer", Action::Count, longer),
        rule("limit", Action::RateLimit(limit), to_port()),
        rule("mark", mark, to_port()),
    ]
}

fn to_port() -> Match {
    let port = PortRange { first: PORT, last: PORT };
    Match { protocols: vec![6], destination_ports: vec![port], ..Match::default() }
}

/// A tc filter that counts the segments and bytes of marked packets in one direction.
struct Oracle(&'static str);

impl Oracle {
    fn at(direction: &'static str, world: &World) -> Oracle {
        const MARKED: u32 = 0xffff_f000 + 20;
        let program = format!("5,32 0 0 {MARKED},84 0 0 255,21 0 1 {MARK},6 0 0 4294967295,6 0 0 0");
        world.veth("copies");
        command("tc", &["qdisc", "add", "dev", "eth0", "clsact"]);
        let filter =
            ["filter", "add", "dev", "eth0", direction, "protocol", "all", "bpf", "bytecode", &program];
        let copy = ["action", "mirred", "egress", "mirror", "dev", "copies"];
        command("tc", &[&filter[..], &copy].concat());
        Oracle(direction)
    }

    fn counted(&self) -> Counter {
        let output =
            Command::new("tc").args(["-s", "filter", "show", "dev", "eth0", self.0]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let line = text.lines().find_map(|line| line.trim().strip_prefix("Sent ")).expect("statistics");
        let words: Vec<&str> = line.split_whitespace().collect();
        Counter { bytes: words[0].parse().unwrap(), packets: words[2].parse().unwrap() }
    }
}

/// Returns the rule's count of packets that continued to the next rule.
fn counted(datapath: &Datapath, name: &str) -> Counter {
    let counters = datapath.counters().unwrap();
    counters.into_iter().find(|(key, _)| key.name == name).expect("a counter").1.continued
}

/// Transfers `BYTES` from the node to the peer, or in the opposite direction.
fn send(peer: &Peer, is_outgoing: bool) {
    let (node, remote) = ENDS[0];
    let listen = |address: &'static str| TcpListener::bind(end(address, PORT)).unwrap();
    let connect = |address: &'static str| TcpStream::connect(end(address, PORT)).unwrap();
    let (mut client, server) = if is_outgoing {
        let server = peer.there(move || listen(remote));
        (connect(remote), server)
    } else {
        let server = listen(node);
        (peer.there(move || connect(node)), server)
    };
    let mut served = server.accept().unwrap().0;
    let sender = std::thread::spawn(move || client.write_all(&vec![7; BYTES]).unwrap());
    let mut received = Vec::new();
    served.read_to_end(&mut received).unwrap();
    sender.join().unwrap();
    assert_eq!(received.len(), BYTES);
}

#[test]
fn merged_segments_are_counted_limited_and_marked_as_one_packet() {
    for (hook, direction) in [(Hook::TcIngress, "ingress"), (Hook::TcEgress, "egress")] {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let oracle = Oracle::at(direction, world);
            let mut datapath = world.open();
            datapath.apply(&compile(&[Filter { hook, ..filter("edge", &["eth0"], rules()) }]), &eth).unwrap();
            send(&peer, hook == Hook::TcEgress);
            let [all, longer, limit, mark] =
                ["all", "longer", "limit", "mark"].map(|name| counted(&datapath, name));
            let segments = oracle.counted();
            assert!(longer.packets > 0, "none was merged: {all:?}");
            assert_eq!([limit, mark], [all; 2], "a merged packet counts once");
            assert!(segments.packets > BURST && segments.packets > all.packets, "{segments:?}");
            // At ingress, tc counts bytes from the IP header on. Linux 6.18 counts the headers once per
            // packet there, and 7.3 once per segment. At egress, both count them once per segment.
            let of_segments = all.bytes + (segments.packets - all.packets) * HEADERS;
            let measured = match hook {
                Hook::TcIngress => {
                    vec![all.bytes - all.packets * ETHERNET, of_segments - segments.packets * ETHERNET]
                }
                _ => vec![of_segments],
            };
            assert!(measured.contains(&segments.bytes), "{segments:?}: {measured:?}");
        });
    }
}
