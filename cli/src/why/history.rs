//! Describes the bans and blocks of an address that have ended within the last day.

use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_proto::v1::EndedBan;

/// Returns both lists as one, the newest first.
pub fn merge(mut bans: Vec<EndedBan>, blocks: Vec<EndedBan>) -> Vec<EndedBan> {
    bans.extend(blocks);
    bans.sort_by_key(|ban| std::cmp::Reverse(ban.ended));
    bans
}

pub fn lines(history: &[EndedBan], max_lines: usize) -> Vec<String> {
    if history.is_empty() {
        return Vec::new();
    }
    let mut lines = vec!["  in the last day:".to_owned()];
    lines.extend(history.iter().take(max_lines).map(|ban| format!("    {}", describe(ban))));
    if history.len() > max_lines {
        lines.push(format!("    {} earlier ones: add -o wide", history.len() - max_lines));
    }
    lines
}

fn describe(ban: &EndedBan) -> String {
    let EndedBan { prefix, filter, rule, node, reason, .. } = ban;
    let lifted = if ban.lifted { " (lifted)" } else { "" };
    let period = format!("from {} to {}{lifted}", time(ban.began), time(ban.ended));
    if !is_block(ban) {
        let verb = if ban.audited { "would have been banned" } else { "was banned" };
        return format!(
            "{prefix} {verb} {period}: exceeded the rate of XdpFilter/{filter}, rule {rule}, on {node}"
        );
    }
    if reason.is_empty() {
        format!("{prefix} was blocked {period}")
    } else {
        format!("{prefix} was blocked {period}: {reason}")
    }
}

pub fn structured(ban: &EndedBan) -> Value {
    let or_null = |text: &String| (!text.is_empty()).then(|| text.clone());
    json!({
        "kind": if is_block(ban) { "Block" } else { "RateBan" }, "address": ban.prefix,
        "beganAt": time(ban.began).to_string(), "endedAt": time(ban.ended).to_string(), "lifted": ban.lifted,
        "filter": or_null(&ban.filter), "rule": or_null(&ban.rule), "mode": if ban.audited { "Audit" } else { "Enforce" },
        "node": or_null(&ban.node), "reason": or_null(&ban.reason),
    })
}

/// Whether the entry comes from the block list. Only the ban of a rate limit names a filter.
fn is_block(ban: &EndedBan) -> bool {
    ban.filter.is_empty()
}

fn time(unix_ms: i64) -> Timestamp {
    Timestamp::from_second(unix_ms / 1000).unwrap_or_default()
}
