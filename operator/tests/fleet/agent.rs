//! A fake agent that a test can observe and can configure to reject a filter.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
pub use sluice_client::fake::CAPABILITIES as NEW;
use sluice_client::fake::{self, FakeAgent, FakeNode};
use sluice_client::{Config, LinkState, ShardStore, Telemetry, Update};
use sluice_plan::{Hash, PolicyRef};
use sluice_proto::v1::{self, Capabilities, VerdictStage};
use tokio::sync::watch;
use tokio::time::timeout;

use super::operator::PATIENCE;

pub struct Agent {
    /// Name and generation of each filter of the last plan that it took.
    pub filters: watch::Receiver<Vec<(String, i64)>>,
    /// The same of a filter whose plans it refuses.
    pub refuses: watch::Sender<Option<(String, i64)>>,
    /// What it counted.
    pub telemetry: watch::Sender<Telemetry>,
    /// To which operator it is connected.
    pub link: watch::Receiver<LinkState>,
    _agent: FakeAgent,
}

pub async fn has(agent: &mut Agent, filters: &[(&str, i64)]) {
    let wanted: Vec<_> = filters.iter().map(|(name, generation)| ((*name).to_owned(), *generation)).collect();
    let seen = timeout(PATIENCE, agent.filters.wait_for(|filters| *filters == wanted)).await;
    assert!(seen.is_ok(), "{filters:?}");
}

struct Nothing;

impl ShardStore for Nothing {
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String> {
        Ok(shards.to_vec())
    }
    fn manifest(&self, _: Hash) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }
    fn put(&self, _: &[(Hash, Bytes)]) -> Result<(), String> {
        Ok(())
    }
}

impl Agent {
    /// Of a node that has nothing.
    pub fn start(node: &str, operator: String, data: &Path, capabilities: Capabilities) -> Agent {
        Agent::with_config(node, operator, data, |config| config.capabilities = capabilities)
    }

    pub fn with_config(node: &str, operator: String, data: &Path, change: impl FnOnce(&mut Config)) -> Agent {
        let token = data.join(format!("{node}.token"));
        let made = sluice_operator::token(node, data).expect("a token");
        std::fs::write(&token, made).expect("written");
        let mut config = fake::config(node.to_owned(), operator, data.join("pki/ca.crt"), token);
        change(&mut config);
        config.intervals.backoff.1 = config.intervals.backoff.0;
        let (applied, filters) = watch::channel(Vec::new());
        let (refuses, rejected) = watch::channel(None);
        let on_update = move |node: &mut FakeNode, update: &Update| {
            let plan =
                fake::plan_of(update).map(|(hash, bytes)| (hash, fake::policies_of(update.schema, bytes)));
            let version = |policy: &PolicyRef| (policy.name.clone(), policy.generation);
            let is_rejected = |policy: &PolicyRef| *rejected.borrow() == Some(version(policy));
            let bad = plan.as_ref().and_then(|(hash, policies)| {
                Some(refusal(*hash, policies.iter().find(|policy| is_rejected(policy))?))
            });
            if bad.is_none() {
                let policies = plan.map(|(_, policies)| policies);
                if let Some(policies) = &policies {
                    applied.send_replace(policies.iter().map(version).collect());
                }
                node.apply(update, policies);
            }
            let mut verdicts =
                v1::Verdicts { epoch: Some(update.epoch.into()), ..node.verdicts(update.nonce) };
            verdicts.resources.extend(bad);
            verdicts
        };
        let agent =
            FakeAgent::start(config, Arc::default(), Arc::new(Nothing), FakeNode::default(), on_update);
        Agent {
            filters,
            refuses,
            telemetry: agent.telemetry.clone(),
            link: agent.link.clone(),
            _agent: agent,
        }
    }
}

fn refusal(plan: Hash, filter: &PolicyRef) -> v1::ResourceVerdict {
    v1::ResourceVerdict {
        key: sluice_proto::PLAN.to_owned(),
        hash: plan.0.to_vec(),
        stage: VerdictStage::Rejected.into(),
        reason: "ProgramTooLarge".to_owned(),
        detail: format!("XdpFilter/{}: as the test wants it", filter.name),
        rejected_policy: filter.uid.clone(),
        ..v1::ResourceVerdict::default()
    }
}
