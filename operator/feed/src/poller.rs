//! Polls each feed at its interval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_policy::{Feed, redact_url};
use sluice_sets::{AddressList, ListState, Selection, check_download, read_download};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

use crate::cache::FeedCache;
use crate::credentials::{Credential, scrub};
use crate::error::FetchError;
use crate::fetch::{Fetched, Fetcher, Validators};
use crate::retry::pause;
use crate::ssrf::Targets;
use crate::state::{FeedState, FeedStates};

/// An entry keeps its expiry time while later downloads move it by at most this many milliseconds. A server counts its durations
/// down, and the time of each request varies, so exact times would change the nodes' timetables with every download.
const EXPIRY_TOLERANCE_MS: i64 = 30_000;

/// Polls the `wanted` feeds until the returned receiver is dropped. `kept` holds the downloads from before a restart.
pub fn follow(
    fetcher: Fetcher,
    wanted: watch::Receiver<BTreeSet<Feed>>,
    targets: watch::Receiver<Targets>,
    kept: FeedCache,
) -> watch::Receiver<Arc<FeedStates>> {
    let (sender, receiver) = watch::channel(Arc::default());
    let (results, finished) = mpsc::channel(16);
    let poller = Poller { fetcher, targets, kept, results, tasks: BTreeMap::new() };
    tokio::spawn(poller.run(wanted, finished, sender));
    receiver
}

/// Fetches a feed once, checks it against its guards and returns its new state. `now` is in Unix milliseconds.
pub async fn fetch_once(
    fetcher: &Fetcher,
    feed: &Feed,
    known: &FeedState,
    targets: &Targets,
    now: i64,
) -> FeedState {
    let last = known.state.good.as_ref();
    // A restart keeps only the selected addresses of a database, but lookups need all of it.
    let lacks_database =
        !Selection::from(feed).is_empty() && last.is_some_and(|list| list.databases.is_empty());
    let validators = if lacks_database { Validators::default() } else { known.validators.clone() };
    let (fetched, credential) = match Credential::load(&targets.credentials, &feed.url).await {
        Ok(credential) => (fetcher.fetch(feed, &validators, targets, credential.as_ref()).await, credential),
        Err(error) => (Err(error), None),
    };

    let scrub = |message: &String| scrub(message, &feed.url, credential.as_ref());
    let retry_after = match fetched {
        Err(FetchError::RetryAfter { delay, .. }) => Some(delay),
        _ => None,
    };
    let server_sent_list = matches!(fetched, Ok(_) | Err(FetchError::TooLarge { .. }));
    let download = match fetched {
        Err(error) => Err(error.to_string()),
        Ok(Fetched::Unchanged) => Ok(None),
        Ok(Fetched::New { bytes, validators }) => read(fetcher, feed, bytes, now).await.and_then(|list| {
            check_download(&list, last.map(AsRef::as_ref), feed)?;
            Ok(Some((list, validators)))
        }),
    };

    let mut after =
        FeedState { retry_after, is_rejected: server_sent_list && download.is_err(), ..known.clone() };
    match download {
        Ok(new) => {
            after.state.fault = None;
            after.state.fetched = Some(now);
            if let Some((list, validators)) = new {
                after.validators = validators;
                let warnings = list.warnings.iter().map(scrub).collect();
                store_list(&mut after.state, AddressList { warnings, ..list }, now);
            }
        }
        Err(fault) => after.state.fault = Some(scrub(&fault)),
    }
    after
}

/// Parses a download on another thread, because a database takes long enough to delay raft's heartbeats.
async fn read(fetcher: &Fetcher, feed: &Feed, bytes: Vec<u8>, now: i64) -> Result<AddressList, String> {
    let feed = feed.clone();
    let shared = fetcher.databases.clone();
    let read = spawn_blocking(move || {
        let mut list = read_download(&bytes, &feed, now)?;
        for database in &mut list.databases {
            shared.share(database);
        }
        Ok(list)
    });
    read.await.map_err(|error| format!("cannot be read: {error}"))?
}

/// An unchanged list keeps its `Arc`, so that the sets that use it are not rebuilt.
fn store_list(state: &mut ListState, mut list: AddressList, now: i64) {
    if let Some(good) = &state.good {
        list.timetable = list.timetable.aligned_with(&good.timetable, now, EXPIRY_TOLERANCE_MS);
    }
    if state.good.as_ref().is_none_or(|good| **good != list) {
        state.good = Some(Arc::new(list));
    }
}

struct Poller {
    fetcher: Fetcher,
    targets: watch::Receiver<Targets>,
    kept: FeedCache,
    results: mpsc::Sender<(Feed, FeedState)>,
    tasks: BTreeMap<Feed, JoinHandle<()>>,
}

impl Poller {
    async fn run(
        mut self,
        mut wanted: watch::Receiver<BTreeSet<Feed>>,
        mut finished: mpsc::Receiver<(Feed, FeedState)>,
        sender: watch::Sender<Arc<FeedStates>>,
    ) {
        wanted.mark_changed();
        loop {
            tokio::select! {
                () = sender.closed() => break,
                changed = wanted.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let feeds = wanted.borrow_and_update().clone();
                    self.set_wanted(feeds, &sender);
                }
                Some((feed, known)) = finished.recv() => self.on_result(feed, known, &sender),
            }
        }
        self.tasks.values().for_each(JoinHandle::abort);
    }

    fn on_result(&mut self, feed: Feed, known: FeedState, sender: &watch::Sender<Arc<FeedStates>>) {
        // Ignore a late result from an aborted task.
        if !self.tasks.contains_key(&feed) {
            return;
        }
        if let Some(fault) = &known.state.fault {
            tracing::warn!(
                url = redact_url(&feed.url),
                fault,
                "feed update failed; keeping its last valid version"
            );
        }
        sender.send_modify(|states| {
            Arc::make_mut(states).insert(feed, known);
        });
    }

    fn set_wanted(&mut self, wanted: BTreeSet<Feed>, sender: &watch::Sender<Arc<FeedStates>>) {
        let before = sender.borrow().clone();
        self.tasks.retain(|feed, task| {
            let stays = wanted.contains(feed);
            if !stays {
                task.abort();
            }
            stays
        });
        let mut states = FeedStates::new();
        for feed in wanted {
            // A feed whose guards or interval changed continues from the last download of the same list.
            let same_lists = before.iter().filter(|(old, _)| same_list(old, &feed));
            let inherited = same_lists.map(|(_, known)| known).reduce(FeedState::more_cautious);
            let known = match before.get(&feed).or(inherited) {
                Some(known) => known.clone(),
                None => self.kept.get(&feed).cloned().unwrap_or_default(),
            };
            states.insert(feed.clone(), known.clone());
            if !self.tasks.contains_key(&feed) {
                let task = FeedTask {
                    fetcher: self.fetcher.clone(),
                    targets: self.targets.clone(),
                    results: self.results.clone(),
                };
                self.tasks.insert(feed.clone(), tokio::spawn(task.run(feed, known)));
            }
        }
        if !self.tasks.is_empty() {
            // The cache would be stale for a feed that is added again later.
            self.kept = FeedCache::default();
        }
        sender.send_replace(Arc::new(states));
    }
}

fn same_list(left: &Feed, right: &Feed) -> bool {
    left.url == right.url
        && left.format == right.format
        && Selection::from(left) == Selection::from(right)
        && left.columns == right.columns
}

/// The task of one feed.
struct FeedTask {
    fetcher: Fetcher,
    targets: watch::Receiver<Targets>,
    results: mpsc::Sender<(Feed, FeedState)>,
}

impl FeedTask {
    async fn run(mut self, feed: Feed, mut known: FeedState) {
        let mut failures = 0;
        loop {
            let targets = self.targets.borrow_and_update().clone();
            let now = jiff::Timestamp::now().as_millisecond();
            known = fetch_once(&self.fetcher, &feed, &known, &targets, now).await;
            // A rejected list waits for the whole interval, because an early retry would get the same list.
            let needs_early_retry = known.state.fault.is_some() && !known.is_rejected;
            failures = if needs_early_retry { failures + 1 } else { 0 };
            if self.results.send((feed.clone(), known.clone())).await.is_err() {
                return;
            }
            let requested = known.retry_after.unwrap_or_default();
            sleep(requested).await;
            tokio::select! {
                () = sleep(pause(feed.interval, failures).saturating_sub(requested)) => {}
                // A target that was forbidden may be allowed now.
                true = targets_changed(&mut self.targets, &targets), if known.state.fault.is_some() => {}
            }
        }
    }
}

/// Waits until the allowed targets or the credentials change. Returns false if the sender was dropped. The fleet's own
/// addresses are ignored, because they change often and rarely cause a download to fail.
async fn targets_changed(targets: &mut watch::Receiver<Targets>, before: &Targets) -> bool {
    targets
        .wait_for(|current| current.allowed != before.allowed || current.credentials != before.credentials)
        .await
        .is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::time::Duration;

    use sluice_plan::FeedTarget;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_new_fleet_address_triggers_no_retry() {
        let (sender, before) = (watch::Sender::new(Targets::default()), Targets::default());
        let mut targets = sender.subscribe();
        sender.send_modify(|now| now.own.extend([IpAddr::from([1, 1, 1, 1])]));
        let tries = timeout(Duration::ZERO, targets_changed(&mut targets, &before)).await;
        assert!(tries.is_err(), "the poller keeps waiting");
        let target = FeedTarget { prefix: "127.0.0.1/32".to_owned(), ..FeedTarget::default() };
        sender.send_modify(|now| now.allowed.push(target));
        assert!(targets_changed(&mut targets, &before).await);
    }
}
