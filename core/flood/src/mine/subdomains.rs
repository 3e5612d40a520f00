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
/// A zone has at least two labels, so that no rule covers a top-level domain. At most 16 may follow `**`.
const ZONE_LABELS: (usize, usize) = (2, 15);
/// A name pattern has at most this many `*`.
const MAX_DEPTH: usize = 8;
/// Real names that the baseline lacks are assumed to be up to this much shorter or longer than those that it has.
const LENGTH_MARGIN: u32 = 2;

/// The labels of a name, from the right.
type Labels<'a> = Vec<&'a [u8]>;

/// Returns the conditions for each zone in which at least `min_support` names occur only once.
pub(crate) fn splits(candidate: &Candidate, baseline: &Baseline, min_support: usize) -> Vec<Vec<Condition>> {
    let asking = candidate.members.iter().copied();
    let asking: Vec<&Packet> =
        asking.filter(|packet| packet.question().is_some_and(Question::is_whole)).collect();
    let Some(&(port, _)) = counts::values(&asking, Field::DestinationPort).first() else { return Vec::new() };
    let port = Condition::equal(Field::DestinationPort, port);
    let service = candidate.conditions.with(port.clone());
    let real: Vec<&Question> = baseline.matching(&service).filter_map(Packet::question).collect();
    let flood: Vec<&Question> = asking.iter().filter_map(|packet| packet.question()).collect();
    let once = counts::ranked(flood.iter().copied()).into_iter().filter(|(_, count)| *count == 1);
    let unique: Vec<Labels> = once.map(|(question, _)| from_right(question)).collect();

    let has_codes = asking.iter().any(|packet| packet.name_exists.is_some());
    let (fewest, _) = ZONE_LABELS;
    let domains = unique.iter().filter(|name| name.len() > fewest).map(|name| &name[..fewest]);
    // Reverse lookups are ordinary although each has another name.
    let domains = counts::ranked(domains.filter(|domain| domain[0] != b"arpa"));
    let attacked = domains.into_iter().take(MAX_ZONES).filter(|(_, count)| *count >= min_support);
    let conditions = |(domain, _): (&[&[u8]], usize)| {
        let zone = Zone::below(domain, &unique, has_codes);
        let by_name =
            zone.widest_safe(&real).map(|names| vec![port.clone(), Condition::of(Form::Names(names))]);
        by_name.or_else(|| {
            // The query type may spare the real names where no length does.
            let (whole, all) = (zone.whole(), flood.iter());
            let kinds = all.filter(|question| whole.matches(question)).filter_map(|question| question.kind);
            let kind = counts::ranked(kinds).first()?.0;
            let of_kind = real.iter().copied().filter(|question| question.kind.is_none_or(|own| own == kind));
            let names = zone.widest_safe(&of_kind.collect::<Vec<_>>())?;
            Some(vec![
                port.clone(),
                Condition::of(Form::Names(names)),
                Condition::equal(Field::DnsType, kind),
            ])
        })
    };
    attacked.filter_map(conditions).collect()
}

/// True if the baseline shows which names the service's clients ask for, none of them may match, and the candidate's names do not
/// exist. They must hardly repeat, and the server must have answered NXDOMAIN wherever its response code is known.
pub(crate) fn are_random(conditions: &Conditions, members: &[&Packet], service: &[&Packet]) -> bool {
    let Some(names) = conditions.names() else { return false };
    let real: Vec<&Question> = service.iter().filter_map(|packet| packet.question()).collect();
    let kind = conditions.value(Field::DnsType);
    let may_match = |question: &&Question| {
        names.may_match(question) && question.kind.zip(kind).is_none_or(|(own, kind)| u32::from(own) == kind)
    };
    let with_code = |exists| members.iter().filter(|packet| packet.name_exists == Some(exists)).count();
    let distinct = counts::ranked(members.iter().filter_map(|packet| packet.question())).len();
    real.iter().filter(|question| question.is_whole()).count() >= MIN_SERVICE_SAMPLES
        && !real.iter().any(may_match)
        && distinct * 5 >= members.len() * 4
        && with_code(true) * 20 <= with_code(false)
}

/// The names that occur once estimate the share of queries for names that the baseline lacks (Good-Turing).
fn is_complete(real: &[&Question]) -> bool {
    counts::ranked(real.iter().copied()).iter().filter(|(_, count)| *count == 1).count() * 10 <= real.len()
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
    has_codes: bool,
}

impl<'a> Zone<'a> {
    /// Extends a domain by each label that a quarter of its names share.
    fn below(domain: &[&[u8]], unique: &'a [Labels<'a>], has_codes: bool) -> Zone<'a> {
        let mut size = domain.len();
        let mut names: Vec<&Labels> =
            unique.iter().filter(|name| name.len() > size && name[..size] == *domain).collect();
        while size < ZONE_LABELS.1 {
            let next =
                counts::ranked(names.iter().filter(|name| name.len() > size + 1).map(|name| name[size]));
            let Some(&(label, _)) = next.first().filter(|(_, count)| count * 4 >= names.len()) else { break };
            names.retain(|name| name.len() > size + 1 && name[size] == label);
            size += 1;
        }
        Zone { size, names, has_codes }
    }

    /// Returns all names in the zone.
    fn whole(&self) -> Names {
        let zone = self.names[0][..self.size].iter().rev().map(|label| label.to_vec()).collect();
        Names { zone, depths: Vec::new(), lengths: vec![ANY_LENGTH], except: BTreeSet::new() }
    }

    /// Tries the names with any label next to the zone. It then tries the flood's lengths without the real names, and last the
    /// lengths that no real name has.
    fn widest_safe(&self, real: &[&Question]) -> Option<Names> {
        let depths = counts::ranked(self.names.iter().map(|name| name.len() - self.size));
        let frequent = depths.into_iter().filter(|(_, count)| count * 50 >= self.names.len());
        let mut depths: Vec<usize> = frequent.map(|(depth, _)| depth).collect();
        depths.sort_unstable();
        let is_listable = depths.last().is_some_and(|deepest| *deepest <= MAX_DEPTH);
        let open = (depths.len() > 1 || !is_listable).then(|| self.whole());
        let listed = is_listable.then(|| Names { depths, ..self.whole() });
        let wide: Vec<Names> = open.into_iter().chain(listed).collect();
        let narrow =
            wide.iter().map(|names| Names { lengths: self.unused_lengths(names, real), ..names.clone() });
        let is_safe = |names: &Names| {
            !names.lengths.is_empty() && !real.iter().any(|question| names.may_match(question))
        };
        let excepting = wide.iter().filter_map(|names| self.without_real_names(names, real));
        wide.iter().cloned().chain(excepting).chain(narrow).find(is_safe)
    }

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
        (self.has_codes && is_complete(&in_zone) && except.len() <= MAX_EXCEPTIONS / 2)
            .then_some(Names { except, ..names })
    }

    /// Returns the lengths that the label next to the zone has in the flood, and in no real name that `wide` matches.
    fn unused_lengths(&self, wide: &Names, real: &[&Question]) -> Vec<Lengths> {
        let real: Vec<&Question> = real.iter().copied().filter(|question| wide.matches(question)).collect();
        let real_names = counts::ranked(real.iter().copied());
        let margin = if is_complete(&real) { 0 } else { LENGTH_MARGIN };
        let used = real_names.iter().map(|(question, _)| from_right(question)[self.size].len() as u32);
        let used = used.map(|length| (length.saturating_sub(margin), length + margin)).collect();
        let seen = counts::ranked(self.names.iter().map(|name| name[self.size].len() as u8));
        let seen = seen.iter().filter(|(_, count)| *count >= 2 && count * 200 >= self.names.len());
        let trimmed = |(first, last): (u32, u32)| {
            let within = seen.clone().map(|(length, _)| *length);
            let within = within.filter(|length| (first..=last).contains(&u32::from(*length)));
            within.clone().min().zip(within.max())
        };
        gaps((ANY_LENGTH.0.into(), ANY_LENGTH.1.into()), used).into_iter().filter_map(trimmed).collect()
    }
}
