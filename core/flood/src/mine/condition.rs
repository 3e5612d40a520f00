//! Conditions on single fields, and their conjunction.

use serde::{Deserialize, Serialize};

use crate::mine::field::{Field, Range};
use crate::mine::names::Names;
use crate::mine::packet::{Packet, Stack};
use crate::mine::signature::Signature;

/// The largest port and the largest length.
pub(crate) const MAX_U16: u32 = 65_535;

/// Holds if the packet has the field with a value in one of the ranges, or if it has the form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Condition {
    pub field: Field,
    pub ranges: Vec<Range>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    form: Option<Box<Form>>,
}

/// The values of a field that is not a number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Form {
    Names(Names),
    Signature(Signature),
    /// The SYNs of any client with the same software. Only the safety check uses it.
    Resembles(Stack),
}

impl Condition {
    pub fn within(field: Field, ranges: Vec<Range>) -> Condition {
        Condition { field, ranges, form: None }
    }

    pub fn of(form: Form) -> Condition {
        let field = if matches!(form, Form::Names(_)) { Field::DnsName } else { Field::Signature };
        Condition { field, ranges: Vec::new(), form: Some(Box::new(form)) }
    }

    pub fn form(&self) -> Option<&Form> {
        self.form.as_deref()
    }

    pub fn equal(field: Field, value: impl Into<u32>) -> Condition {
        let value = value.into();
        Condition::between(field, value, value)
    }

    pub fn between(field: Field, first: u32, last: u32) -> Condition {
        Condition::within(field, vec![(first, last)])
    }

    pub fn one_of(field: Field, values: impl IntoIterator<Item = u32>) -> Condition {
        let mut ranges: Vec<Range> = values.into_iter().map(|value| (value, value)).collect();
        ranges.sort_unstable();
        Condition::within(field, ranges)
    }

    /// Joins adjacent ranges, by taking their complement twice.
    pub fn merged(self) -> Condition {
        let whole = (0, MAX_U16);
        let complement = gaps(whole, self.ranges);
        Condition::within(self.field, gaps(whole, complement))
    }

    pub fn holds(&self, packet: &Packet) -> bool {
        match self.form() {
            None => self.field.read(packet).is_some_and(|value| self.contains(value)),
            Some(Form::Names(names)) => packet.question().is_some_and(|question| names.matches(question)),
            Some(Form::Signature(signature)) => signature.matches(packet),
            Some(Form::Resembles(stack)) => packet.syn().is_some_and(|syn| stack.resembles(&syn.stack)),
        }
    }

    pub fn contains(&self, value: u32) -> bool {
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&value))
    }

    /// Returns the value if there is only one.
    pub fn value(&self) -> Option<u32> {
        match self.ranges[..] {
            [(first, last)] if first == last => Some(first),
            _ => None,
        }
    }

    pub fn values(&self) -> impl Iterator<Item = u32> + '_ {
        self.ranges.iter().flat_map(|(first, last)| *first..=*last)
    }

    /// True if the condition lists single values and no wider range.
    pub fn is_exact(&self) -> bool {
        self.ranges.iter().all(|(first, last)| first == last)
    }
}

/// Conditions that must all hold, at most one for each field, in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Conditions(Vec<Condition>);

impl Conditions {
    pub fn holds(&self, packet: &Packet) -> bool {
        self.0.iter().all(|condition| condition.holds(packet))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Condition> {
        self.0.iter()
    }

    pub fn get(&self, field: Field) -> Option<&Condition> {
        self.iter().find(|condition| condition.field == field)
    }

    pub fn value(&self, field: Field) -> Option<u32> {
        self.get(field)?.value()
    }

    /// Returns the condition on the field if it lists single values.
    pub fn exact(&self, field: Field) -> Option<&Condition> {
        self.get(field).filter(|condition| condition.is_exact())
    }

    pub fn protocol(&self) -> Option<u8> {
        self.value(Field::Protocol).map(|number| number as u8)
    }

    pub fn names(&self) -> Option<&Names> {
        match self.get(Field::DnsName)?.form()? {
            Form::Names(names) => Some(names),
            _ => None,
        }
    }

    pub fn signature(&self) -> Option<&Signature> {
        match self.get(Field::Signature)?.form()? {
            Form::Signature(signature) => Some(signature),
            _ => None,
        }
    }

    pub fn is_ipv6(&self) -> bool {
        self.value(Field::Family) == Some(6)
    }

    /// Returns the mask of the TCP flags and the flags that must be set.
    pub fn tcp_flags(&self) -> Option<(u8, u8)> {
        self.iter().find_map(|condition| match condition.field {
            Field::TcpFlags(mask) => Some((mask, condition.value()? as u8)),
            _ => None,
        })
    }

    /// Adds a condition in place of an earlier one on the same field.
    pub fn insert(&mut self, new: Condition) {
        let is_flags = |field| matches!(field, Field::TcpFlags(_));
        self.0.retain(|old| old.field != new.field && !(is_flags(old.field) && is_flags(new.field)));
        self.0.push(new);
        self.0.sort_by_key(|condition| condition.field);
    }

    pub fn with(&self, new: Condition) -> Conditions {
        let mut conditions = self.clone();
        conditions.insert(new);
        conditions
    }

    pub fn payload_entries(&self) -> impl Iterator<Item = &Condition> {
        self.iter().filter(|condition| condition.field.uses_payload_entry())
    }
}

impl FromIterator<Condition> for Conditions {
    fn from_iter<T: IntoIterator<Item = Condition>>(all: T) -> Conditions {
        let mut conditions = Conditions::default();
        for condition in all {
            conditions.insert(condition);
        }
        conditions
    }
}

/// Returns the parts of `whole` that none of the `excluded` ranges covers.
pub(crate) fn gaps(whole: Range, mut excluded: Vec<Range>) -> Vec<Range> {
    let (start, end) = whole;
    excluded.sort_unstable();

    let mut gaps = Vec::new();
    let mut next = start;
    for (first, last) in excluded {
        if next < first && next <= end {
            gaps.push((next, end.min(first - 1)));
        }
        next = next.max(last + 1);
    }
    if next <= end {
        gaps.push((next, end));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_the_complement_within_the_whole_range() {
        assert_eq!(gaps((0, 9), vec![]), [(0, 9)]);
        assert_eq!(gaps((0, 9), vec![(5, 6), (0, 1), (4, 5)]), [(2, 3), (7, 9)]);
        assert_eq!(gaps((3, 9), vec![(0, 1), (20, 30)]), [(3, 9)]);
        assert_eq!(gaps((3, 9), vec![(0, 20)]), []);
    }
}
