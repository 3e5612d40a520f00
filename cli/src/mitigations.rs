//! `kubectl sluice mitigations`.

pub mod attacks;
mod describe;
mod export;
mod order;
pub mod state;

use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Cell;
use serde_json::json;
use sluice_crds::{MitigationPhase, XdpMitigation, XdpMitigationStatus};
use sluice_proto::v1::{
    DecideMitigationRequest, ListMitigationsResponse, ListRequest, Mitigation, PauseMitigationsRequest,
};

use crate::args::{Connection, MitigationCommand, Mitigations, Output};
use crate::connect::{answer, connect};
use crate::output::{Head, print_line, print_structured, print_table, short, table, toned, wide_table};
use state::Dropping;

pub async fn run(connection: &Connection, args: &Mitigations) -> anyhow::Result<ExitCode> {
    match args.command.as_ref().unwrap_or(&MitigationCommand::List) {
        MitigationCommand::List => list(connection, args).await?,
        MitigationCommand::Describe(named) => {
            let object = parse(&fetch_one(connection, &named.mitigation).await?)?;
            if matches!(args.output, Output::Json | Output::Yaml) {
                print_structured(&object, args.output)?;
            } else {
                describe::print(&named.mitigation, &status(&object))?;
            }
        }
        MitigationCommand::Approve(approval) => {
            let name = approval.mitigation.clone();
            let request = DecideMitigationRequest { name, approve: true, limit: approval.limit };
            decide(connection, request, args.output).await?;
        }
        MitigationCommand::Reject(named) => {
            let request =
                DecideMitigationRequest { name: named.mitigation.clone(), approve: false, limit: None };
            decide(connection, request, args.output).await?;
        }
        MitigationCommand::Pause => set_paused(connection, true, args.output).await?,
        MitigationCommand::Resume => set_paused(connection, false, args.output).await?,
        MitigationCommand::Export(export) => {
            export::run(&fetch_one(connection, &export.mitigation).await?, export, args.output)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(connection: &Connection, args: &Mitigations) -> anyhow::Result<()> {
    let any_name = "";
    let ListMitigationsResponse { mitigations, paused } = fetch(connection, any_name).await?;
    if paused {
        eprintln!(
            "warning: automatic dropping is paused; to end that, run: kubectl sluice mitigations resume"
        );
    }
    let mut objects = mitigations.iter().map(parse).collect::<anyhow::Result<Vec<_>>>()?;
    // The totals of an active attack include its ended mitigations.
    let all_statuses = Vec::from_iter(objects.iter().map(status));
    if args.active {
        objects.retain(|object| status(object).ended_at.is_none());
    }

    if matches!(args.output, Output::Json | Output::Yaml) {
        return print_structured(&json!({"apiVersion": "v1", "kind": "List", "items": objects}), args.output);
    }
    print_list(&order::by_attack(objects), args.output == Output::Wide)?;
    attacks::print(&all_statuses, args.active)
}

async fn fetch(connection: &Connection, name: &str) -> anyhow::Result<ListMitigationsResponse> {
    let request = ListRequest { name: name.to_owned() };
    answer(connect(connection).await?.list_mitigations(request).await)
}

async fn fetch_one(connection: &Connection, name: &str) -> anyhow::Result<Mitigation> {
    anyhow::ensure!(!name.is_empty(), "the name is empty: `kubectl sluice mitigations` lists the names");
    fetch(connection, name).await?.mitigations.pop().with_context(|| format!("there is no mitigation {name}"))
}

async fn decide(
    connection: &Connection,
    request: DecideMitigationRequest,
    output: Output,
) -> anyhow::Result<()> {
    let response = answer(connect(connection).await?.decide_mitigation(request.clone()).await)?;
    let name = request.name;
    let phase = response.phase;
    match output {
        Output::Json | Output::Yaml => print_structured(&json!({"name": name, "phase": phase}), output),
        Output::Table | Output::Wide => Ok(print_line(format_args!("{name}: {phase}"))?),
    }
}

async fn set_paused(connection: &Connection, paused: bool, output: Output) -> anyhow::Result<()> {
    let request = async {
        answer(connect(connection).await?.pause_mitigations(PauseMitigationsRequest { paused }).await)
    };
    let verb = if paused { "pause" } else { "resume" };
    request
        .await
        .with_context(|| format!("cannot {verb} the fleet (on a single node, run `sluice-agent {verb}`)"))?;
    match output {
        Output::Json | Output::Yaml => print_structured(&json!({"paused": paused}), output),
        _ if paused => Ok(print_line(
            "Automatic dropping is paused. On a node that `kubectl sluice nodes` shows as disconnected, run `sluice-agent pause`.",
        )?),
        _ => Ok(print_line(
            "Automatic dropping is resumed, except on nodes that `sluice-agent pause` has paused.",
        )?),
    }
}

fn parse(mitigation: &Mitigation) -> anyhow::Result<XdpMitigation> {
    serde_json::from_str(&mitigation.object)
        .context("cannot read the operator's answer: upgrade kubectl-sluice")
}

fn status(object: &XdpMitigation) -> XdpMitigationStatus {
    object.status.clone().unwrap_or_default()
}

fn print_list(objects: &[XdpMitigation], wide: bool) -> anyhow::Result<()> {
    if objects.is_empty() {
        return Ok(print_line("No mitigations.")?);
    }
    let mut heads = ["MITIGATION", "TARGET", "PORTS", "VECTOR", "PHASE", "NODES"].map(Head::Text).to_vec();
    heads.extend([Head::Number("PEAK PPS"), Head::Number("DROPPED"), Head::Text("AGE")]);
    if wide {
        heads.extend([
            Head::Number("PEAK BPS"),
            Head::Text("PROTECTION"),
            Head::Text("STARTED"),
            Head::Text("ENDED"),
        ]);
    }

    let mut rows = if wide { wide_table(&heads) } else { table(&heads) };
    for object in objects {
        let status = status(object);
        let mut cells = vec![
            Cell::new(object.metadata.name.as_deref().unwrap_or_default()),
            Cell::new(&status.target),
            Cell::new(status.ports.as_deref().unwrap_or("-")),
            Cell::new(&status.vector),
            phase_cell(&status),
            Cell::new(describe_nodes(&status)),
            Cell::new(short(status.peak.packets_per_second as f64)),
            Cell::new(describe_dropped(&status)),
            Cell::new(age(&status.started_at)),
        ];
        if wide {
            let bits = short(status.peak.bits_per_second as f64);
            let ended = status.ended_at.unwrap_or_else(|| "-".to_owned());
            cells.extend([bits, status.protection, status.started_at, ended].map(Cell::new));
        }
        rows.add_row(cells);
    }
    Ok(print_table(&rows)?)
}

fn describe_nodes(status: &XdpMitigationStatus) -> String {
    if let Some(nodes) = &status.nodes {
        return nodes.summary.clone();
    }
    if status.armed_by.is_empty() || status.ended_at.is_some() || status.phase == MitigationPhase::Rejected {
        return "-".to_owned();
    }
    format!("{} armed", status.armed_by.len())
}

fn describe_dropped(status: &XdpMitigationStatus) -> String {
    match (&status.dropped, status.would_drop) {
        (Some(dropped), _) => short(dropped.packets as f64),
        (None, Some(packets)) => format!("would {}", short(packets as f64)),
        (None, None) => short(0.0),
    }
}

/// Returns the phase, coloured by whether the flood is really dropped. Only a mitigation at the routers also says that in words,
/// because the column NODES shows it for the others.
fn phase_cell(status: &XdpMitigationStatus) -> Cell {
    let (label, tone) = Dropping::of(status).label(status.phase);
    let Some(tone) = tone else { return Cell::new(status.phase) };
    if status.ended_at.is_some() {
        Cell::new(status.phase)
    } else if status.upstream.is_some() {
        toned(label, tone)
    } else {
        toned(status.phase.to_string(), tone)
    }
}

/// Formats the time since an RFC 3339 timestamp as kubectl does: 90s, 5m, 3h, 2d.
fn age(since: &str) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;

    let Ok(since) = since.parse::<jiff::Timestamp>() else { return "-".to_owned() };
    match jiff::Timestamp::now().duration_since(since).as_secs().max(0) {
        seconds if seconds < 2 * MINUTE => format!("{seconds}s"),
        seconds if seconds < 2 * HOUR => format!("{}m", seconds / MINUTE),
        seconds if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        seconds => format!("{}d", seconds / DAY),
    }
}
