//! Finds what reflected DNS replies share: the few names or transaction ids of the attacker's queries.

use crate::mine::candidate::{Candidate, Origin};
use crate::mine::condition::{Condition, Form};
use crate::mine::counts;
use crate::mine::field::{Bytes, Field};
use crate::mine::names::Names;
use crate::mine::packet::DNS_PORT;

const TRANSACTION_ID: Field = Field::Payload(Bytes::at(0, 2));
const MAX_VALUES: usize = 4;
/// A host asks far fewer servers than this for the same name, and its ids are random.
const MANY_SERVERS: usize = 32;

fn has_dns_replies(candidate: &Candidate) -> bool {
    candidate.seed.origin == Origin::ReflectorPort
        && candidate.conditions.value(Field::SourcePort) == Some(DNS_PORT.into())
}

/// Returns a condition for each name and each id that at least `min_support` replies have.
pub(crate) fn splits(candidate: &Candidate, min_support: usize) -> Vec<Condition> {
    if !has_dns_replies(candidate) {
        return Vec::new();
    }
    let questions = candidate
        .members
        .iter()
        .filter_map(|packet| packet.question())
        .filter(|question| question.is_whole());
    let names: Vec<Vec<&[u8]>> =
        questions.map(|question| question.labels().map(|(_, label)| label).collect()).collect();
    let mut splits = Vec::new();
    for (labels, count) in counts::ranked(names.iter()).into_iter().take(MAX_VALUES) {
        if count >= min_support {
            splits.push(Condition::of(Form::Names(Names::exactly(labels))));
        }
    }
    for (id, count) in counts::values(&candidate.members, TRANSACTION_ID).into_iter().take(MAX_VALUES) {
        // Some stubs always use the id 0.
        if count >= min_support && id != 0 {
            splits.push(Condition::equal(TRANSACTION_ID, id));
        }
    }
    splits
}

/// True if the candidate has a condition on the name or the id, and more servers send its replies than a host would ask.
pub(crate) fn is_shared(candidate: &Candidate) -> bool {
    let Candidate { conditions, members, .. } = candidate;
    let has_condition = conditions.names().is_some() || conditions.get(TRANSACTION_ID).is_some();
    has_dns_replies(candidate) && has_condition && counts::sources(members).len() >= MANY_SERVERS
}
