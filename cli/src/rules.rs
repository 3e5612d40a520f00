//! `kubectl sluice rules`: prints a node's rules in their order, with their comments and counters.

mod cells;

use std::process::ExitCode;

use anyhow::Context;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{CountedRule, ListRequest, ListRulesResponse, RuleGroup};

use crate::args::{Connection, Output, Rules};
use crate::connect::{answer, connect};
use crate::output::Head::{Number, Text};
use crate::output::{print_line, print_structured, print_table, wide_table};
use cells::Cells;

pub async fn run(connection: &Connection, args: &Rules) -> anyhow::Result<ExitCode> {
    let request = ListRequest { name: args.node.clone().unwrap_or_default() };
    let response = answer(connect(connection).await?.list_rules(request).await)?;
    match args.output {
        Output::Json | Output::Yaml => print_structured(&structured(&response)?, args.output)?,
        Output::Table | Output::Wide => print(&response, args.output)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn print(response: &ListRulesResponse, output: Output) -> anyhow::Result<()> {
    let node = printable(&response.node);
    if !response.is_connected {
        print_line(format_args!(
            "warning: the agent of {node} is not connected, so the node may have other rules and counts\n"
        ))?;
    }
    if response.groups.is_empty() {
        return Ok(print_line(format_args!("{node} has no rules, so all packets pass."))?);
    }

    if !response.failsafe.is_empty() {
        print_line("The failsafe passes these ports first:")?;
        let mut rows = wide_table(&[Text("PORT"), Text("FROM")]);
        for port in &response.failsafe {
            rows.add_row([&port.port, &port.from]);
        }
        print_table(&rows)?;
        print_line("")?;
    }
    for group in &response.groups {
        print_group(group, output)?;
        print_line("")?;
    }
    Ok(print_line("A packet that no rule decides passes.")?)
}

fn print_group(group: &RuleGroup, output: Output) -> anyhow::Result<()> {
    let direction = if group.is_outgoing { "outgoing" } else { "incoming" };
    let interfaces =
        if group.interfaces.is_empty() { "no interface".to_owned() } else { group.interfaces.join(", ") };
    print_line(printable(&format!("{}/{}, {direction} on {interfaces}:", group.kind, group.name)))?;
    if let Some(problem) = &group.problem {
        print_line(format_args!("warning: {}", printable(problem)))?;
    }

    let mut heads = ["RULE", "ACTION", "PORTS", "FROM", "TO"].map(Text).to_vec();
    heads.extend([Number("PACKETS"), Number("DROPPED"), Text("DETAILS")]);
    let mut rows = wide_table(&heads);
    for counted in &group.rules {
        let Cells { name, mut action, ports, from, to, details } = Cells::of(&parse(counted)?, output);
        if counted.is_audited {
            action.push_str(" (Audit)");
        }
        let cells = [
            name,
            action,
            ports,
            from,
            to,
            counted.packets.to_string(),
            counted.dropped.to_string(),
            details,
        ];
        rows.add_row(cells.map(|cell| printable(&cell).into_owned()));
    }
    Ok(print_table(&rows)?)
}

fn parse(counted: &CountedRule) -> anyhow::Result<Value> {
    serde_json::from_str(&counted.rule).context("cannot read the operator's answer: upgrade kubectl-sluice")
}

fn structured(response: &ListRulesResponse) -> anyhow::Result<Value> {
    let mut policies = Vec::new();
    for group in &response.groups {
        let mut rules = Vec::new();
        for counted in &group.rules {
            let mut rule = parse(counted)?;
            rule["mode"] = if counted.is_audited { "Audit" } else { "Enforce" }.into();
            rule["counters"] =
                json!({"packets": counted.packets, "bytes": counted.bytes, "dropped": counted.dropped});
            rules.push(rule);
        }
        policies.push(json!({
            "kind": group.kind, "name": group.name, "egress": group.is_outgoing, "interfaces": group.interfaces,
            "problem": group.problem, "rules": rules,
        }));
    }
    let failsafe =
        Vec::from_iter(response.failsafe.iter().map(|port| json!({"port": port.port, "from": port.from})));
    Ok(
        json!({"node": response.node, "connected": response.is_connected, "failsafe": failsafe, "policies": policies}),
    )
}
