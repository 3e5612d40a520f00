//! Tests that a record follows the sources of its flood.

use serde_json::json;
use sluice_flood::detect::Reaction::{Unanswered, Wanted};
use sluice_flood::detect::{Finding, Sample, Settings, Sources};
use sluice_flood::mine::Packet;
use sluice_flood::mitigation::{Ledger, SourceWatch};
use sluice_frames::floods::Flood;
use sluice_frames::patched;

use super::{finding, protection, started};

fn frame_from(network: u8) -> Vec<u8> {
    patched(Flood::Ntp.frame(0, [203, 0, 113, 10].into()), 26, &[198, 18, network, 7])
}

fn prefixes(ledger: &Ledger) -> Vec<String> {
    ledger.records()[0].sources.prefixes.iter().map(|(prefix, _)| prefix.to_string()).collect()
}

#[test]
fn a_rule_gets_the_latest_sources_of_its_flood_and_no_clients() {
    let ((mut ledger, _), mut watch) = (started(&protection(json!({}))), SourceWatch::new(0));
    let settings =
        Settings { known: Vec::from_iter(ledger.records()[0].known_flood()), ..Settings::default() };
    for (network, rate, reaction, expected) in
        [(1, 100, Unanswered, 1), (2, 100, Unanswered, 2), (3, 100, Wanted, 2), (4, 1, Unanswered, 2)]
    {
        let frame = frame_from(network);
        let sample =
            Sample { header: &frame, length: frame.len() as u32, rate, reaction, ..Sample::default() };
        watch.observe(&settings, &vec![sample; 4_000]);
        for (name, sources) in watch.take([&settings].into_iter(), i64::from(network) * 10_000) {
            ledger.set_sources(&name, sources);
        }
        assert_eq!(prefixes(&ledger), [format!("198.18.{expected}.0/24")]);
    }
}

#[test]
fn an_unmitigated_flood_gets_the_latest_sources_and_cause() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    for (now, network, expected) in [(0, 1, 1), (9_000, 2, 1), (10_000, 3, 3)] {
        let frame = frame_from(network);
        let sources = Sources::of(&[&Packet::parse(&frame, frame.len() as u32).unwrap()], &[]);
        let remainder = Some(format!("cause {network}"));
        ledger.add(
            &protection,
            Finding { patterns: Vec::new(), sources, remainder, ..finding(Flood::Ntp) },
            now,
        );
        assert_eq!(prefixes(&ledger), [format!("198.18.{expected}.0/24")]);
        assert_eq!(ledger.records()[0].message, Some(format!("cause {expected}")));
    }
}
