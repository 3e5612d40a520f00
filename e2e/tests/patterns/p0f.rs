//! Compares `p0f` matches in the kernel and the interpreter with Debian's p0f.

mod reference;
mod syn;

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use sluice_pattern::p0f::{of_packet, parse};
use sluice_policy::pattern::{P0fSignature, P0fTtl, P0fWindow};

use super::harness::Matcher;
use reference::{P0f, shipped_signatures};
use syn::Syn;

const ETHERNET_HEADER: usize = 14;
const RULES_PER_MATCHER: usize = 60;

/// Returns SYNs of every signature, with up to three mutations each.
fn syns_of(signatures: &[String], count: usize, rng: &mut StdRng) -> Vec<Syn> {
    let parsed: Vec<_> = signatures.iter().map(|text| parse(text).unwrap()).collect();
    let build = |(index, signature): (usize, &P0fSignature)| {
        let mut syn = Syn::of(signature, rng);
        (0..index / parsed.len() % 4).for_each(|_| syn.mutate(rng));
        syn
    };
    parsed.iter().cycle().take(count).enumerate().map(build).collect()
}

/// The source port of each frame is its position plus 1.
fn frames(syns: &[Syn]) -> Vec<Vec<u8>> {
    syns.iter().zip(1..).map(|(syn, port)| syn.frame(port)).collect()
}

/// Asserts that each rule matches exactly the SYNs for which p0f reports one of its signatures. Returns the number of matches.
fn compare(signatures: &[String], rules: &[Vec<usize>], syns: &[Syn]) -> usize {
    let frames = frames(syns);
    let reported = P0f::new(&frames).matches(signatures);
    let mut hits = 0;
    for rules in rules.chunks(RULES_PER_MATCHER) {
        let texts = |rule: &[usize]| rule.iter().map(|index| &signatures[*index]).collect::<Vec<_>>();
        let matches: Vec<_> = rules.iter().map(|rule| json!({"p0f": texts(rule)})).collect();
        let matcher = Matcher::new(&matches);
        for ((syn, frame), port) in syns.iter().zip(&frames).zip(1..) {
            // p0f 3.09b does not compare the IP version, although its documentation says so.
            let other_version = if syn.is_ipv6 { '4' } else { '6' };
            let fits = |index: &usize| {
                reported.contains(&(port, *index)) && !signatures[*index].starts_with(other_version)
            };
            let verdicts = matcher.matching(frame).unwrap_or_else(|| vec![false; rules.len()]);
            for (rule, is_match) in rules.iter().zip(verdicts) {
                assert_eq!(is_match, rule.iter().any(fits), "{:?} on {syn:?}", texts(rule));
                hits += usize::from(is_match);
            }
        }
    }
    hits
}

fn one_rule_each(signatures: &[String]) -> Vec<Vec<usize>> {
    (0..signatures.len()).map(|index| vec![index]).collect()
}

#[test]
fn shipped_signatures_decide_as_in_p0f_alone_and_in_one_rule() {
    let signatures = shipped_signatures();
    assert!(signatures.len() > 80, "{signatures:?}");
    let syns = syns_of(&signatures, 2000, &mut StdRng::seed_from_u64(1));
    let mut rules = one_rule_each(&signatures);
    rules.push((0..signatures.len()).collect());
    let hits = compare(&signatures, &rules, &syns);
    assert!(hits > 1500, "only {hits} matches");
}

/// Returns the SYN's own signature, with some fields widened.
fn signature_for(syn: &Syn, rng: &mut StdRng) -> Option<P0fSignature> {
    let mut signature = of_packet(&syn.frame(1)[ETHERNET_HEADER..])?;
    signature.version = signature.version.filter(|_| rng.random());
    signature.mss = signature.mss.filter(|_| rng.random());
    signature.scale = signature.scale.filter(|_| rng.random());
    signature.has_payload = signature.has_payload.filter(|_| rng.random());
    if matches!(signature.window, P0fWindow::Exactly(size) if size.is_multiple_of(512)) && rng.random() {
        signature.window = P0fWindow::DivisibleBy(512);
    }
    // p0f 3.09b loses the first digit of the field after a TTL such as `64-`.
    let is_misread = matches!(signature.ttl, P0fTtl::AtMost(_)) && signature.ip_options_length != 0;
    (!is_misread).then_some(signature)
}

#[test]
fn signatures_of_unusual_stacks_decide_as_in_p0f() {
    let rng = &mut StdRng::seed_from_u64(2);
    let (mut signatures, mut syns) = (BTreeSet::new(), Vec::new());
    for mut stack in syns_of(&shipped_signatures(), 180, rng) {
        (0..4).for_each(|_| stack.mutate(rng));
        signatures.extend(signature_for(&stack, rng).map(|signature| signature.to_string()));
        for mutations in [0, 1, 1, 1, 1, 1, 1, 2] {
            let mut syn = stack.clone();
            (0..mutations).for_each(|_| syn.mutate(rng));
            syns.push(syn);
        }
    }
    let signatures = Vec::from_iter(signatures);
    let hits = compare(&signatures, &one_rule_each(&signatures), &syns);
    assert!(hits > 2 * signatures.len(), "only {hits} matches");
}

#[test]
fn the_signature_of_a_packet_is_the_one_that_p0f_prints() {
    let rng = &mut StdRng::seed_from_u64(3);
    let mut syns = syns_of(&shipped_signatures(), 10_000, rng);
    syns.iter_mut().for_each(|syn| syn.mutate(rng));
    let frames = frames(&syns);
    let printed = P0f::new(&frames).raw_signatures();
    for (frame, port) in frames.iter().zip(1..) {
        let expected = printed.get(&port).map(|text| parse(text).unwrap());
        assert_eq!(of_packet(&frame[ETHERNET_HEADER..]), expected, "{frame:02x?}");
    }
}

/// p0f ignores these packets, so there is no reference to compare with.
#[test]
fn ipv6_extension_headers_do_not_evade_a_signature() {
    const NEXT_HEADER: usize = ETHERNET_HEADER + 6;
    const TCP_HEADER: usize = ETHERNET_HEADER + 40;
    let signature = "6:64:0:1440:mss*20,7:mss,sok,ts,nop,ws::0";
    let plain = Syn::of(&parse(signature).unwrap(), &mut StdRng::seed_from_u64(4)).frame(1);
    let matcher = Matcher::new(&[json!({"p0f": [signature]})]);
    let (padding, atomic, first) =
        ([6, 0, 1, 4, 0, 0, 0, 0], [6, 0, 0, 0, 0, 0, 0, 9], [6, 0, 0, 1, 0, 0, 0, 9]);
    for (number, header) in [(0, padding), (60, padding), (44, atomic), (44, first)] {
        let mut frame = [&plain[..TCP_HEADER], &header, &plain[TCP_HEADER..]].concat();
        // The low byte of the payload length comes just before the next header's number.
        frame[NEXT_HEADER - 1] += header.len() as u8;
        frame[NEXT_HEADER] = number;
        assert_eq!(matcher.matching(&frame), Some(vec![true]), "{number}: {header:?}");
    }
}
