//! Emits the code that matches all name patterns, as a tree in which patterns share their common beginnings.
//!
//! Several patterns can match one name, so the code tries every branch of a node and collects the bits in [`RESULT`].

use std::collections::BTreeMap;

use sluice_plan::match_program::Operation::{Add, And, Or, ShiftLeft, ShiftRight, Subtract};
use sluice_plan::match_program::Relation::{Above, Below, Equal};
use sluice_plan::match_program::{Builder, Label};
use sluice_policy::pattern::{DnsLabel, DnsMatch, DnsName};

use super::compare::{self, Text};
use super::question::{self, CURSOR, MOVES, RESULT, VALUE};

/// Up to this many texts of one kind are compared one by one.
const MAX_COMPARED_TEXTS: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Text(Text),
    AnyLabel { min: u8, max: u8 },
}

/// The steps that remain of each pattern, with the bits that it sets.
type Node<'a> = BTreeMap<&'a [Step], u64>;

/// Expects the cursor at the start of the name.
pub fn match_names(code: &mut Builder, matches: &[&DnsMatch]) {
    // The key is the number of labels behind a leading `**`.
    let mut roots: BTreeMap<Option<usize>, BTreeMap<Vec<Step>, u64>> = BTreeMap::new();
    for (bit, dns) in matches.iter().enumerate() {
        for name in &dns.names {
            let root = roots.entry(name.any_prefix.then_some(name.labels.len())).or_default();
            *root.entry(steps(name, dns.ignore_case)).or_default() |= 1 << bit;
        }
    }
    for (number, (last_labels, patterns)) in (1..).zip(&roots) {
        let patterns: Node = patterns.iter().map(|(steps, bits)| (&steps[..], *bits)).collect();
        // Each root but the last must leave the cursor at the start of the name.
        let restores_cursor = number < roots.len();
        match *last_labels {
            None => node(code, &patterns, 0, restores_cursor),
            Some(count) => after_any_prefix(code, count, &patterns, restores_cursor),
        }
    }
}

fn after_any_prefix(code: &mut Builder, labels: usize, patterns: &Node, restores_cursor: bool) {
    let next = code.label();
    question::position_of_last(code, labels);
    code.jump_if(VALUE, Equal, 0, next);
    code.compute(CURSOR, Add, VALUE);
    node(code, patterns, 0, restores_cursor);
    if restores_cursor {
        question::position_of_last(code, labels);
        code.compute(CURSOR, Subtract, VALUE);
    }
    code.bind(next);
}

fn steps(name: &DnsName, ignores_case: bool) -> Vec<Step> {
    let text = |ends_name, bytes| Step::Text(Text { ends_name, ignores_case, bytes });
    let wire = |bytes: &[Option<u8>]| -> Vec<Option<u8>> {
        let folded = bytes
            .iter()
            .map(|byte| byte.map(|byte| if ignores_case { byte.to_ascii_lowercase() } else { byte }));
        std::iter::once(Some(bytes.len() as u8)).chain(folded).collect()
    };
    let step = |label: &DnsLabel| match label {
        DnsLabel::Any { min, max } => Step::AnyLabel { min: *min, max: *max },
        DnsLabel::Bytes(bytes) => text(false, wire(bytes)),
    };
    let mut steps: Vec<Step> = name.labels.iter().map(step).collect();
    if !name.any_suffix {
        // The labels behind the last wildcard label become one text, together with the name's final zero.
        let mut rest = vec![Some(0)];
        while let Some(Step::Text(label)) = steps.pop_if(|step| matches!(step, Step::Text(_))) {
            rest.splice(..0, label.bytes);
        }
        steps.push(text(true, rest));
    }
    steps
}

/// Matches the labels from `offset` behind the cursor on. With `restores_cursor`, it leaves the cursor where it was.
fn node(code: &mut Builder, patterns: &Node, offset: usize, restores_cursor: bool) {
    let mut texts = BTreeMap::<&Text, Node>::new();
    let mut wildcards = BTreeMap::<(u8, u8), Node>::new();
    for (steps, &bits) in patterns {
        match steps.split_first() {
            None => code.compute(RESULT, Or, bits),
            Some((Step::Text(text), rest)) => {
                texts.entry(text).or_default().insert(rest, bits);
            }
            Some((Step::AnyLabel { min, max }, rest)) => {
                wildcards.entry((*min, *max)).or_default().insert(rest, bits);
            }
        }
    }
    match_texts(code, texts, offset);
    for (number, (lengths, child)) in (1..).zip(&wildcards) {
        any_label(code, *lengths, child, offset, restores_cursor || number < wildcards.len());
    }
}

fn node_restoring_cursor(code: &mut Builder, patterns: &Node, offset: usize) {
    node(code, patterns, offset, true);
}

/// Texts of one kind are hashed in the same way.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TextKind {
    /// False for a text with a wildcard.
    has_hash: bool,
    ends_name: bool,
    ignores_case: bool,
}

/// Groups the texts that one hash can tell apart. It searches a large group by that hash, and compares the others one by one.
fn match_texts(code: &mut Builder, texts: BTreeMap<&Text, Node>, offset: usize) {
    let mut kinds: BTreeMap<TextKind, Vec<(&Text, Node)>> = BTreeMap::new();
    for (text, child) in texts {
        let kind = TextKind {
            has_hash: text.hash().is_some(),
            ends_name: text.ends_name,
            ignores_case: text.ignores_case,
        };
        kinds.entry(kind).or_default().push((text, child));
    }

    for (kind, children) in &kinds {
        if kind.has_hash && children.len() > MAX_COMPARED_TEXTS {
            search(code, children, offset);
            continue;
        }
        for (text, child) in children {
            let next = code.label();
            text.compare(code, offset, next);
            node_restoring_cursor(code, child, offset + text.bytes.len());
            code.bind(next);
        }
    }
}

/// Finds the name's text among many by its hash. Texts with equal continuations share their code.
fn search(code: &mut Builder, children: &[(&Text, Node)], offset: usize) {
    let done = code.label();
    let Some(longest) = children.iter().map(|(text, _)| *text).max_by_key(|text| text.bytes.len()) else {
        return;
    };
    let mut cases = BTreeMap::new();
    let mut continuations = BTreeMap::<(usize, &Node), Label>::new();
    for (text, child) in children {
        let is_leaf = child.keys().all(|steps| steps.is_empty());
        // A leaf reads nothing more, so leaves at different offsets can share their code.
        let offset = if is_leaf { 0 } else { offset + text.bytes.len() };
        let label = *continuations.entry((offset, child)).or_insert_with(|| code.label());
        cases.extend(text.hash().map(|hash| (hash, label)));
    }
    compare::hash(code, longest, offset, done);
    code.switch(VALUE, &Vec::from_iter(cases), done);
    for ((offset, child), label) in continuations {
        code.bind(label);
        node_restoring_cursor(code, child, offset);
        code.jump(done);
    }
    code.bind(done);
}

/// Skips one label with a length from `min` to `max`, and matches `child` behind it.
fn any_label(code: &mut Builder, (min, max): (u8, u8), child: &Node, offset: usize, restores_cursor: bool) {
    let next = code.label();
    code.load(VALUE, 1, Some(CURSOR), offset as u32);
    code.jump_if(VALUE, Below, u64::from(min), next);
    if max < DnsLabel::MAX_LENGTH {
        code.jump_if(VALUE, Above, u64::from(max), next);
    }
    code.compute(VALUE, Add, offset as u64 + 1);
    code.compute(CURSOR, Add, VALUE);
    if restores_cursor {
        code.compute(MOVES, ShiftLeft, 8);
        code.compute(MOVES, Or, VALUE);
    }
    node(code, child, 0, restores_cursor);
    if restores_cursor {
        code.set(VALUE, MOVES);
        code.compute(VALUE, And, 0xff);
        code.compute(CURSOR, Subtract, VALUE);
        code.compute(MOVES, ShiftRight, 8);
    }
    code.bind(next);
}
