//! `kubectl sluice rollout status NAME --wait`.

use std::time::Duration;

use anyhow::{Context, bail};
use kube::api::{Api, ListParams};
use sluice_crds::XdpFilter;
use sluice_proto::v1::{PolicyStatus, RolloutStatus};
use tokio::time::{Instant, sleep};

use super::{filter_in, is_refused, is_through, with_rollout};
use crate::args::Connection;
use crate::connect::{Outage, cluster_client, connect, is_cluster, policies};

const POLL: Duration = Duration::from_secs(1);
/// What a refused version lacks may have been saved right behind it, and an order given right before.
const MENDING: Duration = Duration::from_secs(10);

/// Until the newest version is on all nodes, or comes no further by itself. An operator that cannot be reached meanwhile is
/// waited for.
pub async fn until_through(
    connection: &Connection,
    name: &str,
    time: Duration,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let until = Instant::now() + time;
    let mut operator = Some(connect(connection).await?);
    let mut answer = Ok(policies(connection, &mut operator, name).await?);
    let saved = saved(connection, name).await?;
    let (mut outage, mut sound) = (Outage::default(), Instant::now());
    loop {
        let now = Instant::now();
        match answer {
            Err(error) if now >= until => return Err(error),
            Err(error) => outage.say(&error),
            Ok(found) => {
                outage.end();
                let filter = filter_in(found);
                let course = course(saved.as_ref(), filter.as_ref());
                // Since then it stands.
                if course != Course::Stands {
                    sound = now;
                }
                let end = match course {
                    Course::Unread | Course::Goes => until,
                    Course::Stands => until.min(sound + MENDING),
                    Course::Ended => now,
                };
                if now >= end {
                    if course == Course::Unread {
                        bail!("the operator has not read the latest generation of XdpFilter {name} yet");
                    }
                    return with_rollout(name, filter);
                }
            }
        }
        sleep(POLL).await;
        answer = policies(connection, &mut operator, name).await;
    }
}

/// The filter, once the operator has read its newest version.
pub async fn until_read(
    connection: &Connection,
    name: &str,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let mut operator = Some(connect(connection).await?);
    let (saved, until) = (saved(connection, name).await?, Instant::now() + MENDING);
    loop {
        let filter = filter_in(policies(connection, &mut operator, name).await?);
        match course(saved.as_ref(), filter.as_ref()) {
            Course::Unread if Instant::now() < until => sleep(POLL).await,
            Course::Unread => {
                bail!("the operator has not read the latest generation of XdpFilter {name} yet: try again")
            }
            _ => return with_rollout(name, filter),
        }
    }
}

/// Where the newest version is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Course {
    /// The operator speaks of an older one.
    Unread,
    /// Waves bring it to nodes.
    Goes,
    /// Nothing moves before somebody does something.
    Stands,
    /// On all nodes.
    Ended,
}

fn course(saved: Option<&Saved>, filter: Option<&PolicyStatus>) -> Course {
    if saved.is_some_and(|saved| !saved.is_read(filter)) {
        return Course::Unread;
    }
    let phase = filter.and_then(|filter| filter.rollout.as_ref()).map(|rollout| rollout.phase.as_str());
    match phase {
        _ if filter.is_some_and(is_refused) => Course::Stands,
        Some("Advancing" | "Holding") => Course::Goes,
        Some("Paused" | "Halted" | "RolledBack") => Course::Stands,
        Some("Done") if filter.is_some_and(|filter| filter.rejected > 0) => Course::Stands,
        Some("Done") if !filter.is_some_and(is_through) => Course::Goes,
        _ => Course::Ended,
    }
}

/// The newest version, as the API server has it.
struct Saved {
    uid: String,
    generation: i64,
}

impl Saved {
    fn is_read(&self, filter: Option<&PolicyStatus>) -> bool {
        filter.is_some_and(|filter| filter.uid == self.uid && filter.generation >= self.generation)
    }
}

/// None where nobody can say: files have no generations, and not everybody may look.
async fn saved(connection: &Connection, name: &str) -> anyhow::Result<Option<Saved>> {
    if !is_cluster(connection) {
        return Ok(None);
    }
    let filters: Api<XdpFilter> = Api::all(cluster_client(connection).await?);
    // To list is what the operator asks for, too.
    let chosen = ListParams::default().fields(&format!("metadata.name={name}"));
    let found = match filters.list_metadata(&chosen).await {
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
        found => found.with_context(|| format!("reading XdpFilter {name}"))?,
    };
    Ok(found.items.into_iter().next().map(|filter| Saved {
        uid: filter.metadata.uid.unwrap_or_default(),
        generation: filter.metadata.generation.unwrap_or_default(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generation 4 of a filter, as it stands while `generation` goes out.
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
    fn only_what_is_on_its_way_is_waited_for() {
        let lacking = |rejected, ready: &str| PolicyStatus {
            desired: 3,
            programmed: 2,
            rejected,
            ready: ready.to_owned(),
            ..filter(4, "Done", "")
        };
        let cases = [
            // No wave is left, as after an edit that was reverted or an order to promote.
            (lacking(0, "False"), Course::Goes),
            (lacking(1, "False"), Course::Stands),
            // One may be unreachable.
            (lacking(0, "True"), Course::Ended),
            (filter(4, "Holding", "RollingOut"), Course::Goes),
            (filter(4, "Done", "Programmed"), Course::Ended),
            (filter(4, "RolledBack", "RolledBack"), Course::Stands),
            // By an operator that does not say which version it is.
            (filter(0, "Advancing", "RollingOut"), Course::Goes),
            (filter(0, "Done", "UnknownSet"), Course::Stands),
            // Of the version before.
            (filter(3, "Done", "UnknownSet"), Course::Stands),
            (filter(3, "Advancing", "Invalid"), Course::Stands),
            (PolicyStatus { rollout: None, ..filter(0, "", "UnknownSet") }, Course::Stands),
            (PolicyStatus { rollout: None, ..filter(0, "", "Programmed") }, Course::Ended),
        ];
        for (filter, expected) in cases {
            assert_eq!(course(None, Some(&filter)), expected, "{filter:?}");
        }
        assert_eq!(course(None, None), Course::Ended);
    }

    #[test]
    fn what_was_saved_last_has_to_be_read_first() {
        let (done, saved) = (filter(4, "Done", "Programmed"), |uid: &str, generation| Saved {
            uid: uid.to_owned(),
            generation,
        });
        for (saved, expected) in [
            (saved("u", 4), Course::Ended),
            (saved("u", 3), Course::Ended),
            (saved("u", 5), Course::Unread),
            (saved("made anew", 1), Course::Unread),
        ] {
            assert_eq!(course(Some(&saved), Some(&done)), expected);
        }
        assert_eq!(course(Some(&saved("u", 1)), None), Course::Unread);
    }
}
