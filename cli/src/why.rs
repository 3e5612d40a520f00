//! `kubectl sluice why`.

pub mod address;
mod history;
pub mod uncovered;

use std::process::ExitCode;

use anyhow::Context;
use serde_json::{Value, json};
use sluice_plan::Epoch;
use sluice_problem::Reason;
use sluice_proto::v1::{InterfaceState, WhyRequest, WhyResponse};

use crate::args::{Connection, Output, PolicyName, Why};
use crate::connect::{answer, connect};
use crate::output::{Tone, print_line, print_structured, style};

pub async fn run(connection: &Connection, args: &Why) -> anyhow::Result<ExitCode> {
    let mut operator = connect(connection).await?;
    let Some(PolicyName { kind, namespace, name }) = args.policy.clone() else {
        let address = args.address().context("the address is invalid")?;
        return address::run(&mut operator, address, args.output).await;
    };
    let request = WhyRequest { node: args.node.clone(), policy: name, kind, namespace };
    let why = answer(operator.why(request).await)?;
    match args.output {
        Output::Json | Output::Yaml => print_structured(&structured(&why), args.output)?,
        Output::Table | Output::Wide => print(&why, args.output)?,
    }
    Ok(if why.programmed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(why: &WhyResponse, output: Output) -> anyhow::Result<()> {
    let (tone, state) = verdict(why);
    let style = style(Some(tone));
    print_line(format_args!("{} {style}{state}{style:#} on {}: {}", name(why), why.node, why.reason))?;
    print_line(format_args!("  {:<10}  {}", why.said_by, why.message))?;
    print_line(format_args!("  generation  {}", generation(why)))?;
    if let Some(epoch) = why.epoch
        && output == Output::Wide
    {
        print_line(format_args!("  confirmed   epoch {}, plan {}", Epoch::from(epoch), why.plan_hash))?;
    }
    if !why.interfaces.is_empty() {
        let interfaces: Vec<String> = why.interfaces.iter().map(interface).collect();
        print_line(format_args!("  interfaces  {}", interfaces.join(", ")))?;
    }
    for note in &why.notes {
        print_line(format_args!("  note        {}: {}", note.reason, note.detail))?;
    }
    Ok(())
}

fn verdict(why: &WhyResponse) -> (Tone, &'static str) {
    let enforces_earlier_generation = why.enforced > 0 && why.enforced < why.generation;
    if why.programmed {
        (Tone::Good, "is enforced")
    } else if Reason::named(&why.reason) == Reason::Unreachable {
        (Tone::Doubtful, "is not confirmed")
    } else if enforces_earlier_generation {
        (Tone::Doubtful, "is enforced in an earlier version")
    } else {
        (Tone::Bad, "is not enforced")
    }
}

fn name(why: &WhyResponse) -> String {
    match why.namespace.as_str() {
        "" => format!("{}/{}", why.kind, why.policy),
        namespace => format!("{}/{namespace}/{}", why.kind, why.policy),
    }
}

fn generation(why: &WhyResponse) -> String {
    let since = enforced_since(why).map_or_default(|since| format!(", since {since}"));
    match why.enforced {
        // The node enforces no generation.
        0 => why.generation.to_string(),
        enforced if enforced == why.generation => format!("{enforced}{since}"),
        enforced => format!("{}; the node enforces {enforced}{since}", why.generation),
    }
}

/// Returns when the current leader first learned that the node enforces this generation.
fn enforced_since(why: &WhyResponse) -> Option<String> {
    if why.since <= 0 {
        return None;
    }
    let time = jiff::Timestamp::from_millisecond(why.since).ok()?;
    Some(format!("{time:.0}"))
}

fn interface(state: &InterfaceState) -> String {
    let mode = if state.mode.is_empty() { "nothing attached" } else { &state.mode };
    format!("{} ({mode})", state.name)
}

fn structured(why: &WhyResponse) -> Value {
    let interface = |state: &InterfaceState| json!({"name": state.name, "mode": state.mode});
    json!({
        "node": why.node, "kind": why.kind, "namespace": why.namespace, "name": why.policy,
        "generation": why.generation, "programmed": why.programmed, "reason": why.reason,
        "message": why.message, "saidBy": why.said_by,
        "enforced": (why.enforced > 0).then_some(why.enforced), "since": enforced_since(why),
        "epoch": why.epoch.map(|epoch| Epoch::from(epoch).to_string()), "plan": why.plan_hash,
        "interfaces": why.interfaces.iter().map(interface).collect::<Vec<_>>(),
        "notes": why.notes.iter().map(|note| json!({"reason": note.reason, "message": note.detail})).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_generation_counts_as_enforced() {
        let words = |enforced| {
            verdict(&WhyResponse { generation: 2, enforced, programmed: enforced == 2, ..Default::default() })
                .1
        };
        assert_eq!(
            [0, 1, 2].map(words),
            ["is not enforced", "is enforced in an earlier version", "is enforced"]
        );
    }
}
