//! Bans the sources that send most of the junk at a UDP port. Their flows pass only while the node keeps answering.
//!
//! One answer must not make a sender wanted for ever, so a datagram also counts if the node has stopped answering its flow.

mod answers;

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::mine::{Packet, Reaction, is_stream, ranked};
use crate::standby::armed::{Armed, ArmedKind};
use crate::standby::defence::{Arrival, Case, Context, Defence, Judged};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::proposal::Proposal;
use crate::standby::rule::Rule;
use crate::standby::signs::Sign;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;
use answers::Answers;

#[derive(Default)]
pub struct HeavySources {
    answers: Answers,
}

struct Ban {
    /// It has only the samples of the banned sources.
    proposal: Proposal,
    sources: BTreeSet<IpAddr>,
}

impl Defence for HeavySources {
    fn observe(&mut self, arrival: &Arrival, context: &mut Context) {
        let sample = arrival.sample;
        let (Treatment::Wanted, Some(port), Some(flow)) = (sample.treatment, arrival.udp_port(), sample.flow)
        else {
            return;
        };
        let Context { knowledge, excesses, node, now, .. } = context;
        if !knowledge.signs.has(Sign::Serves(sample.packet.destination(), port)) {
            return;
        }
        if !node.is_ignored(flow) {
            self.answers.add_answered(sample);
            return;
        }
        self.answers.add_ignored(sample);
        if !knowledge.is_exempt(&sample.packet, *node)
            && let Some(excess) = excesses.of(ban_rule(&sample.packet, port), Wait::Kernel, *now)
        {
            let packet = sample.packet.clone().with_reaction(Reaction::Unanswered);
            excess.add(NodeSample { packet, ..sample.clone() }, *now, knowledge.load_of(sample));
            let sent_at = *now - node.silence_of(port).unwrap_or(0);
            excess.note_activity(sent_at, *now);
        }
    }

    /// The bots that no answer has reached yet join the ban of the others.
    fn learn(&mut self, judged: &Judged, context: &mut Context) {
        let sample = judged.sample;
        if judged.is_tested {
            return;
        }
        let Some(Traffic::Junk { port }) = judged.suspected else { return };
        let reaction = sample.packet.reaction();
        if reaction.is_reply() {
            self.answers.add_answered(sample);
        }
        if reaction != Reaction::Unanswered {
            return;
        }
        self.answers.add_ignored(sample);
        let ban = ban_rule(&sample.packet, port);
        if context.armed.iter().any(|armed| armed.rule == ban)
            && let Some(excess) = context.excesses.of(ban, Wait::Kernel, context.now)
        {
            excess.add(sample.clone(), judged.arrived, context.knowledge.load_of(sample));
        }
    }

    fn threshold_share(&self, wide: &Rule, armed: &[Rule]) -> Option<f64> {
        armed.contains(wide).then_some(TUNING.ban_share)
    }

    /// Bans the sources of junk, and spares one-way streams. The node has answered their flows before, so their addresses are real.
    fn propose(&self, case: &mut Case) -> Option<Armed> {
        let packets = case.proposal.packets();
        let sends_junk = |source| {
            let from_source = packets.iter().copied().filter(|packet| packet.source() == source);
            !is_stream(&Vec::from_iter(from_source))
        };
        let ban = self.ban(&case.proposal, sends_junk)?;
        let is_safe = !is_stream(&ban.proposal.packets()) && case.is_server_running();
        is_safe.then(|| ban.into_rule(case.now))
    }

    fn tidy(&mut self, _: &mut Knowledge, _: &dyn Node, _: i64) {
        self.answers.decay();
    }
}

impl HeavySources {
    /// Returns a ban that makes the retry test unnecessary, if a few sources send most of its flood. A client is never banned,
    /// because its address may be forged.
    pub(super) fn ban_instead(&self, case: &Case) -> Option<Armed> {
        let proposal = &case.proposal;
        if !matches!(proposal.rule.traffic, Traffic::Junk { .. }) {
            return None;
        }
        let is_stranger = |source| !case.knowledge.senders.is_client(source, &proposal.rule, proposal.began);
        let ban = self.ban(proposal, is_stranger)?;
        let is_most =
            ban.proposal.samples.len() as f64 >= TUNING.dominant_share * proposal.samples.len() as f64;
        is_most.then(|| ban.into_rule(case.now))
    }

    /// Returns a ban of the sources that have several samples and satisfy `may_ban`, or `None` if there are none.
    fn ban(&self, flood: &Proposal, may_ban: impl Fn(IpAddr) -> bool) -> Option<Ban> {
        let mut proposal = flood.clone();
        proposal.rule.traffic = Traffic::HeavySources { port: flood.rule.traffic.port()? };
        proposal.samples.retain(|sample| !self.answers.keeps_answering(&sample.packet));
        let counts = ranked(proposal.samples.iter().map(|sample| sample.packet.source()));
        let repeating = counts.into_iter().filter(|(_, samples)| *samples > 1).map(|(source, _)| source);
        let sources: BTreeSet<IpAddr> = repeating.filter(|source| may_ban(*source)).collect();
        if sources.is_empty() {
            return None;
        }
        proposal.samples.retain(|sample| sources.contains(&sample.packet.source()));
        Some(Ban { proposal, sources })
    }
}

impl Ban {
    fn into_rule(self, now: i64) -> Armed {
        let mut armed = Armed::new(&self.proposal, now);
        armed.kind = ArmedKind::Ban(self.sources);
        armed
    }
}

fn ban_rule(packet: &Packet, port: u16) -> Rule {
    Rule { target: packet.destination().into(), traffic: Traffic::HeavySources { port } }
}
