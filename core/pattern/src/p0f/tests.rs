//! Parses, derives and runs signatures. The end-to-end tests compare the verdicts with p0f itself.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sluice_plan::match_program::{Layers, Program};

use super::{compile, of_packet, parse};

const LINUX: &str = "*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0";
const LINUX_OPTIONS: [u8; 20] = [2, 4, 5, 180, 4, 2, 8, 10, 0, 0, 0, 1, 0, 0, 0, 0, 1, 3, 3, 10];

fn tcp(window: u16, options: &[u8]) -> Vec<u8> {
    let data_offset = (5 + options.len() as u8 / 4) << 4;
    [&[4, 0, 0, 80, 0, 0, 0, 1, 0, 0, 0, 0, data_offset, 2][..], &window.to_be_bytes(), &[0; 4], options]
        .concat()
}

fn ipv4(tcp: &[u8]) -> Vec<u8> {
    [&[0x45, 0, 0, 20 + tcp.len() as u8, 0, 1, 0x40, 0, 64, 6][..], &[0; 10], tcp].concat()
}

fn ipv6(next_header: u8, payload: &[u8]) -> Vec<u8> {
    [&[0x60, 0, 0, 0, 0, payload.len() as u8, next_header, 64][..], &[0; 32], payload].concat()
}

fn program(signatures: &[&str]) -> Program {
    let parsed: Vec<_> = signatures.iter().map(|text| [parse(text).unwrap()]).collect();
    let program = compile(&parsed.iter().map(|one| &one[..]).collect::<Vec<_>>());
    assert_eq!(program.validate(), Ok(()));
    program
}

fn run(program: &Program, packet: &[u8], transport: usize) -> u64 {
    program.run(packet, Layers { network: 0, transport, end: packet.len() })
}

#[test]
fn raw_signatures_are_normalised() {
    for (ttl, expected) in
        [("54+10", "64"), ("0+32", "32"), ("200+?", "255-"), ("64+?", "64-"), ("64-", "64-")]
    {
        let signature = parse(&format!("4:{ttl}:0:0:%512,0:?2,?30,eol+1:id+,df:+")).unwrap();
        assert_eq!(signature.to_string(), format!("4:{expected}:0:0:%512,0:mss,?30,eol+1:df,id+:+"));
    }
}

#[test]
fn errors_give_the_column_and_the_fix() {
    for (text, column, part) in [
        ("", 1, "8 fields, not 1"),
        ("S4:64:1:60:M*,S,T,N,W7:.:Linux:2.6 (newer, 3)", 1, "version 2"),
        ("65535:128:1:48:M*,N,N,S:.", 1, "version 2"),
        ("sig = *:64:0:*:*,*:::0", 1, "keep only the text after it"),
        ("*:64:0:*:*,*::df, id+:0", 18, "white space"),
        ("*:64:0:*:*,*:::0:1", 18, "8 fields, not 9"),
        ("5:64:0:*:*,*:::0", 1, "write `4`, `6` or `*`"),
        ("*:*:0:*:*,*:::0", 3, "write `255-`"),
        ("*:250+6:0:*:*,*:::0", 7, "from 0 to 5"),
        ("*:64:3:*:*,*:::0", 6, "multiple of 4"),
        ("6:64:8:*:*,*:::0", 6, "extension headers"),
        ("*:64:0:65536:*,*:::0", 8, "from 0 to 65535, or `*`"),
        ("*:64:0:*:8192:::0", 10, "no scale"),
        ("*:64:0:*:S4,0:::0", 10, "`mss*n`"),
        ("*:64:0:*:%0,0:::0", 11, "from 2 to 65535"),
        ("*:64:0:*:*,*:mss,wscale::0", 18, "not a TCP option"),
        ("*:64:0:*:*,*:eol+2,nop::0", 20, "follows `eol+n`"),
        ("*:64:0:*:*,*:mss,ws::0", 14, "take 7 bytes"),
        ("6:64:0:*:*,*::df:0", 15, "change the version"),
        ("*:64:0:*:*,*::ack-:0", 15, "[tcp:request]"),
        ("*:64:0:*:*,*::df,é:0", 18, "not a quirk"),
        ("*:64:0:*:*,*:::1", 16, "payload class"),
        (&"1".repeat(300), 257, "longer than 256"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.column == column && error.message.contains(part), "{text}: {error}");
    }
}

#[test]
fn every_match_with_a_fitting_signature_gets_its_bit() {
    let any_window = "4:64:0:1460:*,*:mss,sok,ts,nop,ws:df,id+:*";
    let program = program(&[LINUX, "*:64:0:*:*,*:mss:df,id+:0", any_window, LINUX]);
    assert_eq!(run(&program, &ipv4(&tcp(29_200, &LINUX_OPTIONS)), 20), 0b1101);
    assert_eq!(run(&program, &ipv4(&tcp(29_201, &LINUX_OPTIONS)), 20), 0b0100);
    assert_eq!(run(&program, &ipv6(6, &tcp(29_200, &LINUX_OPTIONS)), 40), 0b1001);
    assert_eq!(compile(&[]).validate(), Ok(()));
}

#[test]
fn any_acknowledgement_number_is_a_quirk() {
    let program = program(&["*:64:0:*:*,*::df,id+:0", "*:64:0:*:*,*::df,id+,ack+:0"]);
    for byte in 28..32 {
        let mut packet = ipv4(&tcp(512, &[]));
        packet[byte] = 2;
        assert_eq!(run(&program, &packet, 20), 0b10);
    }
}

#[test]
fn extension_headers_do_not_change_a_signature() {
    let syn = tcp(29_200, &LINUX_OPTIONS);
    for (number, header) in [(60, [6, 0, 1, 4, 0, 0, 0, 0]), (44, [6, 0, 0, 1, 0, 0, 0, 9])] {
        let packet = ipv6(number, &[&header[..], &syn].concat());
        assert_eq!(run(&program(&[LINUX]), &packet, 48), 1);
        assert_eq!(of_packet(&packet), of_packet(&ipv6(6, &syn)));
    }
}

#[test]
fn a_header_that_is_cut_or_too_short_does_not_match() {
    let program = program(&[LINUX, "*:64:0:*:*,*::df,id+:*", "*:64:0:*:*,*:mss:df,id+,bad:*"]);
    let mut packet = ipv4(&tcp(29_200, &LINUX_OPTIONS));
    for end in 0..packet.len() {
        assert_eq!(program.run(&packet, Layers { network: 0, transport: 20, end }), 0);
        assert_eq!((run(&program, &packet[..end], 20), of_packet(&packet[..end])), (0, None));
    }
    for words in 0..5 {
        packet[32] = words << 4;
        assert_eq!((run(&program, &packet, 20), of_packet(&packet)), (0, None));
    }
}

#[test]
fn the_payload_class_comes_from_the_ip_header() {
    let packet = ipv4(&[tcp(29_200, &LINUX_OPTIONS), vec![7; 100]].concat());
    let signature = of_packet(&packet[..60]).unwrap();
    assert_eq!(signature.to_string(), "4:64:0:1460:mss*20,10:mss,sok,ts,nop,ws:df,id+:+");
}

/// SYNs with mostly plausible options, and a few changed bytes anywhere behind the IP version and length.
fn syn() -> impl Strategy<Value = Vec<u8>> {
    let known = [
        &[1][..],
        &[0],
        &[2, 4, 5, 120],
        &[3, 3, 7],
        &[4, 2],
        &LINUX_OPTIONS[6..16],
        &[30, 4, 1, 1],
        &[1; 12],
    ];
    let options = vec(prop::sample::select(known.map(<[u8]>::to_vec).to_vec()), 0..8);
    let window = prop::sample::select(vec![0, 512, 2776, 2800, 2880, 2920, 3000]);
    (options, window, vec((4..80usize, any::<u8>()), 0..4)).prop_map(|(options, window, changes)| {
        let mut options = options.concat();
        options.resize(options.len().next_multiple_of(4).min(40), 0);
        let mut packet = ipv4(&tcp(window, &options));
        changes
            .into_iter()
            .for_each(|(at, value)| packet.get_mut(at).into_iter().for_each(|byte| *byte = value));
        packet
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 1024, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_syn_matches_its_own_signature_and_no_different_layout(packets in vec(syn(), 1..8)) {
        let syns: Vec<_> = packets.iter().filter_map(|packet| Some((packet, of_packet(packet)?))).collect();
        let texts: Vec<String> = syns.iter().map(|(_, signature)| signature.to_string()).collect();
        let program = program(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        for (index, (packet, own)) in syns.iter().enumerate() {
            prop_assert_eq!(&parse(&texts[index]).unwrap(), own);
            let result = run(&program, packet, 20);
            prop_assert!(result >> index & 1 == 1, "{}", own);
            for (bit, (_, other)) in syns.iter().enumerate() {
                prop_assert!(result >> bit & 1 == 0 || (&other.layout, &other.quirks) == (&own.layout, &own.quirks));
            }
        }
    }

    #[test]
    fn edited_text_is_rejected_or_round_trips(edits in vec((0..LINUX.len(), 0..4usize, "[-0-9*%+?:,= é]{0,2}|mtu|eol\\+|sack|,bad"), 1..3)) {
        let mut characters: Vec<char> = LINUX.chars().collect();
        for (at, removed, inserted) in edits {
            characters.splice(at.min(characters.len())..(at + removed).min(characters.len()), inserted.chars());
        }
        match parse(&characters.iter().collect::<String>()) {
            Ok(signature) => {
                prop_assert_eq!(compile(&[std::slice::from_ref(&signature)]).validate(), Ok(()));
                prop_assert_eq!(parse(&signature.to_string()), Ok(signature));
            }
            Err(error) => prop_assert!((1..=characters.len() + 1).contains(&error.column)),
        }
    }

    #[test]
    fn arbitrary_input_causes_no_panic(text in "\\PC{0,80}", first in prop::sample::select(vec![0x45, 0x4f, 0x60]), rest in vec(any::<u8>(), 0..120)) {
        let _ = parse(&text);
        of_packet(&[&[first][..], &rest].concat());
    }
}
