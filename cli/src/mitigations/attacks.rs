//! Prints one line for each attack, below the list of its mitigations.

use comfy_table::Cell;
use jiff::{SignedDuration, Timestamp};
use sluice_crds::{AttackStatus, XdpMitigationStatus};

use crate::output::Head::{Number, Text};
use crate::output::{print_line, print_table, short, table};

/// With `only_active`, it leaves out the attacks whose mitigations have all ended.
pub fn print(statuses: &[XdpMitigationStatus], only_active: bool) -> anyhow::Result<()> {
    let shown = statuses.iter().filter(|status| !only_active || status.ended_at.is_none());
    let mut attacks = Vec::from_iter(shown.filter_map(|status| status.attack.as_ref()));
    attacks.sort_by_key(|attack| (&attack.started_at, &attack.id));
    attacks.dedup_by_key(|attack| &attack.id);
    if attacks.is_empty() {
        return Ok(());
    }

    let mut rows = table(&[
        Text("ATTACK ON"),
        Text("STARTED"),
        Text("LASTED"),
        Number("PEAK PPS"),
        Number("DROPPED"),
        Text("VECTORS"),
    ]);
    for attack in attacks {
        let mitigations = statuses
            .iter()
            .filter(|status| status.attack.as_ref().is_some_and(|other| other.id == attack.id));
        let dropped: f64 =
            mitigations.clone().filter_map(|status| Some(status.dropped.as_ref()?.packets as f64)).sum();
        let peak = short(attack.peak.packets_per_second as f64);
        let vectors = vectors(mitigations.map(|status| &*status.vector));
        rows.add_row(
            [attack.target.clone(), attack.started_at.clone(), lasted(attack), peak, short(dropped), vectors]
                .map(Cell::new),
        );
    }
    print_line("")?;
    Ok(print_table(&rows)?)
}

/// Joins the distinct vectors of several mitigations.
pub fn vectors<'a>(lists: impl Iterator<Item = &'a str>) -> String {
    let mut vectors = Vec::from_iter(lists.flat_map(|list| list.split(',')));
    vectors.sort_unstable();
    vectors.dedup();
    vectors.join(",")
}

fn lasted(attack: &AttackStatus) -> String {
    let time = |text: &str| text.parse::<Timestamp>().ok();
    let start = time(&attack.started_at);
    let end = attack.ended_at.as_deref().and_then(time);
    let (Some(start), Some(end)) = (start, end) else { return "ongoing".to_owned() };
    let seconds = end.duration_since(start).as_secs_f64().round() as i64;
    format!("{:#}", SignedDuration::from_secs(seconds)).replace(' ', "")
}
