//! Answers the leader's requests to list or lift the bans of rate limits.

pub mod history;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_datapath::{BannedSource, Datapath};
use sluice_plan::NEVER_BANNED;
use sluice_proto::v1::{RateBan, RateBansRequest, RateBansResponse};

use crate::datapath_thread::DatapathHandle;
use history::BanHistory;

/// Lists the requested bans, and lifts them if the request says so.
///
/// The response names at most `limit` running bans, and as many ended ones.
pub async fn answer(
    kernel: &DatapathHandle,
    history: &BanHistory,
    request: &RateBansRequest,
    limit: usize,
) -> anyhow::Result<RateBansResponse> {
    let prefixes: Vec<IpNet> = request.prefixes.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    if request.history || request.lift {
        // A ban that has just begun or ended must not be missing from the history.
        history.update(kernel).await?;
    }
    let mut ended = Vec::new();
    if request.history {
        ended = history.ended(&AddressSet::collect(prefixes.iter().copied()), limit).await;
    }
    let should_lift = request.lift;
    let bans = kernel.call(move |datapath| list_or_lift(datapath, prefixes, should_lift)).await??;
    let omitted = bans.len().saturating_sub(limit) as u64;
    Ok(RateBansResponse {
        bans: bans.into_iter().take(limit).map(message).collect(),
        omitted,
        ended,
        ..RateBansResponse::default()
    })
}

/// Returns the running bans that overlap `prefixes`. With `should_lift`, it also ends them.
///
/// It skips exempt prefixes. No ban applies to the cluster or to an administrator, even within a banned prefix.
fn list_or_lift(
    datapath: &Datapath,
    prefixes: Vec<IpNet>,
    should_lift: bool,
) -> sluice_datapath::Result<Vec<BannedSource>> {
    let exempt = datapath.sets().get(NEVER_BANNED);
    let is_exempt = |prefix: IpNet| {
        exempt.and_then(|set| set.contents().overlap(prefix)).is_some_and(|net| net.contains(&prefix))
    };
    let requested = AddressSet::collect(prefixes.into_iter().filter(|prefix| !is_exempt(*prefix)));
    let is_requested = |prefix: IpNet| requested.overlap(prefix).is_some() && !is_exempt(prefix);
    datapath.with_bans(|bans| bans.select(is_requested, should_lift))
}

fn message(BannedSource { prefix, filter, rule, is_audited, left, .. }: BannedSource) -> RateBan {
    let seconds_left = left.as_secs_f64().ceil() as u32;
    RateBan { prefix: prefix.to_string(), filter, rule, audited: is_audited, seconds_left, nodes: Vec::new() }
}
