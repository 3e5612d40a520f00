//! SYN floods that only their p0f signature sets apart.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_admit::export_mined_match;
use sluice_flood::mine::{Options, Pattern, mine};
use sluice_frames::patched;

use super::clients::{Clients, FEW, HTTP, MANY, WINDOWS};
use super::frames::{Frame, Sender, sample, segment};

const LINUX: &[u8] = &[2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 7];
const REORDERED: &[u8] = &[3, 3, 7, 1, 2, 4, 5, 0xb4, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0];
const UNKNOWN_OPTION: &[u8] = &[77, 4, 0, 0, 4, 2, 8, 10, 0, 0, 0, 9, 0, 0, 0, 0, 1, 3, 3, 7];

/// Mines a flood in which the tools take turns. Their SYNs have the length, window and TTL of a Linux client.
fn mined(tools: &[&[u8]], clients: Clients) -> Vec<Pattern> {
    let random = &mut StdRng::seed_from_u64(0);
    let syn = |at: usize| {
        let (ports, host) = ((random.random_range(32_768..61_000), HTTP), random.random());
        let header = patched(segment(random, ports, 0x02, 10, 64_240), 20, tools[at % tools.len()]);
        Sender { host, ttl: random.random_range(50..=64), is_ipv6: false }.frame(random, 6, &header)
    };
    let flood: Vec<Frame> = (0..600).map(syn).collect();
    let attack = sample(&[flood, clients.frames(random, 200)].concat());
    mine(&attack, &sample(&clients.frames(random, 4000)), &Options::default()).patterns
}

fn signatures(patterns: &[Pattern]) -> Vec<String> {
    let all = patterns.iter().flat_map(|pattern| export_mined_match(&pattern.to_match()).p0f);
    let mut all: Vec<String> = all.map(|signature| signature.as_str().to_owned()).collect();
    all.sort();
    all
}

#[test]
fn each_tool_gets_its_signature() {
    let patterns = mined(&[REORDERED, UNKNOWN_OPTION], MANY);
    assert_eq!(
        signatures(&patterns),
        ["4:64:0:0:64240,7:?77,sok,ts,nop,ws::0", "4:64:0:1460:64240,7:ws,nop,mss,sok,ts::0"]
    );
    // The signature does not give the length of the unknown option.
    assert_eq!(patterns.iter().filter(|pattern| pattern.tcpdump().is_none()).count(), 1);
    let is_honest = |pattern: &Pattern| pattern.flowspec().omitted.iter().any(|one| one.starts_with("p0f"));
    assert!(patterns.iter().all(is_honest));
}

#[test]
fn the_signature_of_linux_is_no_reason_for_a_rule() {
    for clients in [FEW, MANY, Clients { stacks: &[WINDOWS], ..FEW }] {
        assert_eq!(mined(&[LINUX], clients), [], "{clients:?}");
    }
    let with_another_mss = patched(LINUX.to_vec(), 2, &[5, 0x50]);
    assert_eq!(mined(&[&with_another_mss], MANY), []);
}

#[test]
fn a_rare_order_of_options_needs_a_baseline_of_many_clients() {
    assert_eq!(mined(&[REORDERED], FEW), []);
}
