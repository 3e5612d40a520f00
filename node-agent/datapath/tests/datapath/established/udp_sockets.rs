//! Tests that a connected UDP socket is established only if the node has sent on its flow.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use sluice_datapath::Datapath;
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction::{Drop, Pass};
use sluice_policy::Hook;

use super::peer::{ENDS, Link, end, error, host, udp};
use super::{closed, counted};
use crate::plans::compile;
use crate::world;

struct Client {
    socket: UdpSocket,
    here: SocketAddr,
    there: SocketAddr,
}

impl Client {
    fn connect((local, remote): (&str, &str), local_port: u16) -> Client {
        let here = end(local, local_port);
        let there = end(remote, 5_004);
        let socket = UdpSocket::bind(here).unwrap();
        socket.connect(there).unwrap();
        Client { socket, here, there }
    }

    fn request(&self) -> Vec<u8> {
        udp(self.here, self.there)
    }

    fn reply(&self) -> Vec<u8> {
        udp(self.there, self.here)
    }
}

/// A packet socket sees a frame before tc does, so only the counter shows the verdict at both hooks.
fn is_established(datapath: &Datapath, link: &Link, frame: &[u8]) -> bool {
    let passed = || counted(datapath, "_established").0;
    let before = passed();
    link.passes(frame);
    passed() > before
}

fn seed(datapath: &mut Datapath, now: Instant) {
    datapath.seed_flow_table(now).unwrap().join().unwrap();
}

#[test]
fn a_socket_receives_only_after_it_has_sent() {
    for hook in [Hook::Xdp, Hook::TcIngress] {
        world::run(move |world| {
            let (eth, peer) = host(world);
            let mut datapath = world.open();
            datapath.apply(&compile(&[closed(hook)]), &eth).unwrap();
            seed(&mut datapath, Instant::now());
            let link = Link::of(&peer);
            for ends in ENDS {
                let client = Client::connect(ends, 20_000);
                let exceeded = error(client.there, client.here, false, &client.request());
                assert!(!is_established(&datapath, &link, &client.reply()), "{hook:?}");
                assert!(!is_established(&datapath, &link, &exceeded), "{hook:?}");

                // The server's socket keeps the peer from answering with an ICMP error.
                let there = client.there;
                let server = peer.there(move || UdpSocket::bind(there).unwrap());
                server.set_read_timeout(Some(super::TIMEOUT)).unwrap();
                client.socket.send(b"request").unwrap();
                server.recv(&mut [0; 16]).unwrap();
                assert!(is_established(&datapath, &link, &client.reply()), "{hook:?}");
                assert!(is_established(&datapath, &link, &exceeded), "{hook:?}");
            }
        });
    }
}

#[test]
fn only_a_socket_that_is_older_than_the_recorder_need_not_send() {
    world::run(|world| {
        let (eth, peer) = host(world);
        let older = ENDS.map(|ends| Client::connect(ends, 20_000));
        let mut datapath = world.open();
        datapath.apply(&compile(&[closed(Hook::Xdp)]), &eth).unwrap();
        let link = Link::of(&peer);
        let receives = |client: &Client| link.passes(&client.reply());
        assert!(older.iter().all(receives), "before the table is complete");

        let now = Instant::now();
        seed(&mut datapath, now);
        let newer = ENDS.map(|ends| Client::connect(ends, 20_001));
        seed(&mut datapath, now + Duration::from_hours(1));
        assert!(older.iter().all(receives));
        assert!(!newer.iter().any(receives));
    });
}

#[test]
fn an_idle_flow_stays_open_while_it_has_its_socket() {
    const START: Duration = Duration::from_secs(1_000);
    world::run(|world| {
        let (eth, _peer) = host(world);
        let plan = compile(&[closed(Hook::Xdp)]);
        for ends in ENDS {
            let idle = Client::connect(ends, 20_000);
            let silent = Client::connect(ends, 20_001);
            let without_socket = end(ends.0, 20_002);
            let replies = [idle.reply(), silent.reply(), udp(idle.there, without_socket)];
            for without_fast_path in [false, true] {
                let spec =
                    LoadSpec { without_fast_path, has_test_clock: true, ..LoadSpec::everything(&plan) };
                let loaded = load(&plan, &spec).unwrap();
                loaded.set_clock(START).unwrap();
                loaded.record_sent(&[idle.request(), udp(without_socket, idle.there)]).unwrap();

                loaded.set_clock(START + Duration::from_hours(5)).unwrap();
                // This summarises the table again, which leaves the expired entries out.
                loaded.record_sent(&[]).unwrap();
                let verdicts =
                    replies.each_ref().map(|reply| loaded.run_live(reply, eth[0].ifindex).unwrap().0);
                assert_eq!(
                    verdicts,
                    [Pass, Drop, Drop],
                    "{ends:?}, without the fast path: {without_fast_path}"
                );
            }
        }
    });
}
