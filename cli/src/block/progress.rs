//! Waits until the nodes enforce a change of the block list.

use std::time::Duration;

use anyhow::{Context, bail};
use ipnet::IpNet;
use serde_json::{Value, json};
use sluice_proto::v1::{AddressReport, ListRequest, LookUpAddressesRequest, PolicyStatus};
use tokio::time::{Instant, sleep};

use super::objects::NAME;
use super::parts;
use crate::connect::{ADDRESSES_PER_REQUEST, Operator, answer};

const FIRST_PAUSE: Duration = Duration::from_millis(15);
const PAUSE_GROWTH: f64 = 1.4;
/// The pause between queries grows up to this, so that many callers at once do not slow the operator down.
const MAX_PAUSE: Duration = Duration::from_secs(1);

pub struct Enforcement {
    programmed: u32,
    desired: u32,
    /// One for each address.
    pub reports: Vec<AddressReport>,
}

impl Enforcement {
    pub fn structured(&self) -> Value {
        json!({"programmed": self.programmed, "desired": self.desired})
    }
}

/// Returns the end of a sentence that says how many nodes enforce a change. `None` stands for a change that was not awaited.
pub fn describe(enforcement: Option<&Enforcement>) -> String {
    match enforcement {
        Some(Enforcement { programmed, desired, .. }) => format!(" on {programmed} of {desired} nodes"),
        None => " (saved; not confirmed)".to_owned(),
    }
}

pub async fn look_up(operator: &mut Operator, addresses: &[IpNet]) -> anyhow::Result<Vec<AddressReport>> {
    let mut reports = Vec::with_capacity(addresses.len());
    for part in addresses.chunks(ADDRESSES_PER_REQUEST) {
        let request = LookUpAddressesRequest {
            prefixes: part.iter().map(IpNet::to_string).collect(),
            all_rules: false,
        };
        reports.extend(answer(operator.look_up_addresses(request).await)?.addresses);
    }
    Ok(reports)
}

/// Whether the committed block list has an entry for exactly this prefix.
pub fn is_listed(prefix: &IpNet, report: &AddressReport) -> bool {
    report
        .listings
        .iter()
        .any(|listing| parts::is_of_list(&listing.set) && listing.prefix == prefix.to_string())
}

/// Waits until `is_done` holds for every address, and each node has confirmed that or is known to have failed.
///
/// # Errors
/// No node enforces the change.
pub async fn wait(
    operator: &mut Operator,
    addresses: &[IpNet],
    timeout: Duration,
    is_done: impl Fn(&IpNet, &AddressReport) -> bool,
) -> anyhow::Result<Enforcement> {
    let deadline = Instant::now() + timeout;
    let mut pause = FIRST_PAUSE;
    let mut pending = addresses;
    let policies = loop {
        sleep(pause).await;
        pause = MAX_PAUSE.min(pause.mul_f64(PAUSE_GROWTH));
        let is_late = Instant::now() > deadline;
        match committed_statuses(operator, &mut pending, &is_done).await {
            Ok(Some(policies)) if is_late || policies.iter().all(has_settled) => break policies,
            Ok(_) if is_late => {
                bail!("the change is saved, but the operator has not applied it: see `kubectl sluice status`")
            }
            Err(error) if is_late => return Err(error).context("the change is saved, but not confirmed"),
            Ok(_) | Err(_) => {}
        }
    };

    // In a tie, the filter is reported and not the set.
    let slowest = policies
        .iter()
        .min_by_key(|policy| (enforcing_nodes(policy), policy.set.is_some()))
        .context("no status")?;
    if enforcing_nodes(slowest) == 0 {
        bail!("the change is saved, but no node enforces it: {}/{NAME}: {}", slowest.kind, slowest.message);
    }

    if enforcing_nodes(slowest) < slowest.desired {
        eprintln!("warning: {}/{NAME}: {}", slowest.kind, sluice_crds::printable(&slowest.message));
    }
    let reports = look_up(operator, addresses).await.context("the change is saved, but not confirmed")?;
    Ok(Enforcement { programmed: enforcing_nodes(slowest), desired: slowest.desired, reports })
}

/// Returns the statuses of the set and the filter once the operator has committed the change. Removes the committed addresses from
/// the front of `pending`, so that polling costs one request however many addresses there are.
async fn committed_statuses(
    operator: &mut Operator,
    pending: &mut &[IpNet],
    is_done: impl Fn(&IpNet, &AddressReport) -> bool,
) -> anyhow::Result<Option<Vec<PolicyStatus>>> {
    while !pending.is_empty() {
        let (next, rest) = pending.split_at(pending.len().min(ADDRESSES_PER_REQUEST));
        let reports = look_up(operator, next).await?;
        if !next.iter().zip(&reports).all(|(prefix, report)| is_done(prefix, report)) {
            return Ok(None);
        }
        *pending = rest;
    }
    let policies = answer(operator.list_policies(ListRequest { name: NAME.to_owned() }).await)?.policies;
    // The set and the filter have the same name.
    let knows_set_and_filter = policies.len() >= 2;
    if !knows_set_and_filter {
        return Ok(None);
    }
    Ok(Some(policies))
}

/// A node counts even if one of its interfaces takes no filter. The caller names such interfaces.
fn enforcing_nodes(policy: &PolicyStatus) -> u32 {
    policy.programmed + policy.partly_programmed
}

/// Whether every node has confirmed the policy, or is known to have failed.
fn has_settled(policy: &PolicyStatus) -> bool {
    policy.programmed + policy.rejected + policy.unreachable >= policy.desired
}
