//! Resolves the host names of address sets and `adminNetworks` again whenever their TTL expires.

mod dns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use sluice_index::HostLookup;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

const MIN_TTL: Duration = Duration::from_secs(5);
const MAX_TTL: Duration = Duration::from_secs(3600);
/// The pause after a failure doubles from [`MIN_TTL`] up to this.
const MAX_RETRY: Duration = Duration::from_secs(60);

pub struct HostResolver {
    tasks: BTreeMap<String, AbortOnDropHandle<()>>,
    sender: mpsc::Sender<(String, HostLookup)>,
    pub lookups: mpsc::Receiver<(String, HostLookup)>,
}

impl Default for HostResolver {
    fn default() -> HostResolver {
        let (sender, lookups) = mpsc::channel(64);
        HostResolver { tasks: BTreeMap::new(), sender, lookups }
    }
}

impl HostResolver {
    /// Resolves exactly these names from now on.
    pub fn follow(&mut self, names: BTreeSet<String>) {
        self.tasks.retain(|name, _| names.contains(name));
        for name in names {
            let start = |name: &String| {
                AbortOnDropHandle::new(tokio::spawn(follow(name.clone(), self.sender.clone())))
            };
            self.tasks.entry(name).or_insert_with_key(start);
        }
    }
}

async fn follow(name: String, sender: mpsc::Sender<(String, HostLookup)>) {
    let mut failures = 0;
    loop {
        let answers = dns::look_up(&name).await;
        let ttl = answers.iter().flatten().filter_map(|answer| answer.ttl).min();
        let error = answers.iter().find_map(|answer| answer.as_ref().err());
        if error.is_some() || ttl.is_none() {
            failures += 1;
        } else {
            failures = 0;
        }
        // Only the first failure of a series is logged.
        if failures == 1 {
            tracing::warn!(host = name, error, "a host name does not resolve; keeping its last addresses");
        }

        let lookup = answers.map(|answer| answer.map(|answer| answer.addresses));
        if sender.send((name.clone(), lookup)).await.is_err() {
            return;
        }
        tokio::time::sleep(pause(ttl, failures)).await;
    }
}

/// Returns the time until the next lookup.
///
/// If only one family fails, the TTL of the other still applies.
fn pause(ttl: Option<Duration>, failures: u32) -> Duration {
    let retries = ExponentialBuilder::new().with_min_delay(MIN_TTL).with_max_delay(MAX_RETRY);
    let retry = retries.with_max_times(failures as usize).build().last().unwrap_or(MAX_TTL);
    ttl.unwrap_or(MAX_TTL).min(retry).clamp(MIN_TTL, MAX_TTL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_ttl_within_bounds() {
        for (ttl, failures, seconds) in [
            (Some(0), 0, 5),
            (Some(300), 0, 300),
            (Some(86_400), 0, 3600),
            (None, 2, 10),
            (None, 99, 60),
            (Some(20), 99, 20),
        ] {
            assert_eq!(pause(ttl.map(Duration::from_secs), failures).as_secs(), seconds);
        }
    }
}
