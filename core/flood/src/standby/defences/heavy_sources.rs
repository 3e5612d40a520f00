//! Bans the sources that send most of the junk at a UDP port. Their flows pass only while the node keeps answering.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::protocol::TCP;

use crate::mine::{is_stream, ranked};
use crate::standby::armed::Armed;
use crate::standby::case::Case;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample};
use crate::standby::proposal::Proposal;
use crate::standby::rule::Traffic;
use crate::standby::signs::Sign;
use crate::tuning::TUNING;

pub struct Ban(Proposal, BTreeSet<IpAddr>);

/// Whether a sample of a wanted flow counts as junk. One answer must not make a sender wanted for ever.
pub fn is_ignored(sample: &NodeSample, known: &Knowledge, node: &dyn Node) -> bool {
    let packet = &sample.packet;
    packet.protocol() != TCP
        && packet
            .destination_port()
            .is_some_and(|port| known.signs.has(Sign::Serves(packet.destination(), port)))
        && sample.flow.is_some_and(|flow| node.is_ignored(flow))
        && !known.is_exempt(packet, node)
}

/// Bans the sources of such samples, except those of one-way streams. Their flows prove their addresses.
pub fn propose(case: &Case) -> Option<Armed> {
    let packets = case.proposal.packets();
    let is_junk =
        |source| !is_stream(&Vec::from_iter(packets.iter().copied().filter(|one| one.source() == source)));
    let ban = Ban::of(&case.proposal, case.known, is_junk)
        .filter(|ban| !ban.1.is_empty() && !is_stream(&ban.0.packets()));
    ban.filter(|_| case.is_server_running()).map(|ban| ban.rule(case.now))
}

/// Bans the sources that send most of a flood of new flows. A client is never banned, because its address may be forged.
pub fn ban(proposal: &Proposal, known: &Knowledge) -> Option<Ban> {
    let ban =
        Ban::of(proposal, known, |source| !known.senders.is_client(source, &proposal.rule, proposal.began))?;
    (ban.0.samples.len() as f64 >= TUNING.dominant_share * proposal.samples.len() as f64).then_some(ban)
}

impl Ban {
    fn of(proposal: &Proposal, known: &Knowledge, may_ban: impl Fn(IpAddr) -> bool) -> Option<Ban> {
        let mut ban = proposal.clone();
        ban.samples.retain(|sample| !known.answers.keeps_answering(&sample.packet));
        let sources = ranked(ban.samples.iter().map(|sample| sample.packet.source()));
        let banned = BTreeSet::from_iter(
            sources.iter().filter(|(one, count)| *count > 1 && may_ban(*one)).map(|one| one.0),
        );
        ban.samples.retain(|sample| banned.contains(&sample.packet.source()));
        ban.rule.traffic = Traffic::HeavySources { port: ban.rule.traffic.port()? };
        Some(Ban(ban, banned))
    }

    pub fn rule(self, now: i64) -> Armed {
        let mut armed = Armed::new(&self.0, now);
        armed.banned = self.1;
        armed
    }
}
