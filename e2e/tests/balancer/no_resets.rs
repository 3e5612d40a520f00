//! Holds 2,000 connections through every kind of planned change.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;
use sluice_e2e::packets::{Ipv4, tcp};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::echo::Connection;
use super::fixture::PATIENCE;
use super::lan::{Lan, VIPS, backends, check, sh, v4, v6};

const FIRST: usize = 2_000;
/// Opened after each change, so that later changes also meet connections that began in a draining slot.
const ADDED: usize = 100;

/// Connections with the node that first answered each, and those that broke.
#[derive(Default)]
struct Held {
    open: VecDeque<(Connection, usize)>,
    broken: Vec<(usize, String)>,
    exchanges: usize,
}

impl Held {
    /// Sends a line on the next connection, which must come back unchanged from the same node.
    fn exchange_one(&mut self) {
        self.exchanges += 1;
        let Some((mut connection, node)) = self.open.pop_front() else { return };
        match connection.exchange(&self.exchanges.to_string()) {
            Ok(answering) if answering == node => self.open.push_back((connection, node)),
            other => self.broken.push((node, format!("{other:?}"))),
        }
    }
}

struct Test {
    lan: Lan,
    held: Arc<Mutex<Held>>,
    is_done: Arc<AtomicBool>,
    hash: String,
}

impl Test {
    fn start() -> Test {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
        let lan = Lan::open("slnr", &["edge", "", "web", "web", "web"]);
        let test = Test { lan, held: Arc::default(), is_done: Arc::default(), hash: String::new() };
        let (held, is_done) = (test.held.clone(), test.is_done.clone());
        std::thread::spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                held.lock().unwrap().exchange_one();
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        test
    }

    fn set_backends(&mut self, weights: &[(usize, u16)], balancers: u32) {
        let all = weights.iter().flat_map(|&(number, weight)| [(v4(number), weight), (v6(number), weight)]);
        self.lan.write(
            "web",
            json!({"backends": backends(all), "healthCheck": check("tcp", json!({"port": 80}))}),
        );
        let written = Instant::now();
        self.hash = self.lan.fleet.wait_ready("web", balancers, &self.hash, PATIENCE).unwrap().hash;
        println!("all nodes confirmed the backends after {:?}", written.elapsed());
        for (number, _) in weights.iter().filter(|(_, weight)| *weight > 0) {
            VIPS.iter().for_each(|vip| self.lan.wait_served(vip, 80, *number));
        }
    }

    /// Opens more connections, and then uses every one. Returns how many of the new ones each node got.
    fn verify(&self, step: &str, count: usize) -> BTreeMap<usize, usize> {
        let open = move |number: usize| {
            let mut connection =
                Connection::open(SocketAddr::new(VIPS[number % 2].parse().unwrap(), 80), PATIENCE)?;
            connection.exchange("hello").map(|node| (connection, node))
        };
        let new = self
            .lan
            .client
            .spawn(move || (0..count).map(open).collect::<std::io::Result<Vec<_>>>())
            .join()
            .unwrap();
        let new = new.unwrap_or_else(|error| {
            panic!("{step}: a new connection: {error}{}", self.lan.fleet.log_tails())
        });
        let mut shares = BTreeMap::new();
        new.iter().for_each(|(_, node)| *shares.entry(*node).or_default() += 1);
        let mut held = self.held.lock().unwrap();
        held.open.extend(new);
        let assert_intact = |held: &Held| {
            assert!(held.broken.is_empty(), "{step}: {:?}{}", held.broken, self.lan.fleet.log_tails());
        };
        assert_intact(&held);
        for _ in 0..held.open.len() {
            held.exchange_one();
            assert_intact(&held);
        }
        println!("{step}: {} connections, 0 broken; the new ones went to {shares:?}", held.open.len());
        shares
    }

    fn restart_agent(&mut self, number: usize) {
        self.lan.fleet.edges[number - 1].agent.take().unwrap().stop(PATIENCE).unwrap();
        self.verify(&format!("the agent of node {number} is down"), ADDED);
        self.lan.fleet.start_agent(number - 1).unwrap();
    }

    fn relabel(&mut self, number: usize, role: &str, balancers: u32) {
        let edge = &mut self.lan.fleet.edges[number - 1];
        edge.agent.take().unwrap().stop(PATIENCE).unwrap();
        edge.arguments[1] = format!("role={role}");
        self.lan.fleet.start_agent(number - 1).unwrap();
        self.lan.fleet.wait_ready("web", balancers, "", PATIENCE).unwrap();
    }

    /// Returns the balancer node to which the router sends the IPv4 VIP.
    fn owner(&self) -> usize {
        let neighbour = sh(&self.lan.fleet.hub, &format!("ip neigh show {}", VIPS[0]));
        let is_owner = |number: &usize| {
            neighbour.contains(
                &mac(self.lan.node(*number), "eth0").unwrap().map(|byte| format!("{byte:02x}")).join(":"),
            )
        };
        [1, 2].into_iter().find(is_owner).expect("a balancer node answers ARP")
    }

    fn tcp_counter(&self, number: usize, name: &str) -> u64 {
        sh(self.lan.node(number), &format!("nstat -asz TcpExt{name} | awk 'NR > 1 {{print $2}}'"))
            .parse()
            .unwrap()
    }

    /// SYNs from addresses that do not exist fill the listeners' queues, so that the backends use SYN cookies.
    fn flood(&self) -> Sender {
        sh(&self.lan.fleet.hub, "ip route replace blackhole 198.18.0.0/15");
        let router = mac(&self.lan.fleet.hub, "wan").unwrap();
        Sender::start(&self.lan.client, "eth0", 5_000, 200_000, move |number, buffer| {
            let source = Ipv4Addr::from_bits(0xc612_0000 + number as u32 % 0x2_0000);
            let header = Ipv4 { source, destination: VIPS[0].parse().unwrap(), ..Ipv4::default() };
            let mut syn = etherparse::TcpHeader::from_slice(&tcp(40_000, 80, 2)).unwrap().0;
            syn.checksum =
                syn.calc_checksum_ipv4_raw(source.octets(), header.destination.octets(), &[]).unwrap();
            let frame = [&router[..], &header.frame(6, &syn.to_bytes())[6..]].concat();
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        })
    }
}

impl Drop for Test {
    fn drop(&mut self) {
        self.is_done.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_backend_that_dropped_a_syn_does_not_claim_the_connection_later() {
    slot_returns_after_a_dropped_syn(Duration::from_secs(5));
}

#[test]
fn a_backend_that_still_remembers_a_dropped_syn_does_not_reset_the_connection() {
    slot_returns_after_a_dropped_syn(Duration::ZERO);
}

fn slot_returns_after_a_dropped_syn(pause: Duration) {
    let mut test = Test::start();
    let _servers = [3, 4].map(|number| test.lan.serve(number, "::", 80));
    test.set_backends(&[(3, 1)], 1);
    test.set_backends(&[(3, 0), (4, 1)], 1);
    let rule = "ip saddr 198.51.100.2 tcp dport 80 tcp flags syn counter drop";
    sh(
        test.lan.node(4),
        &format!("nft 'table inet lost {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}'"),
    );
    let open = || Connection::open(SocketAddr::new(VIPS[0].parse().unwrap(), 80), PATIENCE).unwrap();
    let opening = test.lan.client.spawn(open);
    test.lan.wait_until("node 4 drops the SYN", || {
        !sh(test.lan.node(4), "nft list ruleset").contains("packets 0")
    });
    test.set_backends(&[(3, 1), (4, 0)], 1);
    test.held.lock().unwrap().open.push_back((opening.join().unwrap(), 3));
    test.verify("the repeated SYN reached another backend", 0);
    sh(test.lan.node(4), "nft delete table inet lost");
    std::thread::sleep(pause);
    test.set_backends(&[(3, 0), (4, 1)], 1);
    test.verify("the slot returns", 0);
}

mod alone {
    use super::*;

    #[test]
    fn no_planned_change_resets_a_connection() {
        let mut test = Test::start();
        let mut servers: BTreeMap<usize, _> =
            [3, 4, 5].map(|number| (number, test.lan.serve(number, "::", 80))).into();
        test.set_backends(&[(3, 1), (4, 1)], 1);
        test.verify("two backends", FIRST);
        let flood = test.flood();
        test.set_backends(&[(3, 1), (4, 1), (5, 1)], 1);
        test.lan.wait_until("the flood fills the new backend's queue", || {
            test.tcp_counter(5, "SyncookiesSent") > 0
        });
        assert!(test.verify("a backend is added during a SYN flood", 3 * ADDED).contains_key(&5));
        flood.stop().unwrap();
        assert_ne!(test.tcp_counter(5, "SyncookiesRecv"), 0, "the flood forced SYN cookies");

        test.set_backends(&[(3, 1), (4, 5), (5, 2)], 1);
        test.verify("the weights change", ADDED);
        test.lan.fleet.edges[1].arguments[1] = "role=edge".to_owned();
        test.lan.fleet.start_agent(1).unwrap();
        test.set_backends(&[(3, 0), (4, 5), (5, 2)], 2);
        assert!(!test.verify("a balancer is added and a backend drains", ADDED).contains_key(&3));
        test.restart_agent(5);
        test.restart_agent(test.owner());
        test.lan.fleet.operator.take().unwrap().kill().unwrap();
        test.lan.fleet.start_operator().unwrap();
        test.set_backends(&[(4, 1), (5, 1)], 2);
        assert!(!test.verify("the operator restarts and a backend is removed", ADDED).contains_key(&3));

        let leaving = test.owner();
        // Like kube-proxy, the node's stack resets connections that it does not know.
        let chain =
            "chain input { type filter hook prerouting priority 0; tcp dport 80 reject with tcp reset; }";
        sh(test.lan.node(leaving), &format!("nft 'table inet proxy {{ {chain}; }}'"));
        test.relabel(leaving, "spare", 1);
        test.verify("a balancer node is deselected", ADDED);
        test.relabel(leaving, "edge", 2);
        test.verify("the node is selected again", ADDED);
        assert_ne!(test.owner(), leaving, "a returning node takes no VIP");

        let (lost, begun) = (test.owner(), Instant::now());
        sh(&test.lan.fleet.hub, &format!("ip link set to-edge-{lost} down"));
        test.lan.wait_until("the other balancer answers", || {
            VIPS.iter().all(|vip| test.lan.ask(vip, 80, 1).is_ok())
        });
        println!("the other balancer took over after {:?}", begun.elapsed());
        assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
        test.verify("a balancer is lost while slots drain", ADDED);

        let own = test.held.lock().unwrap().open.iter().filter(|(_, node)| *node == 5).count();
        servers.remove(&5);
        test.lan.wait_until("the killed backend is out", || test.lan.status("web")["healthy"] == "2/4");
        let mut held = test.held.lock().unwrap();
        (0..held.open.len()).for_each(|_| held.exchange_one());
        assert!(
            held.broken.iter().all(|(node, _)| *node == 5),
            "{:?}",
            held.broken.iter().find(|(node, _)| *node != 5)
        );
        assert_eq!(held.broken.len(), own, "a killed backend costs its own connections");
    }
}
