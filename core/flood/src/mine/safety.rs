//! Decides whether a candidate may become a pattern.
//!
//! Absence from the baseline is necessary but not sufficient. New clients bring new addresses, ports, TTLs and windows, so a
//! candidate must stay absent without the fields that only tell one client from another.
//!
//! On live nodes, the node's reaction to the packets decides first. The signs in `clients` are needed only where it leaves a doubt,
//! and for captures.

use std::ops::RangeInclusive;

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Candidate, Origin};
use crate::mine::closure::HIGH_TTL;
use crate::mine::condition::{Condition, Conditions, Form};
use crate::mine::field::Field;
use crate::mine::library::ESSENTIAL_PORTS;
use crate::mine::packet::{ACK, Fragment, ICMP, ICMPV6, PLAIN_DATA_OFFSET, Packet, RST, SYN, TCP, UDP};
use crate::mine::reaction::Reaction;
use crate::mine::refine::similar_lengths;
use crate::mine::tolerances::MIN_SERVICE_SAMPLES;
use crate::mine::{clients, counts, reflected_dns, subdomains};

/// Protocols other than TCP in which one busy flow is normal: UDP, IP in IP, IPv6 in IP, ESP and SCTP.
const STREAM_PROTOCOLS: [u8; 5] = [UDP, 4, 41, 50, 132];
/// With fewer sources, a shared value may be the habit of one client.
const MANY_SOURCES: usize = 8;
/// The share of the flood that a pattern with weak evidence, such as few sources, must match.
const LARGE_SHARE: f64 = 0.2;
/// Packets are forged if more than this share of them has the same IP id.
const FIXED_ID_SHARE: f64 = 0.9;
/// The IP lengths of the SYNs that common operating systems send.
const COMMON_SYN_LENGTHS: RangeInclusive<u32> = 48..=100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    NoReactions,
    Answered,
    ThinBaseline,
    InBaseline,
    LikeClients,
    FewFlows,
    EssentialReplies,
    PayloadEntries,
}

impl Refusal {
    /// Completes a sentence about the packets that have no pattern.
    pub fn reason(self) -> &'static str {
        match self {
            Refusal::NoReactions => {
                "they are neither a known reflection vector nor abnormal, and nothing shows whether they are wanted: \
                 no node that has sampled them sees any answer from their destination"
            }
            Refusal::Answered => "the node answers them, and nothing sets them apart from clients",
            Refusal::ThinBaseline => {
                "they are neither a known reflection vector nor abnormal, and the baseline is too small to show that \
                 clients do not send them"
            }
            Refusal::InBaseline => "they look like the baseline, so a rule would also drop ordinary traffic",
            Refusal::LikeClients => "they differ from the baseline, but only as much as new clients would",
            Refusal::FewFlows => "they come from lasting flows or senders, which may be ordinary transfers",
            Refusal::EssentialReplies => "a rule would also drop ordinary DNS or NTP replies",
            Refusal::PayloadEntries => "a rule would need more payload entries than are allowed",
        }
    }
}

/// The samples that a candidate is judged against.
pub(crate) struct Samples<'a> {
    pub baseline: &'a Baseline<'a>,
    pub uncovered: &'a [&'a Packet],
    /// The size of the attack sample.
    pub total: usize,
    /// The number of attack samples above the usual rate, if known.
    pub excess: Option<usize>,
    pub uses_reactions: bool,
}

/// Returns the first reason why a rule for the candidate could drop ordinary traffic.
pub(crate) fn check(candidate: &Candidate, samples: &Samples) -> Result<(), Refusal> {
    let Candidate { conditions, members, seed } = candidate;
    let baseline = samples.baseline;
    let reaction = samples.uses_reactions.then(|| candidate.reactions().typical());
    if seed.origin.needs_baseline() {
        refuse_if(reaction == Some(Reaction::Unknown), Refusal::NoReactions)?;
        refuse_if(baseline.is_thin(), Refusal::ThinBaseline)?;
    }
    refuse_if(baseline.matches(conditions), Refusal::InBaseline)?;

    let service: Vec<&Packet> = baseline.matching(&clients::service(conditions)).collect();
    let is_reflected_dns = reflected_dns::is_shared(candidate);
    if conditions.names().is_some() && !is_reflected_dns {
        refuse_if(!subdomains::are_random(conditions, members, &service), Refusal::LikeClients)?;
    }

    let traits = Traits {
        candidate,
        baseline,
        share: counts::share(members.len(), samples.excess.unwrap_or(samples.total)),
        has_many_sources: counts::sources(members).len() >= MANY_SOURCES,
        is_ignored: reaction.is_some_and(Reaction::is_ignored_or_rejected),
        service: &service,
    };
    let generalized: Conditions =
        conditions.iter().filter_map(|condition| traits.generalize(condition)).collect();
    refuse_if(baseline.matches(&generalized), Refusal::LikeClients)?;
    // The accepted pattern that causes these packets has passed the remaining checks.
    if seed.origin == Origin::SideEffect {
        return Ok(());
    }

    refuse_if(!traits.has_many_sources && traits.share < LARGE_SHARE, Refusal::FewFlows)?;
    if seed.origin.needs_baseline() && !is_reflected_dns {
        refuse_if(blocks_essential_replies(conditions), Refusal::EssentialReplies)?;
    }
    if let Some(reaction) = reaction {
        check_reaction(candidate, reaction, &generalized, &service)?;
        // Packets that the node rejects have no receiver, so the signs of clients do not matter.
        if reaction == Reaction::Rejected {
            return Ok(());
        }
    }

    match conditions.protocol() {
        Some(TCP) => check_tcp_clients(candidate, samples, &generalized, &service),
        Some(protocol) if STREAM_PROTOCOLS.contains(&protocol) && seed.origin.needs_baseline() => {
            check_stream_clients(candidate, baseline, &generalized, &service)
        }
        _ => Ok(()),
    }
}

/// Looks for signs of real TCP clients. The arguments are those of [`check_reaction`].
fn check_tcp_clients(
    candidate: &Candidate,
    samples: &Samples,
    generalized: &Conditions,
    service: &[&Packet],
) -> Result<(), Refusal> {
    let Candidate { conditions, members, seed } = candidate;
    let ordinary_packets = match samples.excess {
        Some(excess) => samples.total - excess,
        None => samples.uncovered.len() - members.len(),
    };
    let has_connections =
        || clients::has_connections(candidate, samples.uncovered, samples.baseline, ordinary_packets);
    match seed.origin {
        // Embedded devices do send a SYN with a single option.
        Origin::Abnormal if is_syn(conditions) && has_tcp_options(members) => {
            refuse_if(has_connections(), Refusal::LikeClients)
        }
        Origin::Frequent => {
            refuse_if(clients::has_lasting_flows(members) && !is_forged(candidate), Refusal::FewFlows)?;
            refuse_if(blocks_handshakes(generalized, service, samples.baseline), Refusal::LikeClients)?;
            refuse_if(has_connections() || clients::speaks_protocol(members, service), Refusal::LikeClients)
        }
        _ => Ok(()),
    }
}

/// Looks for signs of real clients in one of the [`STREAM_PROTOCOLS`]. The arguments are those of [`check_reaction`].
fn check_stream_clients(
    candidate: &Candidate,
    baseline: &Baseline,
    generalized: &Conditions,
    service: &[&Packet],
) -> Result<(), Refusal> {
    let Candidate { conditions, members, seed } = candidate;
    let is_only_frequent = seed.origin == Origin::Frequent;
    let may_be_unknown_clients = is_only_frequent && !service.is_empty() && !baseline.is_diverse();
    let are_streams =
        clients::is_few_streams(members) || (may_be_unknown_clients && clients::has_lasting_flows(members));
    refuse_if(are_streams && !is_forged(candidate), Refusal::FewFlows)?;

    // A fixed IP id that no client uses, or random names, identify a generator whose requests are well-formed.
    let has_unused_id =
        generalized.get(Field::IpId).is_some_and(|id| !service.iter().any(|packet| id.holds(packet)));
    let is_from_generator = has_unused_id || conditions.names().is_some();
    if !is_only_frequent || is_from_generator {
        return Ok(());
    }
    let is_well_formed =
        clients::speaks_protocol(members, service) || clients::are_usual_replies(candidate, baseline);
    refuse_if(is_well_formed, Refusal::LikeClients)
}

/// Refuses a candidate whose packets, by the node's reaction, may come from clients or one-way senders.
///
/// `generalized` has the conditions that similar clients would satisfy too, and `service` the baseline's packets to the same service.
fn check_reaction(
    candidate: &Candidate,
    reaction: Reaction,
    generalized: &Conditions,
    service: &[&Packet],
) -> Result<(), Refusal> {
    let origin = candidate.seed.origin;
    let protocol = generalized.protocol();
    if origin.needs_baseline() {
        let is_from_tool = generalized.iter().any(|condition| match condition.field {
            Field::DnsName | Field::Signature | Field::IpId => true,
            _ => protocol == Some(TCP) && is_odd_for_syn(condition),
        });
        refuse_if(reaction == Reaction::Answered && !is_from_tool, Refusal::Answered)?;
        // A SYN comes before any reaction, and a closed port can open at any time.
        refuse_if(protocol == Some(TCP) && may_be_syn(generalized) && !is_from_tool, Refusal::LikeClients)?;
    }
    // Silence proves nothing about a service that never answers, such as a log collector, or whose answers take another way.
    let has_port = generalized.exact(Field::DestinationPort).is_some();
    let answers_others = has_port && service.iter().any(|packet| packet.reaction.is_reply());
    let may_be_service = match protocol {
        Some(ICMP | ICMPV6) => false,
        Some(TCP) => has_port && origin == Origin::Frequent,
        _ => origin != Origin::Amplified,
    };
    let may_be_one_way = may_be_service && !answers_others;
    let is_silent = matches!(reaction, Reaction::Unanswered | Reaction::Unknown);
    if !is_silent || !may_be_one_way {
        return Ok(());
    }
    let members = &candidate.members;
    let recurs = if has_port {
        clients::has_recurring_senders(members)
    } else {
        clients::has_recurring_flows(members)
    };
    refuse_if(recurs, Refusal::FewFlows)
}

fn refuse_if(is_refused: bool, refusal: Refusal) -> Result<(), Refusal> {
    if is_refused { Err(refusal) } else { Ok(()) }
}

/// Facts that decide which conditions describe a flood and which may describe a client.
struct Traits<'a> {
    candidate: &'a Candidate<'a>,
    baseline: &'a Baseline<'a>,
    /// The share of the flood that the candidate matches.
    share: f64,
    has_many_sources: bool,
    /// The node ignores or rejects the packets.
    is_ignored: bool,
    /// The baseline packets to the same protocol and ports.
    service: &'a [&'a Packet],
}

impl Traits<'_> {
    /// Widens a condition to what similar clients might send. Returns `None` if they might send anything.
    fn generalize(&self, condition: &Condition) -> Option<Condition> {
        let Candidate { conditions, members, .. } = self.candidate;
        if self.candidate.is_seeded(condition) {
            return Some(condition.clone());
        }
        let protocol = conditions.protocol();
        let is_diverse = self.baseline.is_diverse();
        let is_kept = match condition.field {
            Field::Ttl => protocol == Some(TCP) && condition.ranges == [HIGH_TTL],
            Field::SourcePort => self.has_many_sources || !condition.is_exact() || is_diverse,
            Field::IpId => !condition.contains(0),
            // A baseline may lack a common operating system by chance.
            Field::Signature => {
                let stack = &conditions.signature()?.stack;
                if stack.is_common() {
                    return None;
                }
                return Some(Condition::of(Form::Resembles(stack.clone())));
            }
            Field::TcpSequence | Field::TcpAcknowledgment => self.has_many_sources || is_diverse,
            // The window of a common system is worth the risk only for a large part of the flood.
            Field::TcpWindow if is_diverse => {
                self.share >= LARGE_SHARE || !condition.values().any(clients::is_common_window)
            }
            Field::TcpWindow if is_syn(conditions) => !condition.values().any(clients::is_common_window),
            Field::TcpWindow => !has_tcp_options(members),
            Field::Payload(_) => self.is_payload_of_flood(),
            Field::Length if protocol == Some(UDP) && !is_diverse => {
                let knows_lengths = self.service.len() >= MIN_SERVICE_SAMPLES;
                if knows_lengths && let Some(length) = condition.value() {
                    let (first, last) = similar_lengths(length);
                    return Some(Condition::between(Field::Length, first, last));
                }
                knows_lengths || conditions.get(Field::Fragment).is_some()
            }
            _ => true,
        };
        is_kept.then(|| condition.clone())
    }

    /// Whether the shared payload bytes describe the flood, and not one client's session.
    fn is_payload_of_flood(&self) -> bool {
        let Candidate { conditions, members, .. } = self.candidate;
        if clients::repeats_contents(members) || reflected_dns::is_shared(self.candidate) {
            return true;
        }
        if !self.baseline.is_diverse() && !self.is_ignored {
            return false;
        }
        conditions.get(Field::Icmp).is_some() || clients::has_foreign_start(members, self.service)
    }
}

fn is_syn(conditions: &Conditions) -> bool {
    conditions.tcp_flags().is_some_and(|(_, set)| set & (SYN | ACK | RST) == SYN)
}

fn has_tcp_options(members: &[&Packet]) -> bool {
    counts::holds_for_most(members, |packet| Field::TcpDataOffset.read(packet) > Some(PLAIN_DATA_OFFSET))
}

/// True if the packets repeat a value that an IP stack changes from packet to packet.
fn is_forged(candidate: &Candidate) -> bool {
    let has_fixed_id = counts::majority(&candidate.members, Field::IpId)
        .is_some_and(|(id, count)| id != 0 && counts::share(count, candidate.members.len()) > FIXED_ID_SHARE);
    has_fixed_id || clients::repeats_contents(&candidate.members)
}

/// True if the flags of a plain SYN satisfy the conditions.
fn may_be_syn(conditions: &Conditions) -> bool {
    conditions.tcp_flags().is_none_or(|(mask, set)| SYN & mask == set)
}

/// True if the SYN of no common operating system satisfies the condition.
fn is_odd_for_syn(condition: &Condition) -> bool {
    match condition.field {
        Field::Ttl | Field::IpId | Field::TcpSequence | Field::Payload(_) | Field::Extension(_) => true,
        Field::SourcePort => condition.is_exact(),
        Field::Signature => matches!(condition.form(), Some(Form::Resembles(stack)) if stack.is_abnormal()),
        Field::TcpWindow => !condition.values().any(clients::is_common_window),
        Field::TcpAcknowledgment => !condition.contains(0),
        Field::Length => !COMMON_SYN_LENGTHS.into_iter().any(|length| condition.contains(length)),
        Field::Fragment => !condition.contains(Fragment::None as u32),
        _ => false,
    }
}

/// True if the conditions may match the SYN of a common operating system that the baseline happens to lack.
fn blocks_handshakes(generalized: &Conditions, service: &[&Packet], baseline: &Baseline) -> bool {
    let handshakes =
        service.iter().filter(|packet| Field::TcpFlags(SYN | ACK).read(packet) == Some(SYN.into()));
    let knows_clients = baseline.is_diverse() && handshakes.count() >= MIN_SERVICE_SAMPLES;
    may_be_syn(generalized)
        && !service.is_empty()
        && !knows_clients
        && !generalized.iter().any(is_odd_for_syn)
}

/// True if the conditions match DNS or NTP replies to the ports that a host sends its own queries from.
fn blocks_essential_replies(conditions: &Conditions) -> bool {
    if conditions.protocol() != Some(UDP) {
        return false;
    }
    let Some(sources) = conditions.exact(Field::SourcePort) else { return false };
    let destinations = conditions.exact(Field::DestinationPort);
    let mut essential = ESSENTIAL_PORTS.into_iter().filter(|port| sources.contains(*port));
    essential.any(|port| destinations.is_none_or(|ports| ports.contains(port)))
}
