//! Benchmark cases for the rules that a default XdpProtection arms.
//!
//! The node has a filter, the cluster's address set and 10,000 connections. Its rows include the root program.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU32;
use std::rc::Rc;

use ipnet::IpNet;
use sluice_abi::SharedMap;
use sluice_abi::armed_action::{CHALLENGE, DROP_UNKNOWN, DROP_UNREQUESTED};
use sluice_abi::armed_flags::{NO_TRICKLE, SPARES_REGULARS, TRUNCATES};
use sluice_abi::packet_class::{OTHER, SEGMENT, SYN};
use sluice_address_set::AddressSet;
use sluice_datapath::bench::{Arming, Flows, Repeatable, Sampler};
use sluice_datapath::load::{LoadSpec, Loaded};
use sluice_datapath::test_run::XdpAction::{self, Drop, Pass, Tx};
use sluice_datapath::{ReplyLimits, StandbyRule};
use sluice_e2e::oracle::Node;
use sluice_e2e::packets::place;
use sluice_e2e::packets::typical::{DESTINATION, MAC};
use sluice_frames::clients::dns_query_for;
use sluice_frames::{Ipv4, Ipv6, patched, tcp_with, udp_carrying};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Standby, StandbyDefence};
use sluice_policy::CLUSTER;

use super::defences::segment_to;
use super::sluice::{one_port, port};
use super::{All, Bar, Facts, Label, Row, SAMPLING_RATE, Setup, balancer, loaded_with, protection};

const PORT: u16 = 53;
/// The protocol, the class, the action and the flags of a rule.
type Defence = (u8, u8, u32, u32);
const CHALLENGES: Defence = (TCP, SYN, CHALLENGE, 0);
const SEGMENTS: Defence = (TCP, SEGMENT, DROP_UNKNOWN, 0);

/// A packet that passes goes to another port than the rule's.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    defence: Defence,
    verdict: XdpAction,
    /// A multiple of another row.
    target: Option<(f64, &'static str)>,
}

const CASES: [Case; 7] = [
    Case { name: "innocent packet", defence: SEGMENTS, verdict: Pass, target: None },
    Case {
        name: "UDP at a closed port",
        defence: (UDP, OTHER, DROP_UNREQUESTED, 0),
        verdict: Drop,
        target: None,
    },
    Case { name: "unknown TCP segment", defence: SEGMENTS, verdict: Drop, target: None },
    Case { name: "challenged SYN", defence: CHALLENGES, verdict: Tx, target: None },
    Case { name: "SYN above the reply budget", defence: CHALLENGES, verdict: Drop, target: None },
    Case {
        name: "truncated DNS query",
        defence: (UDP, OTHER, DROP_UNKNOWN, SPARES_REGULARS | TRUNCATES),
        verdict: Tx,
        target: Some((1.0, "armed, challenged SYN")),
    },
    Case {
        name: "junk at an open UDP port",
        defence: (UDP, OTHER, DROP_UNKNOWN, SPARES_REGULARS),
        verdict: Drop,
        target: None,
    },
];

pub fn add_rows(all: &mut All) -> anyhow::Result<()> {
    let (plain, balancing) = (Protected::load(false, all)?, Protected::load(true, all)?);
    let (v4, v6) = (IpAddr::from(DESTINATION), IpAddr::from(place::NODE6));
    let variants = [
        ("", &plain, v4, 1),
        (" 16 times", &plain, v4, 16),
        (" beside a balancer", &balancing, v4, 1),
        (" for IPv6", &plain, v6, 1),
        (" 16 times for IPv6 beside a balancer", &balancing, v6, 16),
    ];
    for case in CASES {
        for (variant, node, target, rules) in variants {
            let bar = match target {
                IpAddr::V4(_) => case.target.map(|(times, row)| Bar::Rows(times, row.into())),
                IpAddr::V6(_) if rules == 1 => Some(Bar::Rows(1.3, format!("armed, {}", case.name))),
                IpAddr::V6(_) => Some(Bar::Rows(1.3, format!("armed beside a balancer, {}", case.name))),
            };
            let label = Label { name: format!("armed{variant}, {}", case.name), ours: true, bar };
            all.rows.push(node.row(label, case, target, rules)?);
        }
    }
    for (name, is_burst) in
        [("nothing armed, steady traffic", false), ("nothing armed, burst at a quiet node", true)]
    {
        let mut row = plain.row(Label { name: name.into(), ours: true, bar: None }, CASES[0], v4, 0)?;
        row.setup.is_burst = is_burst;
        all.rows.push(row);
    }
    Ok(())
}

struct Protected {
    loaded: Loaded,
    arming: Arming,
    sampler: Rc<RefCell<Sampler>>,
}

impl Protected {
    fn load(balances: bool, all: &mut All) -> anyhow::Result<Rc<Protected>> {
        let services = if balances { balancer::node()?.world.services } else { Vec::new() };
        let cluster = AddressSet::collect(["10.80.0.0/16".parse::<IpNet>()?, "fd00:80::/56".parse()?]);
        let mut node = Node::with_sets(
            one_port(port(0))?.world.filters,
            services,
            [(CLUSTER.to_owned(), cluster)].into(),
        )?;
        protection::protect(&mut node.plan);
        node.plan.sets = vec![CLUSTER.to_owned()];
        let exempt_sets = node.plan.sets.clone();
        node.plan.standby =
            vec![Standby { defences: StandbyDefence::LISTED.into(), exempt_sets, ..Standby::default() }];
        let spec = LoadSpec { samples: true, standby_slots: vec![255], ..LoadSpec::everything(&node.plan) };
        let loaded = loaded_with(&node, spec, all.ingress)?;
        let sent = (0..10_000u32).map(|client| segment_to((0xc612_0000 + client).to_be_bytes()));
        loaded.record_sent(&sent.collect::<anyhow::Result<Vec<_>>>()?)?;
        ReplyLimits(loaded.shared(SharedMap::Replies)?).set_sources(&[(all.ingress, MAC)])?;
        all.facts
            .push(Facts::of(if balances { "armed beside a balancer" } else { "armed" }, &loaded.facts()?));
        let arming = Arming::new(&loaded, &node.plan, &node.world.sets, all.ingress)?;
        let sampler = Rc::new(RefCell::new(Sampler::start(&loaded, SAMPLING_RATE, false)?));
        Ok(Rc::new(Protected { loaded, arming, sampler }))
    }

    fn row(self: &Rc<Self>, label: Label, case: Case, target: IpAddr, rules: u16) -> anyhow::Result<Row> {
        let (node, frame) = (self.clone(), case.frame(target));
        let rules = Vec::from_iter((0..rules).map(|number| case.rule(target, number)));
        let budget = if case.verdict == Tx { NonZeroU32::MAX } else { NonZeroU32::MIN };
        let arm = move || {
            ReplyLimits(node.loaded.shared(SharedMap::Replies)?).set_budget(budget)?;
            Ok(node.arming.arm(&rules, &[].into())?)
        };
        Ok(Row {
            label,
            program: Repeatable::wrapped_behind_root(self.loaded.program_fd(), &frame, &Flows::Forged)?,
            empty: Repeatable::wrapped_empty(&frame, &Flows::Forged)?,
            frame,
            expected: case.verdict,
            sampler: Some(self.sampler.clone()),
            setup: Setup { arm: Some(Box::new(arm)), warms_up: case.verdict != Pass, is_burst: false },
        })
    }
}

impl Case {
    /// Rule 0 is the case's own. The others cover three more ports and three more addresses. A trickle would change some verdicts.
    fn rule(self, target: IpAddr, number: u16) -> StandbyRule {
        let (protocol, class, action, flags) = self.defence;
        let target = match target {
            IpAddr::V4(address) => IpAddr::V4((address.to_bits() + u32::from(number / 4)).into()),
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() + u128::from(number / 4)).into()),
        };
        let destination_port = Some([PORT, 80, 5060, 8080][usize::from(number % 4)]);
        StandbyRule {
            destination_port,
            flags: flags | NO_TRICKLE,
            ..StandbyRule::plain(target.into(), protocol, class, action)
        }
    }

    fn frame(self, target: IpAddr) -> Vec<u8> {
        let ((protocol, class, ..), port) = (self.defence, if self.verdict == Pass { 443 } else { PORT });
        let payload = match class {
            OTHER => udp_carrying(40_000, port, &dns_query_for(1, "www.example.org", 1)),
            _ => tcp_with(40_000, port, if class == SYN { 0x02 } else { 0x10 }, 10),
        };
        let frame = match target {
            IpAddr::V4(destination) => Ipv4 { source: Ipv4Addr::UNSPECIFIED, destination, ..Ipv4::default() }
                .frame(protocol, &payload),
            IpAddr::V6(destination) => {
                Ipv6 { source: place::CLIENT6, destination, ..Ipv6::default() }.frame(protocol, &payload)
            }
        };
        patched(frame, 0, &MAC)
    }
}
