//! `Pattern::matches` agrees with the reference interpreter and with tcpdump.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_admit::export_mined_match;
use sluice_flood::mine::{Options, Packet, Pattern, mine};
use sluice_frames::{patched, tag};
use sluice_interpret::{NodeContext, Verdict, evaluate};

use super::clients::{Clients, FEW, MANY};
use super::floods::FLOODS;
use super::frames::{Frame, sample};

/// Mines every flood in both families. Returns each pattern with frames of its flood and of all others.
fn cases(random: &mut StdRng) -> Vec<(Pattern, Vec<Frame>)> {
    let mut others = MANY.frames(random, 50);
    for (flood, is_ipv6) in FLOODS.iter().flat_map(|flood| [(flood, false), (flood, true)]) {
        others.extend(flood.frames(random, 3, is_ipv6));
    }
    let mut cases = Vec::new();
    for (flood, is_ipv6) in FLOODS.iter().flat_map(|flood| [(flood, false), (flood, true)]) {
        let baseline = sample(&Clients { is_ipv6, ..FEW }.frames(random, 600));
        let frames = flood.frames(random, 200, is_ipv6);
        // Copies of one frame give a pattern in which every field is fixed.
        for attack in [frames.clone(), vec![frames[0].clone(); 100]] {
            let patterns = mine(&sample(&attack), &baseline, &Options::default()).patterns;
            cases.extend(patterns.into_iter().map(|pattern| (pattern, [&attack[..100], &others].concat())));
        }
    }
    assert!(cases.len() > 3 * FLOODS.len());
    cases
}

fn matches(pattern: &Pattern, frame: &[u8]) -> bool {
    Packet::parse(frame, frame.len() as u32).is_some_and(|packet| pattern.matches(&packet))
}

/// Changes one of the bytes at which the headers are.
fn mutated(random: &mut StdRng, frame: &Frame) -> Frame {
    let at = random.random_range(12..frame.len().min(90));
    let byte = if random.random() { random.random() } else { frame[at] ^ 1 << random.random_range(0..8) };
    patched(frame.clone(), at, &[byte])
}

#[test]
fn the_interpreter_drops_exactly_the_packets_that_match() {
    let random = &mut StdRng::seed_from_u64(0);
    for (pattern, frames) in
        [cases(random), super::subdomains::cases(random), super::reflected_dns::cases(random)].concat()
    {
        let rule = serde_json::json!({"name": pattern.vector(), "action": "Drop", "match": export_mined_match(&pattern.to_match())});
        let filter = serde_json::json!({
            "apiVersion": sluice_crds::API_VERSION, "kind": "XdpFilter", "metadata": {"name": "flood"},
            "spec": {"interfaces": {"names": ["eth0"]}, "rules": [rule]},
        });
        let filter = sluice_admit::filter_from_yaml(&filter.to_string());
        assert_eq!(filter.rules[0].matches, pattern.to_match(), "the export differs from the rule");
        let node = NodeContext { filters: vec![filter], ..NodeContext::default() };
        for frame in &frames {
            let cut = frame[..random.random_range(0..frame.len().min(100))].to_vec();
            let tagged = tag(0x88a8, 5, &tag(0x8100, 7, frame));
            let changed: [Frame; 6] = std::array::from_fn(|_| mutated(random, frame));
            for frame in [frame, &cut, &tagged].into_iter().chain(&changed) {
                // The data path drops these before it looks at any rule.
                if sluice_interpret::packet::Packet::parse(frame).evasive {
                    continue;
                }
                let outcome = evaluate(&node, "eth0", frame);
                let is_dropped = outcome.verdict == Verdict::Drop && outcome.rule.is_some();
                assert_eq!(matches(&pattern, frame), is_dropped, "{rule} on {frame:02x?}");
            }
        }
    }
}

#[test]
fn tcpdump_selects_exactly_the_packets_that_match() {
    let random = &mut StdRng::seed_from_u64(1);
    for (pattern, mut frames) in cases(random) {
        let expression = pattern.tcpdump().unwrap();
        frames.extend((0..1000).map(|index| mutated(random, &frames[index % 100])).collect::<Vec<_>>());
        // tcpdump does not check headers, and an expression knows only the header chains of the sample.
        let chain = |frame: &Frame| {
            let packet = sluice_interpret::packet::Packet::parse(frame);
            let extensions = packet.extensions.filter(|chain| !chain.is_empty());
            (!packet.malformed).then(|| extensions.map(|chain| (chain, packet.layers.transport)))
        };
        let known: BTreeSet<_> =
            frames[..100].iter().filter(|frame| matches(&pattern, frame)).map(chain).collect();
        frames.retain(|frame| {
            chain(frame) == Some(None) || (chain(frame).is_some() && known.contains(&chain(frame)))
        });
        let selected = tcpdump(&expression, &frames);
        for (index, frame) in frames.iter().enumerate() {
            assert_eq!(matches(&pattern, frame), selected.contains(&index), "{expression} on {frame:02x?}");
        }
    }
}

/// Returns the positions of the frames that the expression selects. Each frame's timestamp is its position.
fn tcpdump(expression: &str, frames: &[Frame]) -> BTreeSet<usize> {
    let mut capture = [0xa1b2_c3d4_u32, 0x0004_0002, 0, 0, 65_535, 1].map(u32::to_le_bytes).concat();
    for (index, frame) in frames.iter().enumerate() {
        let kept = &frame[..frame.len().min(160)];
        capture
            .extend([index as u32, 0, kept.len() as u32, frame.len() as u32].map(u32::to_le_bytes).concat());
        capture.extend(kept);
    }
    let mut command = Command::new("tcpdump");
    command.args(["-r", "-", "-w", "-", expression]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().expect("tcpdump is installed by setup.sh");
    let mut input = child.stdin.take().unwrap();
    std::thread::spawn(move || input.write_all(&capture));
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{expression}: {}", String::from_utf8_lossy(&output.stderr));
    let number = |at: usize| u32::from_ne_bytes(output.stdout[at..at + 4].try_into().unwrap()) as usize;
    let (mut at, mut selected) = (24, BTreeSet::new());
    while at < output.stdout.len() {
        selected.insert(number(at));
        at += 16 + number(at + 8);
    }
    selected
}
