//! Describes where a packet was captured and what decided it.

use sluice_proto::v1::{AuditedRule, PacketOrigin, PacketVerdict};

use crate::counter_name;
use crate::evaluate::{Decision, WouldDrop};

/// Every other stage counts as `Filter`.
const STAGES: [&str; 5] = ["Failsafe", "Default", "Malformed", "Established", "LoadBalancer"];

/// Returns `eth0` for XDP, and `eth0:ingress` or `eth0:egress` for a tc hook.
pub fn place(origin: &PacketOrigin) -> String {
    match origin.hook.as_str() {
        "TcIngress" => format!("{}:ingress", origin.interface),
        "TcEgress" => format!("{}:egress", origin.interface),
        _ => origin.interface.clone(),
    }
}

pub fn decision(origin: &PacketOrigin) -> Decision {
    let stage = STAGES.into_iter().find(|stage| *stage == origin.stage).unwrap_or("Filter");
    let policy = match (origin.namespace.as_str(), origin.policy.as_str()) {
        // The operator no longer knows a policy that was deleted just before.
        (_, "") => origin.policy_uid.clone(),
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}/{name}"),
    };

    let backend =
        if stage == "LoadBalancer" { counter_name::backend(&origin.name).map(str::to_owned) } else { None };
    Decision {
        verdict: match origin.verdict() {
            PacketVerdict::Aborted => "Aborted",
            PacketVerdict::Drop => "Drop",
            PacketVerdict::Pass => "Pass",
            PacketVerdict::Tx => "Tx",
            PacketVerdict::Redirect => "Redirect",
        },
        stage,
        policy: (!policy.is_empty()).then_some(policy),
        rule: (stage == "Filter").then(|| origin.name.clone()),
        backend,
        would_drop: origin.would_drop.as_ref().map(audited_rule),
        ..Decision::default()
    }
}

fn audited_rule(rule: &AuditedRule) -> WouldDrop {
    let policy = if rule.policy.is_empty() { &rule.policy_uid } else { &rule.policy };
    let is_default_action = rule.name == "_default";
    WouldDrop { policy: policy.clone(), rule: (!is_default_action).then(|| rule.name.clone()) }
}

/// Returns the verdict with its cause, such as `Drop: rule flood of edge`.
pub fn comment(decision: &Decision) -> String {
    match (decision.stage, &decision.policy) {
        ("Failsafe", _) => format!("{}: failsafe", decision.verdict),
        ("LoadBalancer", None) => format!("{}: load balancer", decision.verdict),
        _ => decision.describe(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comment_names_the_verdict_the_policy_and_the_rule_or_backend() {
        for (verdict, stage, namespace, policy, name, expected) in [
            (PacketVerdict::Drop, "Filter", "", "edge", "flood", "Drop: rule flood of edge"),
            (PacketVerdict::Drop, "Default", "", "edge", "_default", "Drop: the default action of edge"),
            (PacketVerdict::Pass, "Default", "", "", "", "Pass: no rule matched"),
            (PacketVerdict::Pass, "Failsafe", "", "", "", "Pass: failsafe"),
            (
                PacketVerdict::Tx,
                "LoadBalancer",
                "web",
                "shop",
                "192.0.2.10:443/TCP>10.0.0.7",
                "Tx: load balancer web/shop (to 10.0.0.7)",
            ),
        ] {
            let [stage, namespace, policy, name] = [stage, namespace, policy, name].map(str::to_owned);
            let verdict = verdict.into();
            let origin = PacketOrigin { verdict, stage, namespace, policy, name, ..PacketOrigin::default() };
            assert_eq!(comment(&decision(&origin)), expected);
        }
    }
}
