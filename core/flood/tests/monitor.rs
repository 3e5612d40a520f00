//! Tests the entry point of detection, with tables that are small enough for an agent.

use std::sync::Arc;

use sluice_flood::detect::{Capacity, Reaction, Sample, Sender, Settings};
use sluice_flood::monitor::{Monitor, Watched, WatchedProtection};
use sluice_frames::clients;
use sluice_frames::floods::Flood;

fn protection_of(node: &str) -> (String, Arc<WatchedProtection>) {
    let protection = WatchedProtection {
        settings: Settings::default(),
        nodes: [node.to_owned()].into(),
        usual: Vec::new(),
    };
    (format!("uid-{node}"), Arc::new(protection))
}

#[test]
fn only_the_protection_of_the_sending_node_learns_a_baseline_and_finds_the_flood() {
    let mut monitor = Monitor::new(Capacity { targets: 64, recent_samples: 2_048, baseline_samples: 1_024 });
    monitor.configure(&Watched::from(["a", "b"].map(protection_of)), 0);
    let (sender, server) = (Sender { name: "a".into(), is_switch: false }, [203, 0, 113, 10].into());
    let found = (0..12_000).find_map(|now: i64| {
        let (header, rate, reaction) = match now {
            ..10_000 => (&clients::frame(now as u64, 500, server), 1, Reaction::Wanted),
            _ => (&Flood::Ntp.frame(now as u64, server), 100, Reaction::Rejected),
        };
        let sample = Sample { header, length: header.len() as u32, rate, reaction, ..Sample::default() };
        monitor.observe(&sender, &[sample], now);
        let suspects = if now % 100 == 99 { monitor.tick(now) } else { Vec::new() };
        suspects.into_iter().find_map(|(uid, suspect)| Some((uid, suspect.analyse()?)))
    });
    let (uid, finding) = found.unwrap();
    assert_eq!((&*uid, finding.patterns[0].vector()), ("uid-a", "ntp-amplification"));
    assert_eq!(monitor.report().baseline_samples["uid-b"], 0);

    monitor.configure(&Watched::from([protection_of("a")]), 12_000);
    assert_eq!(monitor.report().baseline_samples, [(uid, 1_024)].into());
}
