//! Resolves the host names of address sets and `adminNetworks` again whenever their TTL expires.

mod dns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use sluice_index::{HostAnswer, HostLookup};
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
    let mut rotation = Rotation::default();
    loop {
        let lookup = dns::look_up(&name).await;
        let ttl = lookup.iter().filter_map(HostAnswer::ttl).min();
        let error = lookup.iter().find_map(HostAnswer::error);
        if error.is_some() || ttl.is_none() {
            failures += 1;
        } else {
            failures = 0;
            rotation = rotation.after(lookup.iter().flat_map(HostAnswer::addresses).copied().collect());
        }
        // Only the first failure of a series is logged.
        if failures == 1 {
            tracing::warn!(host = name, error, "a host name does not resolve");
        }

        if sender.send((name.clone(), lookup)).await.is_err() {
            return;
        }
        tokio::time::sleep(pause(ttl, failures).min(rotation.max_pause())).await;
    }
}

/// Tracks whether a name's answers change. Such a name shows all of its addresses only if it is asked more often than its TTL.
#[derive(Default)]
enum Rotation {
    #[default]
    Unanswered,
    /// The second answer shows whether they change.
    AnsweredOnce(BTreeSet<IpAddr>),
    /// `max_pause` doubles with each answer that repeats `latest`.
    Known { latest: BTreeSet<IpAddr>, max_pause: Duration },
}

impl Rotation {
    fn after(self, addresses: BTreeSet<IpAddr>) -> Rotation {
        let max_pause = match self {
            Rotation::Unanswered => return Rotation::AnsweredOnce(addresses),
            Rotation::AnsweredOnce(first) if first == addresses => MAX_TTL,
            Rotation::Known { latest, max_pause } if latest == addresses => MAX_TTL.min(2 * max_pause),
            Rotation::AnsweredOnce(_) | Rotation::Known { .. } => MIN_TTL,
        };
        Rotation::Known { latest: addresses, max_pause }
    }

    fn max_pause(&self) -> Duration {
        match self {
            Rotation::Unanswered => MAX_TTL,
            Rotation::AnsweredOnce(_) => MIN_TTL,
            Rotation::Known { max_pause, .. } => *max_pause,
        }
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
    fn a_name_is_asked_early_while_its_answers_change() {
        for (hosts, expected_seconds) in [
            ([1, 1, 1, 1], [5, 3600, 3600, 3600]),
            ([1, 2, 3, 4], [5, 5, 5, 5]),
            ([1, 2, 2, 2], [5, 5, 10, 20]),
        ] {
            let mut rotation = Rotation::default();
            let mut seconds = Vec::new();
            for host in hosts {
                rotation = rotation.after([IpAddr::from([192, 0, 2, host])].into());
                seconds.push(rotation.max_pause().as_secs());
            }
            assert_eq!(seconds, expected_seconds, "{hosts:?}");
        }
    }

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
