//! Asks the nodes for the bans of their rate limits, and merges the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use ipnet::IpNet;
use sluice_distribute::CheckSteps;
use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::{CheckStep, EndedBan, RateBan, RateBansRequest, RateBansResponse};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::traffic_check::CONCURRENT_AGENTS;
use crate::fleet_status::FleetStatus;

/// An agent answers only after it has loaded a pending program.
const TIME_LIMIT: Duration = Duration::from_secs(8);
/// The nodes share this many bans in one response. With the longest names, they stay below gRPC's limit of 4 MiB.
pub const MAX_LISTED: usize = 10_000;
/// In a fleet up to this size, nodes without a rule that bans are asked for their history too. Their rule may just have been removed.
const MAX_NODES_FOR_HISTORY: usize = 64;

pub async fn ask(
    steps: &CheckSteps,
    fleet: &FleetStatus,
    request: &RateBansRequest,
) -> Result<RateBansResponse, Status> {
    if let Some(text) = request.prefixes.iter().find(|text| text.parse::<IpNet>().is_err()) {
        return Err(Status::invalid_argument(format!("{text:?} is not a prefix")));
    }

    let nodes = banning_nodes(fleet, request.history);
    let bans_per_node = MAX_LISTED.div_ceil(nodes.len().max(1)) as u32;
    let deadline = Instant::now() + TIME_LIMIT;
    let ask_node = |(node, is_connected): (String, bool)| async move {
        if !is_connected {
            return (node, None);
        }
        let step = CheckStep {
            node: node.clone(),
            action: Action::RateBans.into(),
            count: bans_per_node,
            bans: Some(request.clone()),
            ..CheckStep::default()
        };
        let observation = timeout_at(deadline, steps.run(step)).await.ok();
        (node, observation.and_then(|observation| observation.bans))
    };

    let requests: Vec<_> = nodes.into_iter().map(ask_node).collect();
    let answers = futures::stream::iter(requests).buffer_unordered(CONCURRENT_AGENTS).collect().await;
    Ok(merge(answers))
}

/// Returns each node that may have bans, and whether it is connected.
fn banning_nodes(fleet: &FleetStatus, for_history: bool) -> Vec<(String, bool)> {
    let asks_all = for_history && fleet.nodes.len() <= MAX_NODES_FOR_HISTORY;
    let mut nodes = Vec::new();
    for (name, node) in &fleet.nodes {
        let filters = fleet.addresses.node_filters.get(name);
        let has_banning_rule = filters.is_some_and(|filters| filters.iter().any(|filter| filter.bans()));
        if has_banning_rule || (asks_all && node.connected) {
            nodes.push((name.clone(), node.connected));
        }
    }
    nodes
}

fn merge(answers: BTreeMap<String, Option<RateBansResponse>>) -> RateBansResponse {
    let mut merged = RateBansResponse::default();
    let mut bans = BTreeMap::new();
    for (node, answer) in answers {
        let Some(answer) = answer else {
            merged.silent_nodes.push(node);
            continue;
        };
        merged.omitted = merged.omitted.saturating_add(answer.omitted);
        merged.ended.extend(answer.ended.into_iter().map(|ended| EndedBan { node: node.clone(), ..ended }));
        for ban in answer.bans {
            let Ok(prefix) = ban.prefix.parse::<IpNet>() else { continue };
            let key = (prefix, ban.filter.clone(), ban.rule.clone(), ban.audited);
            let seconds_left = ban.seconds_left;
            let listed = bans.entry(key).or_insert(RateBan { nodes: Vec::new(), ..ban });
            listed.seconds_left = listed.seconds_left.max(seconds_left);
            listed.nodes.push(node.clone());
        }
    }
    merged.ended.sort_by_key(|ended| std::cmp::Reverse(ended.ended));
    RateBansResponse { bans: bans.into_values().collect(), ..merged }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_two_nodes_ban_is_listed_once_with_its_longest_time() {
        let ban =
            |seconds_left| RateBan { prefix: "192.0.2.7/32".into(), seconds_left, ..RateBan::default() };
        let answer = |seconds| {
            Some(RateBansResponse { bans: vec![ban(seconds)], omitted: 1, ..RateBansResponse::default() })
        };
        let merged = merge([("a".into(), answer(5)), ("b".into(), answer(9)), ("c".into(), None)].into());
        let bans = vec![RateBan { nodes: vec!["a".into(), "b".into()], ..ban(9) }];
        assert_eq!(
            merged,
            RateBansResponse {
                bans,
                omitted: 2,
                silent_nodes: vec!["c".into()],
                ..RateBansResponse::default()
            }
        );
    }
}
