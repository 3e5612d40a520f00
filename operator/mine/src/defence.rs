//! Chooses a defence for a flood that has no pattern.
//!
//! A defence matches ordinary traffic too. The data plane tells the two apart by behaviour: clients answer a challenge, retry, or are
//! answered. A defence is therefore safe only where the node is seen to answer.

use sluice_crds::Connection;
use sluice_policy::Defence;

use crate::candidate::{Candidate, Origin, Seed};
use crate::condition::{Condition, Conditions};
use crate::field::Field;
use crate::packet::{ACK, Packet, RST, SYN, TCP, UDP};
use crate::pattern::Pattern;
use crate::reaction::Reaction;
use crate::{clients, counts, library};

/// A defence must cover this share of the attack sample, and this many packets.
const MIN_SHARE: f64 = 0.25;
const MIN_PACKETS: usize = 40;
/// A defence is narrowed to a port that has this share of its packets.
const ONE_PORT: f64 = 0.8;
/// A flow with this many unanswered packets in the baseline is a one-way stream.
const STREAM_PACKETS: usize = 3;

/// Returns the defence that covers the most of `attack`, which has no wanted packets. `baseline` has the target's ordinary packets.
pub fn defend(attack: &[Packet], baseline: &[Packet], disabled: &[Defence]) -> Option<Pattern> {
    let (first, all): (_, Vec<&Packet>) = (attack.first()?, attack.iter().collect());
    let family = Condition::equal(Field::Family, if first.source.is_ipv6() { 6u8 } else { 4 });
    let proposal = |defence, name: &str, protocol: u8, flags: Option<(u8, u8)>, connection| {
        let flags = flags.map(|(mask, set)| Condition::equal(Field::TcpFlags(mask), set));
        let conditions =
            [family.clone(), Condition::equal(Field::Protocol, protocol)].into_iter().chain(flags).collect();
        let seed = Seed { origin: Origin::Frequent, conditions, name: Some(name.to_owned()) };
        Proposal { defence, connection, candidate: Candidate::new(seed, &all) }
    };
    let (unknown, unrequested) = (Some(Connection::Unknown), Some(Connection::Unrequested));
    let proposals = [
        proposal(Defence::SynChallenge, "syn-challenge", TCP, Some((SYN | ACK | RST, SYN)), None)
            .at_service(),
        proposal(Defence::OutOfStateTcp, "out-of-state-tcp", TCP, Some((SYN, 0)), unknown).at_service(),
        proposal(
            Defence::OutOfStateTcp,
            "unrequested-syn-ack",
            TCP,
            Some((SYN | ACK, SYN | ACK)),
            unrequested,
        ),
        proposal(Defence::UnrequestedUdp, "unknown-udp", UDP, None, unknown).at_service(),
    ];
    let reflection =
        proposal(Defence::UnrequestedUdp, "unrequested-udp", UDP, None, unrequested).of_reflectors();
    let is_large =
        |members: usize| members >= MIN_PACKETS && counts::share(members, attack.len()) >= MIN_SHARE;
    let usable = |proposal: &Proposal| {
        !disabled.contains(&proposal.defence)
            && is_large(proposal.candidate.members.len())
            && proposal.is_safe(baseline)
    };
    // Answers need no retries, so the stricter rule for reflection comes first.
    let largest =
        || proposals.into_iter().filter(usable).max_by_key(|proposal| proposal.candidate.members.len());
    let Proposal { defence, connection, candidate } = reflection.filter(usable).or_else(largest)?;
    Some(Pattern::new(&candidate, attack, baseline, true).into_defence(defence, connection))
}

struct Proposal<'a> {
    defence: Defence,
    connection: Option<Connection>,
    candidate: Candidate<'a>,
}

impl<'a> Proposal<'a> {
    /// Narrows it to the attacked port, if there is only one.
    fn at_service(mut self) -> Proposal<'a> {
        if let Some(port) = self.main_port(Field::DestinationPort) {
            self.candidate.narrow(Condition::equal(Field::DestinationPort, port));
        }
        self
    }

    /// Narrows it to the replies of a reflection vector, if the flood consists of them.
    fn of_reflectors(mut self) -> Option<Proposal<'a>> {
        let vector = library::find(self.main_port(Field::SourcePort)?)?;
        vector.ports().into_iter().for_each(|condition| self.candidate.narrow(condition));
        Some(self)
    }

    fn main_port(&self, field: Field) -> Option<u32> {
        let members = &self.candidate.members;
        let (port, count) = counts::majority(members, field)?;
        (counts::share(count, members.len()) >= ONE_PORT).then_some(port)
    }

    fn is_safe(&self, baseline: &[Packet]) -> bool {
        let Candidate { conditions, members, .. } = &self.candidate;
        let reaction = self.candidate.reactions().typical();
        if self.defence == Defence::SynChallenge {
            // Clients that retry at a closed port are no flood, and a challenge would only hide the outage from them.
            return matches!(reaction, Reaction::Answered | Reaction::Unanswered);
        }
        let usual: Vec<&Packet> = baseline.iter().filter(|packet| conditions.holds(packet)).collect();
        let is_unwanted = match reaction {
            Reaction::Rejected => true,
            // Lasting flows may be streams that need no answer, unless their service answers everybody else.
            Reaction::Unanswered => {
                answers_others(conditions, &usual) || !clients::has_recurring_flows(members)
            }
            _ => false,
        };
        is_unwanted && !has_one_way_streams(&usual)
    }
}

fn answers_others(conditions: &Conditions, usual: &[&Packet]) -> bool {
    let has_port =
        [Field::SourcePort, Field::DestinationPort].iter().any(|field| conditions.exact(*field).is_some());
    has_port && usual.iter().any(|packet| packet.reaction.is_reply())
}

/// The node never answers such a stream, or answers it by another way, so the defence would drop it.
fn has_one_way_streams(usual: &[&Packet]) -> bool {
    let silent: Vec<&Packet> = usual.iter().copied().filter(|packet| !packet.reaction.is_visible()).collect();
    counts::flow_sizes(&silent).first().is_some_and(|packets| *packets >= STREAM_PACKETS)
}
