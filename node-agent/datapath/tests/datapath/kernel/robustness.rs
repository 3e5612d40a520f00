//! Tests that arbitrary bytes get a verdict other than `XDP_ABORTED`.

use std::assert_matches;

use sluice_abi::{Stage, Stat};
use sluice_datapath::test_run::{MIN_FRAME, RunError, XdpAction};

use super::frames::*;
use super::{filters, loaded, run, stage};

/// Truncates deeply layered frames at every length, and mutates each byte after the MAC addresses.
#[test]
fn no_frame_is_aborted() {
    let loaded = loaded(&filters::plan());
    let chain = extension(44, &fragment(51, 0, true, &extension(6, &tcp(1, 80, ACK))));
    let frames = [
        ethernet(&[(0x88a8, 1), (0x8100, 2)], 0x0800, &V4 { options: 40, ..V4 }.packet(&tcp(1, 80, SYN))),
        ethernet(&[(0x8100, 1)], 0x86dd, &V6 { next: 0, ..V6 }.packet(&chain)),
        V4 { protocol: 17, ..V4 }.frame(&udp(1, 53, b"payload")),
        V6 { next: 58, ..V6 }.frame(&icmp(128, 0)),
    ];
    let mut runs = 0;
    let mut check = |frame: &[u8]| {
        let verdict = run(&loaded, frame).verdict;
        assert!([XdpAction::Pass, XdpAction::Drop].contains(&verdict), "{verdict:?} for {frame:02x?}");
        runs += 1;
    };
    for frame in &frames {
        (MIN_FRAME..frame.len()).for_each(|length| check(&frame[..length]));
        for at in 12..frame.len() {
            for value in [0, 1, 0x0f, 0x2c, 0x40, 0x7f, 0x80, 0xff] {
                let mut changed = frame.clone();
                changed[at] = value;
                check(&changed);
            }
        }
    }
    assert_eq!(loaded.staged_stat(Stat::Packets).expect("a statistic"), runs);
}

/// Otherwise these packets would evade port rules and pass, although Linux would deliver them to the port.
#[test]
fn evasive_headers_are_dropped_before_the_rules() {
    let loaded = loaded(&filters::plan());
    let web = tcp(1, 80, ACK);
    let nine =
        (0..9).fold(web.clone(), |payload, header| extension(if header == 0 { 6 } else { 60 }, &payload));
    let tagged =
        |outer, inner| ethernet(&[(0x8100, outer), (0x8100, inner), (0x8100, 0)], 0x0800, &V4.packet(&web));
    let first = V4 { fragment: MORE_FRAGMENTS, ..V4 }.frame(&web[..8]);
    let hidden = [
        ("a first fragment without flags, padded", [&first[..], &[0; 18]].concat()),
        ("a first fragment without flags", first),
        ("nine extension headers", V6 { next: 60, ..V6 }.frame(&nine)),
        ("three priority tags", tagged(0, 0)),
        ("a priority tag before two others", tagged(0, 7)),
        ("a priority tag between two others", tagged(7, 0)),
    ];
    for (name, frame) in &hidden {
        let outcome = run(&loaded, frame);
        let found = (outcome.verdict, stage(&outcome.trace), outcome.trace.entry);
        assert_eq!(found, (XdpAction::Drop, Stage::None, u16::MAX), "{name}");
    }
    assert_eq!(loaded.staged_stat(Stat::Malformed).expect("a statistic"), hidden.len() as u64);
}

#[test]
fn a_frame_of_several_buffers_is_read() {
    let loaded = loaded(&filters::plan());
    let payload = [tcp(1, 443, ACK), vec![0; 8000]].concat();
    let outcome = run(&loaded, &V4.frame(&payload));
    assert_eq!((outcome.verdict, outcome.trace.malformed, outcome.trace.entry), (XdpAction::Pass, 0, 1));
}

#[test]
fn a_frame_that_the_kernel_cannot_run_is_an_error() {
    let loaded = loaded(&filters::plan());
    assert_matches!(loaded.run(&[0; MIN_FRAME - 1]), Err(RunError::TooShort(13)));
}
