//! Lists and lifts the bans that are not in the block list, for `blocked`, `why` and `unblock`.
//!
//! Those are the bans of rules with `banFor`, and the blocks that nodes keep from a lost store.

use std::net::IpAddr;

use anyhow::Context;
use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{KeptBlock, RateBan, RateBansRequest, RateBansResponse};

use crate::connect::{ADDRESSES_PER_REQUEST, Operator, answer};

/// A longer list of nodes is shortened to its first name and a count.
const MAX_NAMED_NODES: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Query {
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
    let response = query_bans(operator, prefixes, Query::Running).await?;
    if response.omitted > 0 {
        eprintln!(
            "warning: {} more bans are not listed: look an address up with `kubectl sluice why ADDRESS`",
            response.omitted
        );
    }
    Ok(warn_about_silent_nodes(response))
}

/// Returns the running bans of one address, and those that have ended within the last day.
pub async fn with_history(operator: &mut Operator, address: IpAddr) -> anyhow::Result<RateBansResponse> {
    query_bans(operator, &[address.into()], Query::RunningAndEnded).await.map(warn_about_silent_nodes)
}

/// Lifts the bans that overlap the prefixes, and returns them. It needs no permission to write if there are none.
pub async fn lift(
    operator: anyhow::Result<Operator>,
    prefixes: &[IpNet],
) -> anyhow::Result<RateBansResponse> {
    let Some(mut operator) = ok_or_warn(operator) else { return Ok(RateBansResponse::default()) };
    let mut response =
        ok_or_warn(query_bans(&mut operator, prefixes, Query::Running).await).unwrap_or_default();
    if !response.bans.is_empty() || !response.kept_blocks.is_empty() {
        response = query_bans(&mut operator, prefixes, Query::Lift)
            .await
            .context("cannot lift the bans of rate limits")?;
    }
    Ok(warn_about_silent_nodes(response))
}

/// Turns an error into a warning, because the block list works without the operator.
pub fn ok_or_warn<T>(result: anyhow::Result<T>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            eprintln!("warning: cannot ask the nodes whether a rate limit has banned an address: {error:#}");
            None
        }
    }
}

async fn query_bans(
    operator: &mut Operator,
    prefixes: &[IpNet],
    query: Query,
) -> anyhow::Result<RateBansResponse> {
    let mut merged = RateBansResponse::default();
    for part in prefixes.chunks(ADDRESSES_PER_REQUEST) {
        let request = RateBansRequest {
            prefixes: part.iter().map(IpNet::to_string).collect(),
            lift: query == Query::Lift,
            history: query == Query::RunningAndEnded,
        };
        let response = answer(operator.rate_bans(request).await)?;
        merged.bans.extend(response.bans);
        merged.kept_blocks.extend(response.kept_blocks);
        merged.ended.extend(response.ended);
        merged.omitted += response.omitted;
        merged.silent_nodes.extend(response.silent_nodes);
    }
    merged.silent_nodes.sort_unstable();
    merged.silent_nodes.dedup();
    Ok(merged)
}

fn warn_about_silent_nodes(response: RateBansResponse) -> RateBansResponse {
    if !response.silent_nodes.is_empty() {
        eprintln!(
            "warning: {} did not answer, so a ban may remain there: see `kubectl sluice nodes`",
            printable(&describe_nodes(&response.silent_nodes))
        );
    }
    response
}

pub fn expiry(ban: &RateBan, now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second() + i64::from(ban.seconds_left)).unwrap_or(now)
}

pub fn reason(ban: &RateBan) -> String {
    let RateBan { filter, rule, .. } = ban;
    let nodes = describe_nodes(&ban.nodes);
    let mode = if ban.audited { " (Audit: only counted)" } else { "" };
    printable(&format!("exceeded the rate of XdpFilter/{filter}, rule {rule}, on {nodes}{mode}")).into_owned()
}

pub fn kept_reason(block: &KeptBlock) -> String {
    printable(&format!("kept from a lost store on {}", describe_nodes(&block.nodes))).into_owned()
}

fn describe_nodes(names: &[String]) -> String {
    match names {
        [first, others @ ..] if names.len() > MAX_NAMED_NODES => {
            format!("{first} and {} other nodes", others.len())
        }
        _ => names.join(", "),
    }
}

pub fn structured(bans: &[RateBan]) -> Vec<Value> {
    let to_json = |ban: &RateBan| {
        json!({
            "address": ban.prefix, "filter": ban.filter, "rule": ban.rule, "mode": if ban.audited { "Audit" } else { "Enforce" },
            "nodes": ban.nodes, "expiresAt": expiry(ban, Timestamp::now()).to_string(), "secondsLeft": ban.seconds_left,
        })
    };
    bans.iter().map(to_json).collect()
}
