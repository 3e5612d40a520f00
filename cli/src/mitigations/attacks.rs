//! Prints one line for each attack, below the list of its mitigations.

use comfy_table::Cell;
use jiff::{SignedDuration, Timestamp};
use sluice_crds::{AttackState, AttackStatus, TrafficRate, XdpMitigationStatus};

use crate::output::Head::{Number, Text};
use crate::output::{Tone, print_line, print_table, short, table, toned};

/// With `only_active`, it leaves out the attacks whose mitigations have all ended.
pub fn print(statuses: &[XdpMitigationStatus], only_active: bool) -> anyhow::Result<()> {
    let shown = statuses.iter().filter(|status| !only_active || status.ended_at.is_none());
    let mut attacks = Vec::from_iter(shown.filter_map(|status| status.attack.as_ref()));
    attacks.sort_by_key(|attack| (&attack.started_at, &attack.id));
    attacks.dedup_by_key(|attack| &attack.id);
    if attacks.is_empty() {
        return Ok(());
    }

    let mut heads = ["ATTACK ON", "PORTS", "FLOOD", "STATE"].map(Text).to_vec();
    heads.extend(["ARRIVING", "PASSING", "PEAK PPS", "DROPPED"].map(Number));
    heads.extend(["STARTED", "LASTED"].map(Text));
    let mut rows = table(&heads);
    for attack in &attacks {
        let mitigations = statuses
            .iter()
            .filter(|status| status.attack.as_ref().is_some_and(|other| other.id == attack.id));
        let dropped: f64 =
            mitigations.filter_map(|status| Some(status.dropped.as_ref()?.packets as f64)).sum();
        let rate = |rate: Option<TrafficRate>| {
            rate.map_or("-".to_owned(), |rate| short(rate.packets_per_second as f64))
        };
        let (state, tone) = state_label(attack.state);
        rows.add_row([
            Cell::new(target_label(&attack.target, attack.service.as_deref())),
            Cell::new(attack.ports.as_deref().unwrap_or("-")),
            Cell::new(attack.kinds.as_deref().unwrap_or("-")),
            tone.map_or_else(|| Cell::new(state), |tone| toned(state, tone)),
            Cell::new(rate(attack.arriving)),
            Cell::new(rate(attack.passing)),
            Cell::new(rate(Some(attack.peak))),
            Cell::new(short(dropped)),
            Cell::new(whole_seconds(&attack.started_at)),
            Cell::new(lasted(attack)),
        ]);
    }
    print_line("")?;
    print_table(&rows)?;
    for attack in attacks {
        if let Some(advice) = &attack.advice {
            print_line(format_args!("\n{}: {advice}", attack.target))?;
        }
    }
    Ok(())
}

pub fn target_label(target: &str, service: Option<&str>) -> String {
    match service {
        Some(service) => format!("{target} ({service})"),
        None => target.to_owned(),
    }
}

/// Returns the state as a table shows it, and its colour.
pub fn state_label(state: Option<AttackState>) -> (&'static str, Option<Tone>) {
    let Some(state) = state else { return ("Measuring", None) };
    let tone = match state {
        AttackState::Stopped => Some(Tone::Good),
        AttackState::PartlyStopped => Some(Tone::Doubtful),
        AttackState::Passing => Some(Tone::Bad),
        AttackState::Over => None,
    };
    (state.name(), tone)
}

fn whole_seconds(time: &str) -> String {
    time.parse::<Timestamp>().map_or_else(|_| time.to_owned(), |time| format!("{time:.0}"))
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
