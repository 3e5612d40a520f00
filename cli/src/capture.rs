//! `kubectl sluice capture`: streams packets with their verdicts from any nodes.
//!
//! Packets go to standard output or a file. Everything else goes to standard error, so that the output can be piped.

mod origin;
mod output;
mod signals;
mod sink;
mod tally;

use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use sluice_proto::v1::{CaptureEvent, CaptureRequest, PacketVerdict};
use tonic::Streaming;

use crate::args::{Capture, CaptureVerdict, Connection, PolicyName};
use crate::connect::{answer, connect, refusal};
use output::Output;
use signals::Signals;
use sink::Sink;
use tally::Tally;

pub async fn run(connection: &Connection, args: &Capture) -> anyhow::Result<ExitCode> {
    let request = request(args)?;
    Sink::check(args)?;
    let mut operator = connect(connection).await?;
    let events = answer(operator.capture(request).await)?;
    // An existing file is replaced only once the operator has accepted the capture.
    let output = Output::open(args).await?;
    let mut tally = Tally::default();
    let mut signals = Signals::new()?;
    let ended = tokio::select! {
        () = signals.next() => Ok(()),
        ended = follow(events, &output, &mut tally) => ended,
    };

    // The packets so far stay valid after an error.
    let finished = tokio::select! {
        () = signals.next() => Err(anyhow!("interrupted before all packets were written")),
        finished = output.finish() => finished,
    };
    for line in tally.summary(args.rate) {
        eprintln!("{line}");
    }

    if tally.is_empty() && (args.rule.is_some() || args.policy.is_some()) {
        eprintln!(
            "--policy and --rule select only packets that the policy or rule decides, and Audit mode, Count, Mark and Shape \
             decide none: see `kubectl sluice get counters`"
        );
    }
    ended.context("the capture ended early, so more packets may be lost")?;
    finished?;
    ensure!(
        tally.has_captured(),
        "no node has captured: check the messages above and `kubectl sluice nodes`"
    );
    Ok(ExitCode::SUCCESS)
}

/// Runs until the operator ends the stream, which it does at the requested count or time, or until the output fails.
async fn follow(
    mut events: Streaming<CaptureEvent>,
    output: &Output,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    while let Some(permit) = output.reserve().await {
        let Some(message) = output.unless_failed(events.message()).await else { break };
        let Some(event) = message.map_err(|status| refusal(&status))? else { break };
        for line in tally.add(&event) {
            eprintln!("{line}");
        }
        permit.send(event);
    }
    Ok(())
}

/// Compiles the expression too, so that a mistake is reported without a connection.
fn request(args: &Capture) -> anyhow::Result<CaptureRequest> {
    let expression = args.expression.join(" ");
    if !expression.trim().is_empty() {
        sluice_admit::pcap::compile(&expression)
            .map_err(|error| anyhow!("invalid expression {expression:?}: {error}"))?;
    }

    let verdict = |verdict: &CaptureVerdict| match verdict {
        CaptureVerdict::Pass => PacketVerdict::Pass,
        CaptureVerdict::Drop => PacketVerdict::Drop,
        CaptureVerdict::Tx => PacketVerdict::Tx,
        CaptureVerdict::Redirect => PacketVerdict::Redirect,
    };

    let PolicyName { kind: policy_kind, namespace: policy_namespace, name: policy } =
        args.policy.clone().unwrap_or_default();
    Ok(CaptureRequest {
        expression,
        nodes: args.nodes.clone(),
        policy_kind,
        policy_namespace,
        policy,
        rule: args.rule.clone().unwrap_or_default(),
        verdicts: args.verdicts.iter().map(verdict).map(i32::from).collect(),
        snap_length: args.snap_length,
        rate: args.rate,
        count: args.count.map_or(0, u64::from),
        for_ms: args.time.as_millis().try_into().ok().context("a capture lasts at most 1h: change --for")?,
    })
}
