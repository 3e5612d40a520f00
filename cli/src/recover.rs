//! `kubectl sluice recover`.

use std::io::{IsTerminal, stdin};
use std::num::NonZeroU64;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use sluice_crds::printable;
use sluice_plan::Epoch;
use sluice_proto::v1::{ListRequest, RecoverRequest, RecoverResponse};
use tonic::Code;

use crate::args::{Connection, Recover};
use crate::connect::{Operator, answer, connect, connect_to_each};
use crate::output::print_line;

pub async fn run(connection: &Connection, args: &Recover) -> anyhow::Result<ExitCode> {
    // With 0, the operator takes the highest incarnation that the nodes report.
    let seen_incarnation = args.seen_incarnation.map_or(0, NonZeroU64::get);
    let request = RecoverRequest { seen_incarnation, lost: args.lost.clone() };
    let recovered = if args.lost.is_empty() {
        let mut operator = connect(connection).await?;
        let has_effects = print_effects(&mut operator).await?;
        if has_effects && !args.yes && stdin().is_terminal() {
            confirm().await?;
        }
        answer(operator.recover(request).await)?
    } else {
        recover_surviving_replica(connection, &request).await?
    };

    match recovered.epoch {
        Some(epoch) => print_line(format_args!(
            "recovered: epochs continue from {}; revocations were lost with the store, so repeat them",
            Epoch::from(epoch)
        ))?,
        None => print_line(format_args!(
            "the replica restarts as a single-member cluster; start {} with empty data directories to join it",
            args.lost.join(" and ")
        ))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints what the nodes will lose in a recovery. Returns false if they will lose nothing.
async fn print_effects(operator: &mut Operator) -> anyhow::Result<bool> {
    let effects = match operator.list_policies(ListRequest::default()).await {
        Err(status) if status.code() == Code::PermissionDenied => {
            vec!["may remove policies that you have no permission to list".to_owned()]
        }
        listed => answer(listed)?.recovery,
    };
    for effect in &effects {
        print_line(format_args!("recovery {}", printable(effect)))?;
    }
    Ok(!effects.is_empty())
}

async fn confirm() -> anyhow::Result<()> {
    eprint!("Recover now? [y/N] ");
    let line = tokio::task::spawn_blocking(|| stdin().lines().next()).await?;
    let reply = line.transpose()?.unwrap_or_default();
    ensure!(
        matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"),
        "cancelled: the nodes keep their plans"
    );
    Ok(())
}

/// Sends the request to the first replica that still has its store. A replica without a store waits to join a cluster,
/// and returns `Unimplemented`.
async fn recover_surviving_replica(
    connection: &Connection,
    request: &RecoverRequest,
) -> anyhow::Result<RecoverResponse> {
    let (replicas, unreached) = connect_to_each(connection).await?;
    for mut replica in replicas {
        match replica.recover(request.clone()).await {
            Err(status) if status.code() == Code::Unimplemented => {}
            answered => return answer(answered),
        }
    }
    if let Some(error) = unreached.first() {
        bail!("no reachable replica has its store, and some replicas are unreachable: {error:#}: try again")
    }
    bail!("no replica has its store, so there is none to recover from")
}
