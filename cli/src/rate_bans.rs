//! Lists and lifts the bans of rules with `banFor`, for `blocked`, `why` and `unblock`.

use std::net::IpAddr;

use anyhow::Context;
use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{RateBan, RateBansRequest, RateBansResponse};
use tonic::Code;

use crate::connect::{ADDRESSES_PER_REQUEST, Operator, answer};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Question {
    Running,
    RunningAndEnded,
    Lift,
}

/// Returns the prefixes that select every ban.
pub fn everything() -> Vec<IpNet> {
    vec![IpNet::V4(Default::default()), IpNet::V6(Default::default())]
}

/// Returns the bans that overlap the prefixes, and warns if the answer is incomplete.
pub async fn list(operator: &mut Operator, prefixes: &[IpNet]) -> anyhow::Result<RateBansResponse> {
    let found = ask(operator, prefixes, Question::Running).await?;
    if found.omitted > 0 {
        eprintln!(
            "warning: {} more bans are not listed: look an address up with `kubectl sluice why ADDRESS`",
            found.omitted
        );
    }
    Ok(with_warning(found))
}

/// Returns the running bans of one address, and those that have ended within the last day.
pub async fn with_history(operator: &mut Operator, address: IpAddr) -> anyhow::Result<RateBansResponse> {
    ask(operator, &[address.into()], Question::RunningAndEnded).await.map(with_warning)
}

/// Lifts the bans that overlap the prefixes, and returns them. It needs no permission to write if there are none.
pub async fn lift(
    operator: anyhow::Result<Operator>,
    prefixes: &[IpNet],
) -> anyhow::Result<RateBansResponse> {
    let Some(mut operator) = unless_unknown(operator) else { return Ok(RateBansResponse::default()) };
    let mut found = unless_unknown(ask(&mut operator, prefixes, Question::Running).await).unwrap_or_default();
    if !found.bans.is_empty() {
        found = ask(&mut operator, prefixes, Question::Lift)
            .await
            .context("cannot lift the bans of rate limits")?;
    }
    Ok(with_warning(found))
}

/// Turns an error into a warning, because the block list works without the operator.
pub fn unless_unknown<T>(result: anyhow::Result<T>) -> Option<T> {
    result
        .inspect_err(|error| {
            eprintln!("warning: cannot ask the nodes whether a rate limit has banned an address: {error:#}")
        })
        .ok()
}

async fn ask(
    operator: &mut Operator,
    prefixes: &[IpNet],
    question: Question,
) -> anyhow::Result<RateBansResponse> {
    let mut all = RateBansResponse::default();
    for part in prefixes.chunks(ADDRESSES_PER_REQUEST) {
        let request = RateBansRequest {
            prefixes: part.iter().map(IpNet::to_string).collect(),
            lift: question == Question::Lift,
            history: question == Question::RunningAndEnded,
        };
        let found = match operator.rate_bans(request).await {
            // An older operator has no rules with `banFor`.
            Err(status) if status.code() == Code::Unimplemented => break,
            result => answer(result)?,
        };
        all.bans.extend(found.bans);
        all.ended.extend(found.ended);
        all.omitted += found.omitted;
        all.silent_nodes.extend(found.silent_nodes);
    }
    all.silent_nodes.sort_unstable();
    all.silent_nodes.dedup();
    Ok(all)
}

fn with_warning(found: RateBansResponse) -> RateBansResponse {
    if !found.silent_nodes.is_empty() {
        eprintln!(
            "warning: {} did not answer, so a ban may remain there: see `kubectl sluice nodes`",
            printable(&nodes(&found.silent_nodes))
        );
    }
    found
}

pub fn expiry(ban: &RateBan, now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second() + i64::from(ban.seconds_left)).unwrap_or(now)
}

pub fn reason(ban: &RateBan) -> String {
    let mode = if ban.audited { " (Audit: only counted)" } else { "" };
    printable(&format!(
        "exceeded the rate of XdpFilter/{}, rule {}, on {}{mode}",
        ban.filter,
        ban.rule,
        nodes(&ban.nodes)
    ))
    .into_owned()
}

fn nodes(names: &[String]) -> String {
    match names {
        [first, others @ ..] if others.len() > 2 => format!("{first} and {} other nodes", others.len()),
        _ => names.join(", "),
    }
}

pub fn structured(bans: &[RateBan]) -> Vec<Value> {
    let one = |ban: &RateBan| {
        json!({
            "address": ban.prefix, "filter": ban.filter, "rule": ban.rule, "mode": if ban.audited { "Audit" } else { "Enforce" },
            "nodes": ban.nodes, "expiresAt": expiry(ban, Timestamp::now()).to_string(), "secondsLeft": ban.seconds_left,
        })
    };
    bans.iter().map(one).collect()
}
