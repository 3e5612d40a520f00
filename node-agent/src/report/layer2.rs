//! Passes the outcome of the layer 2 elections on to the operator and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_announce::{Announcements, Conflict, Outcome, format_mac};
use sluice_client::Telemetry;
use sluice_proto::v1;
use tokio::sync::watch;

use crate::watched::send_if_changed;

/// Runs the announcer until `wanted` closes, and publishes each outcome.
pub async fn announce(
    wanted: watch::Receiver<Announcements>,
    announced: watch::Sender<BTreeSet<IpAddr>>,
    is_behind: watch::Sender<bool>,
    telemetry: watch::Sender<Telemetry>,
) {
    let (sender, mut outcomes) = watch::channel(Outcome::default());
    let mut latest = wanted.clone();
    let publish = async {
        loop {
            let changed = tokio::select! {
                changed = outcomes.changed() => changed,
                Ok(()) = latest.changed() => Ok(()),
            };
            if changed.is_err() {
                return;
            }
            let outcome = outcomes.borrow_and_update().clone();
            is_behind.send_replace(outcome.is_behind);
            let report = Some(report(&outcome, &latest.borrow_and_update()));
            telemetry.send_if_modified(|telemetry| {
                let has_changed = telemetry.layer2 != report;
                telemetry.layer2 = report;
                has_changed
            });
            send_if_changed(&announced, outcome.announced);
        }
    };
    tokio::join!(sluice_announce::run(wanted, sender), publish);
}

fn report(outcome: &Outcome, wanted: &Announcements) -> v1::Layer2Report {
    let conflict = |(vip, conflict): (&IpAddr, &Conflict)| v1::AddressConflict {
        address: vip.to_string(),
        mac: match conflict {
            Conflict::Host(mac) => format_mac(*mac),
            Conflict::Reserved => String::new(),
        },
    };
    let by_vip = |names: &BTreeMap<IpAddr, String>| {
        names.iter().map(|(vip, name)| (vip.to_string(), name.clone())).collect()
    };
    v1::Layer2Report {
        announced: outcome.announced.iter().map(IpAddr::to_string).collect(),
        unselected: by_vip(&wanted.unselected),
        links_down: by_vip(&wanted.links_down),
        conflicts: outcome.conflicts.iter().map(conflict).collect(),
    }
}
