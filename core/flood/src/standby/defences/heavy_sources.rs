//! Bans the few sources that send most of a flood at a UDP port.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::protocol::TCP;

use crate::mine::{ranked, repeats_contents};
use crate::standby::armed::Armed;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::NodeSample;
use crate::standby::proposal::Proposal;
use crate::standby::rule::Traffic;
use crate::tuning::TUNING;

/// More sources do not show in the samples of one excess.
const MAX_SOURCES: usize = 16;

pub struct Ban(Proposal, BTreeSet<IpAddr>);

/// A client is never banned, because its address may be forged.
pub fn ban(proposal: &Proposal, known: &Knowledge) -> Option<Ban> {
    let (Proposal { rule, samples, began, .. }, mut ban) = (proposal, proposal.clone());
    let heaviest = ranked(samples.iter().map(|one| one.packet.source())).into_iter().take(MAX_SOURCES);
    let new = heaviest.filter(|(one, count)| *count > 1 && !known.senders.is_client(*one, rule, *began));
    let banned = BTreeSet::from_iter(new.map(|(one, _)| one));
    ban.samples.retain(|sample| banned.contains(&sample.packet.source()));
    ban.rule.traffic = Traffic::HeavySources { port: rule.traffic.port()? };
    (ban.samples.len() as f64 >= TUNING.dominant_share * samples.len() as f64).then_some(Ban(ban, banned))
}

impl Ban {
    pub fn rule(self, now: i64) -> Armed {
        let mut armed = Armed::new(&self.0, now);
        armed.banned = self.1;
        armed
    }

    /// A new resolver or NAT also sends much from one address. Its requests differ from each other, or clients send them too.
    pub fn repeats_a_new_request(&self, known: &Knowledge) -> bool {
        let (packets, usual) = (self.0.packets(), known.requests.before(&self.0));
        let is_usual =
            |one: &&NodeSample| packets.iter().any(|own| own.payload.bytes() == one.packet.payload.bytes());
        let is_udp = packets.iter().all(|packet| packet.protocol() != TCP);
        is_udp && repeats_contents(&packets) && !usual.is_empty() && !usual.iter().any(is_usual)
    }
}
