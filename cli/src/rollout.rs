//! `kubectl sluice rollout`.

mod annotate;
mod history;
pub mod state;
mod wait;

use std::process::ExitCode;

use comfy_table::Cell;
use serde_json::{Value, json};
use sluice_crds::RolloutPhase;
use sluice_crds::printable;
use sluice_index::rollout::RolloutCommand;
use sluice_proto::v1::{ListRequest, PolicyStatus, RolloutStatus};

use crate::args::{Connection, Output, Rollout, RolloutStatus as Args};
use crate::connect::{answer, connect};
use crate::output::{Head, Tone, print_line, print_structured, print_table, table, toned};
use state::{generation, is_complete, is_rejected, rollout_of};

pub async fn run(connection: &Connection, command: &Rollout) -> anyhow::Result<ExitCode> {
    match command {
        Rollout::Status(args) => status(connection, args).await,
        Rollout::Pause(args) => annotate::write(connection, &args.filter, RolloutCommand::Pause).await,
        Rollout::Resume(args) => annotate::write(connection, &args.filter, RolloutCommand::Resume).await,
        Rollout::Promote(args) => annotate::write(connection, &args.filter, RolloutCommand::Promote).await,
        Rollout::Undo(args) => annotate::write(connection, &args.filter, RolloutCommand::Abort).await,
        Rollout::History(args) => history::run(connection, args).await,
    }
}

async fn status(connection: &Connection, args: &Args) -> anyhow::Result<ExitCode> {
    let filters = match (&args.filter, args.wait) {
        (Some(name), Some(time)) => vec![wait::until_complete(connection, name, time).await?],
        (Some(name), None) => vec![rollout_of(&mut connect(connection).await?, name).await?],
        (None, _) => {
            let response = answer(connect(connection).await?.list_policies(ListRequest::default()).await)?;
            let rolling =
                response.policies.into_iter().filter_map(|policy| Some((policy.clone(), policy.rollout?)));
            rolling.collect()
        }
    };
    match args.output {
        Output::Json | Output::Yaml => {
            let filters: Vec<Value> = filters.iter().map(structured).collect();
            print_structured(&json!({"filters": filters}), args.output)?;
        }
        Output::Table | Output::Wide => print(&filters)?,
    }
    let succeeded = args.wait.is_none() || filters.iter().all(|(filter, _)| is_complete(filter));
    Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(filters: &[(PolicyStatus, RolloutStatus)]) -> anyhow::Result<()> {
    if filters.is_empty() {
        print_line("No XdpFilter has a rollout.")?;
        return Ok(());
    }
    let heads = [
        Head::Text("FILTER"),
        Head::Number("GENERATION"),
        Head::Text("PHASE"),
        Head::Text("WAVE"),
        Head::Text("NODES"),
    ];
    let mut rows = table(&heads);
    for (filter, rollout) in filters {
        rows.add_row([
            Cell::new(printable(&filter.name)),
            Cell::new(generation(filter, rollout)),
            toned(&rollout.phase, tone(state::phase_of(rollout))),
            Cell::new(&rollout.wave),
            Cell::new(format!("{}/{}", rollout.updated, rollout.total)),
        ]);
    }
    print_table(&rows)?;
    for (filter, rollout) in filters.iter().filter(|(_, rollout)| !rollout.message.is_empty()) {
        print_line(format_args!("\n{}: {}", printable(&filter.name), printable(&rollout.message)))?;
    }

    for (PolicyStatus { name, generation, message, .. }, _) in
        filters.iter().filter(|(filter, _)| is_rejected(filter))
    {
        print_line(format_args!("\n{name}: generation {generation} is rejected: {message}"))?;
    }
    Ok(())
}

fn tone(phase: RolloutPhase) -> Tone {
    match phase {
        RolloutPhase::Done => Tone::Good,
        RolloutPhase::RolledBack => Tone::Bad,
        _ => Tone::Doubtful,
    }
}

fn structured((filter, rollout): &(PolicyStatus, RolloutStatus)) -> Value {
    json!({
        "name": filter.name, "uid": filter.uid, "generation": generation(filter, rollout), "phase": rollout.phase,
        "wave": rollout.wave, "updated": rollout.updated, "total": rollout.total, "message": rollout.message,
        "hash": rollout.hash,
        "newest": filter.generation, "refusal": is_rejected(filter).then_some(&filter.message),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_target_the_generation_that_is_rolling_out() {
        let filter = PolicyStatus { generation: 4, ..PolicyStatus::default() };
        let target = |reported| {
            let rollout = RolloutStatus { generation: reported, ..RolloutStatus::default() };
            generation(&filter, &rollout)
        };
        assert_eq!((target(3), target(4)), (3, 4));
        assert_eq!(target(0), 4, "a deletion has no generation");
    }
}
