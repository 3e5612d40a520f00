//! Passes the outcome of the layer 2 elections on to the operator and the metrics.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_announce::{Announcements, Conflict, Outcome, format_mac};
use sluice_client::Telemetry;
use sluice_proto::v1;
use tokio::sync::watch;

/// Runs the announcer until `wanted` closes, and publishes each outcome.
pub async fn announce(
    wanted: watch::Receiver<Announcements>,
    announced: watch::Sender<BTreeSet<IpAddr>>,
    telemetry: watch::Sender<Telemetry>,
) {
    let (sender, mut outcomes) = watch::channel(Outcome::default());
    let publish = async {
        while outcomes.changed().await.is_ok() {
            let outcome = outcomes.borrow_and_update().clone();
            telemetry.send_modify(|telemetry| telemetry.layer2 = Some(report(&outcome)));
            announced.send_replace(outcome.announced);
        }
    };
    tokio::join!(sluice_announce::run(wanted, sender), publish);
}

fn report(outcome: &Outcome) -> v1::Layer2Report {
    let conflict = |(vip, conflict): (&IpAddr, &Conflict)| v1::AddressConflict {
        address: vip.to_string(),
        mac: match conflict {
            Conflict::Host(mac) => format_mac(*mac),
            Conflict::Reserved => String::new(),
        },
    };
    v1::Layer2Report {
        announced: outcome.announced.iter().map(IpAddr::to_string).collect(),
        conflicts: outcome.conflicts.iter().map(conflict).collect(),
    }
}
