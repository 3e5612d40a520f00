//! Tests the bans of rate limits for both IP families, with and without the fast path.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;
use sluice_abi::{SharedMap, ban};
use sluice_datapath::BanTable;
use sluice_datapath::test_run::XdpAction;
use sluice_plan::{NEVER_BANNED, NodePlan};
use sluice_policy::{Action, LimitKey, Match, Mode, PortRange, Rate, RateLimit, Rule};

use super::node::Node;
use super::sequence::{Kind, Packet};
use crate::plans::{compile, filter, rule};
use crate::world;

const BURST: usize = 3;
const PORT: u16 = 5060;
const ADMINISTRATOR: u32 = 200;
const SECOND: Duration = Duration::from_secs(1);

struct Server {
    node: Node,
    plan: NodePlan,
    is_v6: bool,
}

fn banning(per: LimitKey, seconds: u32) -> Rule {
    let limit =
        RateLimit { rate: Rate::PacketsPerSecond(10), burst: BURST as u64, per, ban_seconds: Some(seconds) };
    let destination_ports = vec![PortRange { first: PORT, last: PORT }];
    rule("sip", Action::RateLimit(limit), Match { destination_ports, ..Match::default() })
}

fn plan(rule: Rule) -> NodePlan {
    compile(&[filter("edge", &["eth0"], vec![rule])])
}

fn with_servers(rule: Rule, test: fn(&mut Server)) {
    world::run(move |world| {
        let (ingress, plan) = (world.veth("eth0").ifindex, plan(rule));
        for (is_v6, without_fast_path) in [(false, false), (true, false), (false, true)] {
            let mut server =
                Server { node: Node::of_plan(&plan, without_fast_path, ingress), plan: plan.clone(), is_v6 };
            let exempt = [IpNet::from(server.address(ADMINISTRATOR))].into_iter().collect();
            server.node.loaded.put_sets(&plan, &[(NEVER_BANNED.to_owned(), exempt)].into()).unwrap();
            test(&mut server);
        }
    });
}

impl Server {
    /// Each IPv6 host has a /64 of its own.
    fn address(&self, host: u32) -> IpAddr {
        match self.is_v6 {
            true => Ipv6Addr::from_bits(0x2001_0db8 << 96 | u128::from(host) << 64).into(),
            false => Ipv4Addr::from_bits(0xc612_0000 + host).into(),
        }
    }

    /// Returns the prefix that `per: Source` bans.
    fn source(&self, host: u32) -> IpNet {
        IpNet::new(self.address(host), if self.is_v6 { 64 } else { 32 }).unwrap()
    }

    fn datagram(&self, host: u32) -> Packet {
        Packet {
            remote: self.address(host),
            remote_port: 40_000,
            local: self.address(0),
            port: PORT,
            kind: Kind::Datagram,
        }
    }

    fn passed(&mut self, packet: Packet, count: usize) -> usize {
        (0..count).filter(|_| self.node.receive(packet) == XdpAction::Pass).count()
    }

    fn offend(&mut self, host: u32) {
        assert_eq!(self.passed(self.datagram(host), BURST + 1), BURST);
    }

    fn serves(&mut self, host: u32) -> bool {
        self.passed(self.datagram(host), 1) == 1
    }

    fn table<'a>(&'a self, plan: &'a NodePlan) -> BanTable<'a> {
        BanTable::new(self.node.loaded.shared(SharedMap::Bans).unwrap(), plan, self.node.now)
    }

    /// Returns each prefix with its seconds left.
    fn bans(&self) -> Vec<(IpNet, u64)> {
        let bans = self.table(&self.plan).select(|_| true, false).unwrap();
        bans.iter().map(|ban| (ban.prefix, ban.left.as_secs())).collect()
    }
}

#[test]
fn a_ban_drops_the_rules_packets_until_it_expires_or_is_lifted() {
    with_servers(banning(LimitKey::Source, 60), |server| {
        server.offend(1);
        assert_eq!(server.passed(server.datagram(2), BURST), BURST);
        server.node.wait(59 * SECOND);
        assert_eq!([1, 2].map(|host| server.serves(host)), [false, true]);
        assert_eq!(server.passed(Packet { port: 443, ..server.datagram(1) }, 1), 1);
        assert_eq!(server.bans(), [(server.source(1), 1)]);
        server.node.wait(SECOND);
        assert_eq!(server.bans(), []);

        server.offend(1);
        assert_eq!(server.table(&server.plan).select(|_| true, true).unwrap().len(), 1);
        assert_eq!(server.bans(), []);
        // The source has its whole burst again.
        server.offend(1);

        server.table(&plan(banning(LimitKey::Source, 5))).follow_plan().unwrap();
        assert_eq!(server.bans(), [(server.source(1), 5)]);
        server.table(&NodePlan::default()).follow_plan().unwrap();
        server.node.wait(SECOND);
        assert!(server.serves(1));
    });
}

#[test]
fn a_link_local_neighbour_is_limited_but_not_banned() {
    world::run(|world| {
        let plan = plan(banning(LimitKey::Source, 60));
        let node = Node::of_plan(&plan, false, world.veth("eth0").ifindex);
        let mut server = Server { node, plan, is_v6: true };
        let of_neighbour = Packet { remote: "fe80::7".parse().unwrap(), ..server.datagram(1) };
        assert_eq!(server.passed(of_neighbour, BURST + 1), BURST);
        server.offend(1);
        assert_eq!(server.bans(), [(server.source(1), 60)]);
    });
}

#[test]
fn a_ban_covers_the_other_addresses_of_an_ipv6_source() {
    world::run(|world| {
        let plan = plan(banning(LimitKey::Source, 60));
        let node = Node::of_plan(&plan, false, world.veth("eth0").ifindex);
        let mut server = Server { node, plan, is_v6: true };
        server.offend(1);
        server.node.wait(SECOND);

        let other_address = Packet { remote: "2001:db8:0:1:8000::7".parse().unwrap(), ..server.datagram(1) };
        assert_eq!(server.passed(other_address, 1), 0);
        assert!(server.serves(2));
    });
}

#[test]
fn an_administrator_is_only_limited_even_within_a_banned_prefix() {
    with_servers(banning(LimitKey::SourcePrefix { v4: 24, v6: 56 }, 60), |server| {
        server.offend(ADMINISTRATOR);
        assert_eq!(server.bans(), []);
        server.node.wait(SECOND);
        server.offend(1);
        server.node.wait(SECOND);
        assert_eq!([2, ADMINISTRATOR, 257].map(|host| server.serves(host)), [false, true, true]);
        assert_eq!(
            server.bans(),
            [(IpNet::new(server.address(0), if server.is_v6 { 56 } else { 24 }).unwrap(), 59)]
        );
    });
}

#[test]
fn a_forged_flood_does_not_use_up_the_rate_of_the_real_sources_flows() {
    with_servers(banning(LimitKey::Source, 60), |server| {
        let forged = server.datagram(1);
        let real = [Kind::Datagram, Kind::Segment].map(|kind| Packet { remote_port: 50_000, kind, ..forged });
        // The server answers the first forged datagrams too.
        real.into_iter().chain([forged]).for_each(|packet| server.node.send(packet));
        server.passed(forged, 4 * BURST);
        for step in 1..200 {
            server.node.wait(SECOND / 50);
            let new = [Kind::Datagram, Kind::Syn(1), Kind::Segment].map(|kind| Packet {
                remote_port: step,
                kind,
                ..forged
            });
            assert!(
                new.into_iter().chain([forged]).all(|packet| server.passed(packet, 1) == 0),
                "step {step}"
            );
            assert!(step % 12 != 0 || real.map(|packet| server.passed(packet, 1)) == [1, 1], "step {step}");
        }
    });
}

#[test]
fn many_answered_forged_flows_take_nothing_from_a_conversation() {
    with_servers(banning(LimitKey::Source, 60), |server| {
        let real = server.datagram(1);
        for _ in 0..2 {
            server.node.send(real);
            server.node.wait(2 * SECOND);
        }
        let (forged, mut answered) =
            (Vec::from_iter((1..30).map(|remote_port| Packet { remote_port, ..real })), 0);
        forged.iter().for_each(|packet| server.node.send(*packet));
        for step in 0..50 {
            for packet in forged.iter().cycle().skip(step * BURST).take(forged.len()) {
                if server.passed(*packet, 1) == 1 {
                    server.node.send(*packet);
                    answered += 1;
                }
            }
            assert!(server.serves(1), "step {step}");
            server.node.wait(SECOND / 5);
        }
        assert!(answered <= 100 + BURST, "{answered}");
    });
}

#[test]
fn forged_offenders_neither_end_earlier_bans_nor_prevent_new_ones() {
    with_servers(banning(LimitKey::Source, 3_600), |server| {
        (1..100).for_each(|host| server.offend(host));
        let capacity = ban::GROUPS * ban::WAYS as u32;
        for host in 1_000..1_000 + 2 * capacity {
            server.node.wait(SECOND / 200);
            server.offend(host);
        }
        assert!(server.bans().len() as u32 > capacity * 95 / 100);
        server.offend(100);
        server.node.wait(SECOND);
        assert!((1..=100).all(|host| !server.serves(host)) && (101..1_000).all(|host| server.serves(host)));
    });
}

#[test]
fn an_audited_ban_drops_nothing() {
    with_servers(Rule { mode: Mode::Audit, ..banning(LimitKey::Source, 60) }, |server| {
        assert_eq!(server.passed(server.datagram(1), 10), 10);
        assert!(server.table(&server.plan).select(|_| true, false).unwrap()[0].is_audited);
        assert_eq!(server.table(&plan(banning(LimitKey::Source, 60))).select(|_| true, false).unwrap(), []);
    });
}
