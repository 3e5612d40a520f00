//! Finds the zones of random-subdomain floods, and the widest set of names in each that spares the real names.

use std::collections::BTreeSet;

use crate::mine::baseline::Baseline;
use crate::mine::candidate::Candidate;
use crate::mine::condition::{Condition, Conditions, Form, gaps};
use crate::mine::counts;
use crate::mine::field::Field;
use crate::mine::names::{ANY_LENGTH, Lengths, MAX_EXCEPTIONS, Name, Names};
use crate::mine::packet::{Packet, Question};
use crate::mine::tolerances::MIN_SERVICE_SAMPLES;

const MAX_ZONES: usize = 4;
/// No rule may cover a top-level domain.
const MIN_ZONE_LABELS: usize = 2;
/// At most 16 labels may follow `**`.
const MAX_ZONE_LABELS: usize = 15;
/// A name pattern has at most this many `*`.
const MAX_DEPTH: usize = 8;
/// Real names that the baseline lacks are assumed to be up to this much shorter or longer than those that it has.
const LENGTH_MARGIN: u32 = 2;
/// Random names hardly repeat: at least this share of the questions is distinct.
const MIN_DISTINCT_PERCENT: usize = 80;
/// The server has answered NXDOMAIN at least this often for each random name that exists.
const MIN_MISSING_PER_EXISTING: usize = 20;
/// The baseline has the real names if at most this share of its questions occurs only once.
const MAX_SINGLETON_PERCENT: usize = 10;
/// A zone is extended by a label that this share of its names has.
const SHARED_LABEL_PERCENT: usize = 25;
/// A depth counts if this share of the flood's names has it.
const MIN_DEPTH_PERCENT: usize = 2;
/// A label length counts if it occurs this often, and in one of [`LENGTH_ONE_IN`] of the flood's names.
const MIN_LENGTH_SAMPLES: usize = 2;
const LENGTH_ONE_IN: usize = 200;

/// The labels of a name, from the right.
type Labels<'a> = Vec<&'a [u8]>;

/// Returns the conditions for each zone in which at least `min_support` names occur only once.
pub(crate) fn splits(candidate: &Candidate, baseline: &Baseline, min_support: usize) -> Vec<Vec<Condition>> {
    let has_whole_question = |packet: &&Packet| packet.question().is_some_and(Question::is_whole);
    let queries: Vec<&Packet> = candidate.members.iter().copied().filter(has_whole_question).collect();
    let Some(&(port, _)) = counts::values(&queries, Field::DestinationPort).first() else {
        return Vec::new();
    };
    let port = Condition::equal(Field::DestinationPort, port);
    let service = candidate.conditions.with(port.clone());

    let real: Vec<&Question> = baseline.matching(&service).filter_map(Packet::question).collect();
    let flood: Vec<&Question> = queries.iter().filter_map(|packet| packet.question()).collect();
    let unique: Vec<Labels> = singletons(&flood).into_iter().map(from_right).collect();
    let has_response_codes = queries.iter().any(|packet| packet.name_exists.is_some());

    let mut splits = Vec::new();
    for domain in attacked_domains(&unique, min_support) {
        let zone = Zone::below(domain, &unique, has_response_codes);
        if let Some(names) = zone.widest_safe(&real) {
            splits.push(vec![port.clone(), Condition::of(Form::Names(names))]);
        } else if let Some((names, query_type)) = zone.widest_safe_with_type(&flood, &real) {
            let by_type = Condition::equal(Field::DnsType, query_type);
            splits.push(vec![port.clone(), Condition::of(Form::Names(names)), by_type]);
        }
    }
    splits
}

/// Returns the second-level domains with the most of these names, if they have at least `min_support`.
fn attacked_domains<'a>(unique: &'a [Labels<'a>], min_support: usize) -> Vec<&'a [&'a [u8]]> {
    let subdomains = unique.iter().filter(|name| name.len() > MIN_ZONE_LABELS);
    // Reverse lookups are ordinary although each has another name.
    let domains = subdomains.map(|name| &name[..MIN_ZONE_LABELS]).filter(|domain| domain[0] != b"arpa");
    let busiest = counts::ranked(domains).into_iter().take(MAX_ZONES);
    busiest.filter(|(_, count)| *count >= min_support).map(|(domain, _)| domain).collect()
}

/// True if the baseline shows which names the service's clients ask for, none of them may match, and the candidate's names do not
/// exist. They must hardly repeat, and the server must have answered NXDOMAIN wherever its response code is known.
pub(crate) fn are_random(conditions: &Conditions, members: &[&Packet], service: &[&Packet]) -> bool {
    let Some(names) = conditions.names() else { return false };
    let real: Vec<&Question> = service.iter().filter_map(|packet| packet.question()).collect();
    let query_type = conditions.value(Field::DnsType);
    let may_match = |question: &&Question| {
        let may_have_type = match (question.kind, query_type) {
            (Some(kind), Some(query_type)) => u32::from(kind) == query_type,
            _ => true,
        };
        may_have_type && names.may_match(question)
    };
    let knows_real_names = real.iter().filter(|question| question.is_whole()).count() >= MIN_SERVICE_SAMPLES;
    if !knows_real_names || real.iter().any(may_match) {
        return false;
    }

    let distinct = counts::ranked(members.iter().filter_map(|packet| packet.question())).len();
    let existing = counts::count_where(members, |packet| packet.name_exists == Some(true));
    let missing = counts::count_where(members, |packet| packet.name_exists == Some(false));
    distinct * 100 >= members.len() * MIN_DISTINCT_PERCENT && existing * MIN_MISSING_PER_EXISTING <= missing
}

/// Whether the baseline has nearly all real names.
/// The names that occur once estimate the share of queries for names that the baseline lacks (Good-Turing).
fn is_complete(real: &[&Question]) -> bool {
    singletons(real).len() * 100 <= real.len() * MAX_SINGLETON_PERCENT
}

/// Returns the questions that occur only once.
fn singletons<'a>(questions: &[&'a Question]) -> Vec<&'a Question> {
    let counts = counts::ranked(questions.iter().copied());
    counts.into_iter().filter(|(_, count)| *count == 1).map(|(question, _)| question).collect()
}

fn from_right(question: &Question) -> Labels<'_> {
    let mut labels: Labels = question.labels().map(|(_, label)| label).collect();
    labels.reverse();
    labels
}

/// A zone, and the names in it that the attack sample has only once.
struct Zone<'a> {
    /// The number of labels that the names share.
    size: usize,
    /// Not empty. Each has more than `size` labels.
    names: Vec<&'a Labels<'a>>,
    /// The nodes report the server's response codes, so a rule can learn further names that exist.
    has_response_codes: bool,
}

impl<'a> Zone<'a> {
    /// Extends a domain by each label that enough of its names share.
    fn below(domain: &[&[u8]], unique: &'a [Labels<'a>], has_response_codes: bool) -> Zone<'a> {
        let mut size = domain.len();
        let mut names: Vec<&Labels> =
            unique.iter().filter(|name| name.len() > size && name[..size] == *domain).collect();
        while size < MAX_ZONE_LABELS {
            let next_labels = names.iter().filter(|name| name.len() > size + 1).map(|name| name[size]);
            let Some(&(label, count)) = counts::ranked(next_labels).first() else { break };
            if count * 100 < names.len() * SHARED_LABEL_PERCENT {
                break;
            }
            names.retain(|name| name.len() > size + 1 && name[size] == label);
            size += 1;
        }
        Zone { size, names, has_response_codes }
    }

    /// Returns all names in the zone.
    fn whole(&self) -> Names {
        let zone = self.names[0][..self.size].iter().rev().map(|label| label.to_vec()).collect();
        Names { zone, depths: Vec::new(), lengths: vec![ANY_LENGTH], except: BTreeSet::new() }
    }

    /// Returns the first of these sets that matches no `real` name:
    ///
    /// 1. The names with any label next to the zone.
    /// 2. The names with the flood's lengths, except the real names.
    /// 3. The names with the lengths that no real name has.
    fn widest_safe(&self, real: &[&Question]) -> Option<Names> {
        let is_safe = |names: &Names| {
            !names.lengths.is_empty() && !real.iter().any(|question| names.may_match(question))
        };
        let wide = self.with_any_length();
        let excepting = wide.iter().filter_map(|names| self.without_real_names(names, real));
        let narrow =
            wide.iter().map(|names| Names { lengths: self.unused_lengths(names, real), ..names.clone() });
        wide.iter().cloned().chain(excepting).chain(narrow).find(is_safe)
    }

    /// Like [`Zone::widest_safe`], for the flood's most frequent query type. That may spare the real names where no length does.
    fn widest_safe_with_type(&self, flood: &[&Question], real: &[&Question]) -> Option<(Names, u16)> {
        let whole = self.whole();
        let in_zone = flood.iter().filter(|question| whole.matches(question));
        let &(query_type, _) = counts::ranked(in_zone.filter_map(|question| question.kind)).first()?;

        let may_have_type = |question: &&Question| question.kind.is_none_or(|kind| kind == query_type);
        let real_of_type: Vec<&Question> = real.iter().copied().filter(may_have_type).collect();
        Some((self.widest_safe(&real_of_type)?, query_type))
    }

    /// Returns the sets that cover the flood's depths with labels of any length, the widest first.
    fn with_any_length(&self) -> Vec<Names> {
        let depths = counts::ranked(self.names.iter().map(|name| name.len() - self.size));
        let frequent =
            depths.into_iter().filter(|(_, count)| count * 100 >= self.names.len() * MIN_DEPTH_PERCENT);
        let mut depths: Vec<usize> = frequent.map(|(depth, _)| depth).collect();
        depths.sort_unstable();
        let is_listable = depths.last().is_some_and(|deepest| *deepest <= MAX_DEPTH);

        let mut sets = Vec::new();
        if depths.len() > 1 || !is_listable {
            sets.push(self.whole());
        }
        if is_listable {
            sets.push(Names { depths, ..self.whole() });
        }
        sets
    }

    /// Returns the names with the flood's lengths, and with the real names as exceptions.
    ///
    /// Returns `None` if the real names are too many, or if the baseline probably lacks some.
    fn without_real_names(&self, wide: &Names, real: &[&Question]) -> Option<Names> {
        let in_zone: Vec<&Question> =
            real.iter().copied().filter(|question| wide.matches(question)).collect();
        let names = Names { lengths: self.unused_lengths(wide, &[]), ..wide.clone() };
        let except: BTreeSet<Name> = in_zone
            .iter()
            .filter(|question| names.matches(question))
            .map(|question| Name::of(question))
            .collect();
        // The rule needs room for the names that it learns later.
        let has_room = except.len() <= MAX_EXCEPTIONS / 2;
        if !self.has_response_codes || !is_complete(&in_zone) || !has_room {
            return None;
        }
        Some(Names { except, ..names })
    }

    /// Returns the lengths that the label next to the zone has in the flood, and in no real name that `wide` matches.
    fn unused_lengths(&self, wide: &Names, real: &[&Question]) -> Vec<Lengths> {
        let real: Vec<&Question> = real.iter().copied().filter(|question| wide.matches(question)).collect();
        let margin = if is_complete(&real) { 0 } else { LENGTH_MARGIN };
        let mut used = Vec::new();
        for question in real {
            let length = from_right(question)[self.size].len() as u32;
            used.push((length.saturating_sub(margin), length + margin));
        }

        let flood_lengths = self.frequent_lengths();
        let (shortest, longest) = ANY_LENGTH;
        let mut unused = Vec::new();
        for (first, last) in gaps((shortest.into(), longest.into()), used) {
            let in_gap =
                flood_lengths.iter().copied().filter(|length| (first..=last).contains(&u32::from(*length)));
            if let (Some(min), Some(max)) = (in_gap.clone().min(), in_gap.max()) {
                unused.push((min, max));
            }
        }
        unused
    }

    /// Returns the lengths that the flood often gives to the label next to the zone.
    fn frequent_lengths(&self) -> Vec<u8> {
        let mut lengths = counts::ranked(self.names.iter().map(|name| name[self.size].len() as u8));
        lengths
            .retain(|(_, count)| *count >= MIN_LENGTH_SAMPLES && count * LENGTH_ONE_IN >= self.names.len());
        lengths.into_iter().map(|(length, _)| length).collect()
    }
}
