//! `kubectl sluice rollout status NAME --wait`.

use std::time::Duration;

use anyhow::{Context, bail};
use kube::api::{Api, ListParams};
use sluice_crds::RolloutPhase;
use sluice_crds::XdpFilter;
use sluice_proto::v1::{PolicyStatus, RolloutStatus};
use tokio::time::{Instant, sleep};

use super::state::{filter_in, is_complete, is_rejected, phase_of, with_rollout};
use crate::args::Connection;
use crate::connect::{Outage, cluster_client, connect, is_cluster, policies};
use crate::http_status::FORBIDDEN;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the operator to see a recent change, such as a rollout command or an address set that the filter lacked.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Waits until the latest generation is on all nodes, the rollout stalls, or `time` has passed. Retries if the operator
/// becomes unreachable.
pub async fn until_complete(
    connection: &Connection,
    name: &str,
    time: Duration,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let deadline = Instant::now() + time;
    let mut operator = Some(connect(connection).await?);
    let mut answer = Ok(policies(connection, &mut operator, name).await?);
    let saved = saved_generation(connection, name).await?;
    let mut outage = Outage::default();
    let mut last_active = Instant::now();
    loop {
        let now = Instant::now();
        match answer {
            Err(error) if now >= deadline => return Err(error),
            Err(error) => outage.report(&error),
            Ok(response) => {
                outage.end();
                let filter = filter_in(response);
                let progress = progress(saved.as_ref(), filter.as_ref());
                if progress != Progress::Stalled {
                    last_active = now;
                }
                let stop_at = match progress {
                    Progress::Unread | Progress::Advancing => deadline,
                    Progress::Stalled => deadline.min(last_active + GRACE_PERIOD),
                    Progress::Ended => now,
                };
                if now >= stop_at {
                    if progress == Progress::Unread {
                        bail!("the operator has not read the latest generation of XdpFilter {name} yet");
                    }
                    return with_rollout(name, filter);
                }
            }
        }
        sleep(POLL_INTERVAL).await;
        answer = policies(connection, &mut operator, name).await;
    }
}

/// Returns the filter once the operator has read its latest generation.
pub async fn until_read(
    connection: &Connection,
    name: &str,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let mut operator = Some(connect(connection).await?);
    let saved = saved_generation(connection, name).await?;
    let deadline = Instant::now() + GRACE_PERIOD;
    loop {
        let filter = filter_in(policies(connection, &mut operator, name).await?);
        match progress(saved.as_ref(), filter.as_ref()) {
            Progress::Unread if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Progress::Unread => {
                bail!("the operator has not read the latest generation of XdpFilter {name} yet: try again")
            }
            _ => return with_rollout(name, filter),
        }
    }
}

/// The progress of the latest generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The operator has not read this generation yet.
    Unread,
    Advancing,
    /// The rollout cannot continue until a user intervenes.
    Stalled,
    /// The rollout is complete, or there is none.
    Ended,
}

fn progress(saved: Option<&SavedGeneration>, filter: Option<&PolicyStatus>) -> Progress {
    if saved.is_some_and(|saved| !saved.is_read(filter)) {
        return Progress::Unread;
    }
    let Some(filter) = filter else { return Progress::Ended };
    if is_rejected(filter) {
        return Progress::Stalled;
    }
    let Some(rollout) = &filter.rollout else { return Progress::Ended };
    match phase_of(rollout) {
        RolloutPhase::Advancing | RolloutPhase::Holding => Progress::Advancing,
        RolloutPhase::Paused | RolloutPhase::Halted | RolloutPhase::RolledBack => Progress::Stalled,
        RolloutPhase::Done if filter.rejected > 0 => Progress::Stalled,
        RolloutPhase::Done if !is_complete(filter) => Progress::Advancing,
        RolloutPhase::Done => Progress::Ended,
    }
}

/// The filter's latest generation on the API server.
struct SavedGeneration {
    uid: String,
    generation: i64,
}

impl SavedGeneration {
    /// Whether the operator's status describes this generation or a later one.
    fn is_read(&self, filter: Option<&PolicyStatus>) -> bool {
        filter.is_some_and(|filter| filter.uid == self.uid && filter.generation >= self.generation)
    }
}

/// Returns `None` in directory mode, if the user may not list filters, or if the filter does not exist.
async fn saved_generation(connection: &Connection, name: &str) -> anyhow::Result<Option<SavedGeneration>> {
    if !is_cluster(connection) {
        return Ok(None);
    }
    let filters: Api<XdpFilter> = Api::all(cluster_client(connection).await?);
    // Use `list` instead of `get`, because the operator requires that permission too.
    let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
    let response = match filters.list_metadata(&by_name).await {
        Err(kube::Error::Api(status)) if status.code == FORBIDDEN => return Ok(None),
        response => response.with_context(|| format!("reading XdpFilter {name}"))?,
    };
    Ok(response.items.into_iter().next().map(|filter| SavedGeneration {
        uid: filter.metadata.uid.unwrap_or_default(),
        generation: filter.metadata.generation.unwrap_or_default(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of a filter at generation 4 while `generation` is rolling out.
    fn filter(generation: i64, phase: &str, reason: &str) -> PolicyStatus {
        let rollout = RolloutStatus { generation, phase: phase.to_owned(), ..RolloutStatus::default() };
        PolicyStatus {
            uid: "u".to_owned(),
            generation: 4,
            reason: reason.to_owned(),
            rollout: Some(rollout),
            ..PolicyStatus::default()
        }
    }

    #[test]
    fn only_an_advancing_rollout_is_awaited() {
        let lacking = |rejected, ready: &str| PolicyStatus {
            desired: 3,
            programmed: 2,
            rejected,
            ready: ready.to_owned(),
            ..filter(4, "Done", "")
        };
        let cases = [
            // No wave is left, for example after a reverted edit or a promote command.
            (lacking(0, "False"), Progress::Advancing),
            (lacking(1, "False"), Progress::Stalled),
            // The filter can be Ready although a node is unreachable.
            (lacking(0, "True"), Progress::Ended),
            (filter(4, "Holding", "RollingOut"), Progress::Advancing),
            (filter(4, "Done", "Programmed"), Progress::Ended),
            (filter(4, "RolledBack", "RolledBack"), Progress::Stalled),
            // The rollout of a deletion has no generation.
            (filter(0, "Advancing", "RollingOut"), Progress::Advancing),
            (filter(0, "Done", "UnknownSet"), Progress::Stalled),
            // The rollout belongs to the previous generation.
            (filter(3, "Done", "UnknownSet"), Progress::Stalled),
            (filter(3, "Advancing", "Invalid"), Progress::Stalled),
            (PolicyStatus { rollout: None, ..filter(0, "", "UnknownSet") }, Progress::Stalled),
            (PolicyStatus { rollout: None, ..filter(0, "", "Programmed") }, Progress::Ended),
        ];
        for (filter, expected) in cases {
            assert_eq!(progress(None, Some(&filter)), expected, "{filter:?}");
        }
        assert_eq!(progress(None, None), Progress::Ended);
    }

    #[test]
    fn the_operator_must_read_the_latest_generation_first() {
        let done = filter(4, "Done", "Programmed");
        let saved = |uid: &str, generation| SavedGeneration { uid: uid.to_owned(), generation };
        for (saved, expected) in [
            (saved("u", 4), Progress::Ended),
            (saved("u", 3), Progress::Ended),
            (saved("u", 5), Progress::Unread),
            (saved("recreated", 1), Progress::Unread),
        ] {
            assert_eq!(progress(Some(&saved), Some(&done)), expected);
        }
        assert_eq!(progress(Some(&saved("u", 1)), None), Progress::Unread);
    }
}
