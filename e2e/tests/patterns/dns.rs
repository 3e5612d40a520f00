//! Compares `dns` matches with a matcher that is built on hickory's parser and on regular expressions.

use hickory_proto::op::Query;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use regex::bytes::Regex;
use serde_json::{Value, json};
use sluice_e2e::packets::build::{tag, udp_carrying};
use sluice_e2e::packets::{Extension, Ipv4, Ipv6};

use super::harness::Matcher;

const ROUNDS: u64 = 10;
const MESSAGES: usize = 10_000;
const HEADER: usize = 12;
const LABELS: [&str; 10] =
    ["a", "b", "www", "WwW", "example", "uk", "x-1", "_sip", "eightxxx", "a-label-of-three-words"];
const WILDCARDS: [&str; 7] = ["*", "*", "*{3}", "*{1-7}", "*{8-63}", "w?w", "???????"];
const TYPES: [u16; 5] = [1, 28, 255, 0, 65_280];

struct Reference {
    names: Vec<Regex>,
    types: Vec<u16>,
    malformed: bool,
}

impl Reference {
    fn new(dns: &Value) -> Reference {
        let names: Vec<String> = serde_json::from_value(dns["names"].clone()).unwrap();
        Reference {
            names: names.iter().map(|name| expression(name, dns["ignoreCase"] == true)).collect(),
            types: serde_json::from_value(dns["types"].clone()).unwrap(),
            malformed: dns["malformed"] == true,
        }
    }

    fn matches(&self, question: Option<&(Vec<u8>, u16)>) -> bool {
        let Some((name, qtype)) = question else { return self.malformed };
        let is_only_malformed = self.malformed && self.names.is_empty() && self.types.is_empty();
        !is_only_malformed
            && (self.types.is_empty() || self.types.contains(qtype))
            && (self.names.is_empty() || self.names.iter().any(|pattern| pattern.is_match(name)))
    }
}

/// Translates a pattern for names in which a dot ends each label.
fn expression(pattern: &str, ignores_case: bool) -> Regex {
    let label = |(number, label): (usize, &str)| match label {
        "**" if number == 0 && pattern != "**" => r"([^.]+\.)+".to_owned(),
        "**" => r"([^.]+\.)*".to_owned(),
        "*" => r"[^.]+\.".to_owned(),
        _ if label.starts_with('*') => format!(r"[^.]{}\.", label[1..].replace('-', ",")),
        _ => format!(r"{}\.", label.replace('?', "[^.]")),
    };
    let labels: String =
        pattern.split_terminator('.').filter(|label| !label.is_empty()).enumerate().map(label).collect();
    Regex::new(&format!("(?{}-u)^{labels}$", if ignores_case { "i" } else { "s" })).unwrap()
}

/// Returns the first question's name and type. A dot within a label becomes a comma, which no pattern names.
fn question(message: &[u8]) -> Option<(Vec<u8>, u16)> {
    let mut decoder = BinDecoder::new(message);
    let header = decoder.read_slice(HEADER).ok()?.unverified();
    let query = Query::read(&mut decoder).ok().filter(|_| header[4..6] != [0, 0])?;
    let mut name = Vec::new();
    for label in query.name().iter() {
        name.extend(label.iter().map(|byte| if *byte == b'.' { b',' } else { *byte }).chain(*b"."));
    }
    // hickory follows a compression pointer into the header. Sluice calls that malformed.
    let labels: Vec<Vec<u8>> = query.name().iter().map(Vec::from).collect();
    let is_uncompressed = message[HEADER..].starts_with(&[wire(&labels), vec![0]].concat());
    is_uncompressed.then(|| (name, query.query_type().into()))
}

fn random_pattern(rng: &mut StdRng) -> String {
    let count = if rng.random_bool(0.05) { rng.random_range(8..=12) } else { rng.random_range(0..=4) };
    let share = if count > 4 { 0.1 } else { 0.3 };
    let label = |_| {
        if rng.random_bool(share) { *WILDCARDS.choose(rng).unwrap() } else { *LABELS.choose(rng).unwrap() }
    };
    let mut labels: Vec<&str> = (0..count).map(label).collect();
    match rng.random_range(0..6) {
        0 if count > 0 => labels.insert(0, "**"),
        1 if count > 1 || rng.random_bool(0.2) => labels.push("**"),
        _ => {}
    }
    if labels.is_empty() { ".".to_owned() } else { labels.join(".") }
}

fn random_match(rng: &mut StdRng) -> Value {
    let count = *[0, 1, 1, 2, 8].choose(rng).unwrap();
    let names: Vec<String> = (0..count).map(|_| random_pattern(rng)).collect();
    let types: Vec<u16> = TYPES.into_iter().filter(|_| rng.random_bool(0.12)).collect();
    json!({"names": names, "types": types, "ignoreCase": rng.random_bool(0.7), "malformed": rng.random_bool(0.2)})
}

/// Returns labels that match the pattern, or nearly do.
fn labels_for(pattern: &str, rng: &mut StdRng) -> Vec<Vec<u8>> {
    let mut labels = Vec::new();
    for label in pattern.split('.').filter(|label| !label.is_empty()) {
        let count = if label == "**" { *[0, 1, 1, 2, 9, 30].choose(rng).unwrap() } else { 1 };
        for _ in 0..count {
            let text = if label.starts_with('*') { LABELS.choose(rng).unwrap() } else { label };
            labels.push(
                text.bytes().map(|byte| if byte == b'?' { rng.random() } else { byte }).collect::<Vec<u8>>(),
            );
        }
    }
    match rng.random_range(0..40) {
        // Names at the limit of 255 bytes, with the fewest and the most labels.
        0 => labels = [63, 63, 63, rng.random_range(60..=63)].map(|length| vec![b'x'; length]).into(),
        1 => labels = vec![vec![b'a']; rng.random_range(126..=128)],
        // One label that contains the wire format of the others.
        2 => labels = vec![wire(&labels).into_iter().take(62).chain(*b"x").collect()],
        3 => labels.insert(0, b"more".to_vec()),
        4 => _ = labels.pop(),
        // The case bit of any byte: it changes a letter's case, and makes other bytes different.
        5..16 => labels.iter_mut().flatten().filter(|_| rng.random_bool(0.15)).for_each(|byte| *byte ^= 0x20),
        _ => {}
    }
    labels
}

fn wire(labels: &[Vec<u8>]) -> Vec<u8> {
    labels.iter().flat_map(|label| [&[label.len() as u8][..], label].concat()).collect()
}

fn random_message(patterns: &[&str], rng: &mut StdRng) -> Vec<u8> {
    let name = wire(&labels_for(patterns.choose(rng).unwrap(), rng));
    let qtype = TYPES.choose(rng).unwrap().to_be_bytes();
    let mut message =
        [&[rng.random(), 0, rng.random(), 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &name, &[0], &qtype, &[0, 1]]
            .concat();
    let at = rng.random_range(0..message.len());
    match rng.random_range(0..20) {
        0 => message.truncate(at),
        1 => message[at] = rng.random(),
        2 => message[at] ^= 1 << rng.random_range(0..8),
        3 => message[at] = *[0, 63, 64, 0x80, 0xc0].choose(rng).unwrap(),
        4 => _ = message.splice(at..at, [0xc0, rng.random_range(0..16)]),
        5 => _ = message.remove(at),
        6 => message.extend([0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]),
        _ => {}
    }
    message
}

fn random_frame(message: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut datagram = udp_carrying(40_000, *[53, 53, 5353].choose(rng).unwrap(), message);
    if rng.random_bool(0.1) {
        // Bytes behind the UDP length would complete a truncated question.
        datagram.extend([0, 0, 1, 0, 1]);
    }
    match rng.random_range(0..8) {
        0 => Ipv6::default().frame(17, &datagram),
        1 => Ipv6::behind(vec![Extension::eights(60, 1)]).frame(17, &datagram),
        2 => Ipv4 { options: vec![1; 8], ..Ipv4::default() }.frame(17, &datagram),
        3 => tag(0x88a8, 7, &tag(0x8100, 10, &Ipv4::default().frame(17, &datagram))),
        4 => [Ipv4::default().frame(17, &datagram), vec![0; 9]].concat(),
        _ => Ipv4::default().frame(17, &datagram),
    }
}

/// Returns how many verdicts were matches, and how many messages were malformed.
fn compare_with_hickory(all: &[Value], messages: usize, rng: &mut StdRng) -> (usize, usize) {
    let without_empty_lists = |dns: &Value| {
        let mut fields = dns.as_object().unwrap().clone();
        fields.retain(|_, value| *value != json!([]));
        json!({"dns": fields})
    };
    let matcher = Matcher::new(&Vec::from_iter(all.iter().map(without_empty_lists)));
    let references: Vec<Reference> = all.iter().map(Reference::new).collect();
    let patterns: Vec<&str> =
        all.iter().flat_map(|dns| dns["names"].as_array().unwrap()).filter_map(Value::as_str).collect();
    let (mut matches, mut malformed) = (0, 0);
    for _ in 0..messages {
        let message = random_message(&patterns, rng);
        let (found, question) = (matcher.matching(&random_frame(&message, rng)).unwrap(), question(&message));
        for ((reference, found), dns) in references.iter().zip(found).zip(all) {
            assert_eq!(found, reference.matches(question.as_ref()), "{dns} on {}", hex::encode(&message));
            matches += usize::from(found && !reference.names.is_empty() && question.is_some());
        }
        malformed += usize::from(question.is_none());
    }
    (matches, malformed)
}

#[test]
fn a_thousand_names_of_every_form_fit_a_node() {
    let mut rng = StdRng::seed_from_u64(1);
    let name = |number: usize| {
        let label: String = (0..rng.random_range(1..40)).map(|_| rng.random_range('a'..='z')).collect();
        let forms =
            ["_.example", "*._.example", "**._.example", "**._.co.uk", "*{8-12}.www._.uk", "_.**", "www._.*"];
        forms[number % forms.len()].replace('_', &label)
    };
    let names: Vec<String> = (0..1_000).map(name).collect();
    let dns = |names: &[String]| json!({"names": names, "types": [], "ignoreCase": true});
    let (matches, _) = compare_with_hickory(&Vec::from_iter(names.chunks(100).map(dns)), 1_000, &mut rng);
    assert!(matches > 400, "{matches}");
}

mod slow {
    use super::*;

    #[test]
    fn a_hundred_thousand_messages_agree_with_hickory() {
        for round in 0..ROUNDS {
            let mut rng = StdRng::seed_from_u64(round);
            let all: Vec<Value> = (0..4 + 2 * round).map(|_| random_match(&mut rng)).collect();
            let (matches, malformed) = compare_with_hickory(&all, MESSAGES, &mut rng);
            assert!(
                matches > MESSAGES / 10 && malformed > MESSAGES / 20,
                "round {round}: {matches}, {malformed}"
            );
        }
    }
}
