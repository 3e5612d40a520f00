//! The reconnect loop: resolves the operator, enrolls if necessary, connects, runs a session and backs off.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use sluice_proto::v1::GoAway;
use tokio::sync::{Notify, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};

use crate::backoff::Backoff;
use crate::cert_renewal::CertManager;
use crate::session::{CloseReason, Session};
use crate::timeout::AdaptiveTimeout;
use crate::{ClientChannels, ClientError, Config, Dialling, IdentityStore, LinkState, dial};

/// How long to wait for the failsafe to list the operator's addresses before connecting anyway.
const ALLOW: Duration = Duration::from_secs(2);
/// The DNS timeouts when fallback addresses exist, because a filter may drop DNS replies. The second applies after those
/// addresses have failed, unless there are candidates.
const RESOLVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// Number of previously known addresses that are dialled beside the published ones: one for each replica.
const MAX_UNPUBLISHED: usize = 3;

/// Keeps the agent connected until its engine stops.
///
/// # Errors
///
/// Only [`ClientError::Ended`]. All other errors are retried.
pub async fn run(
    config: Config,
    identity_store: Arc<dyn IdentityStore>,
    channels: ClientChannels,
) -> Result<(), ClientError> {
    let (mut backoff, mut timeouts) = (Backoff::new(config.intervals.backoff), AdaptiveTimeout::default());
    let intervals = config.intervals;
    let (certificates, known) = (CertManager::new(identity_store, &config.node), config.known.clone());
    let (redirects, last) = (Vec::new(), None);
    let mut client = Client {
        config,
        channels,
        certificates,
        known,
        known_failed: false,
        candidates: Vec::new(),
        redirects,
        last,
        sends_versions: false,
    };
    loop {
        client.config.intervals = timeouts.of(&intervals);
        if client.awaits_confirmation() {
            client.config.intervals.connect = intervals.connect;
        }
        let (mut heard, begun) = (false, Instant::now());
        let ended = client.attempt(&mut heard).await;
        timeouts.learn(ended.as_ref().err(), heard, begun.elapsed());
        if heard {
            backoff.reset();
        }
        match ended {
            Ok(CloseReason::DiskSpaceFreed) => {}
            Ok(CloseReason::VersionsUnknown) => client.sends_versions = true,
            Ok(CloseReason::GoAway(go_away)) => sleep(client.on_go_away(go_away)).await,
            Err(ClientError::Ended) => return Err(ClientError::Ended),
            Err(error) => {
                // Reconnect at once after losing a host. Detection already took a while, and its timing differs between agents.
                let is_lost = heard && error.is_timeout();
                let pause = if is_lost { Duration::ZERO } else { backoff.next(&mut rand::rng()) };
                let pause = if client.awaits_confirmation() { pause.min(intervals.waiting) } else { pause };
                let is_searching = client.known_failed
                    && !client.candidates.is_empty()
                    && matches!(error, ClientError::Connect { .. });
                let pause = if is_searching { pause.min(dial::ROUND) } else { pause };
                client.failed(&error, pause);
                if wait(&client.channels.network, pause, intervals.backoff.0).await {
                    backoff.reset();
                }
            }
        }
    }
}

struct Client {
    config: Config,
    channels: ClientChannels,
    certificates: CertManager,
    /// The last resolved addresses, which keep the operator reachable while DNS is down.
    known: Vec<SocketAddr>,
    /// The last attempt to connect to `known` failed.
    known_failed: bool,
    /// The further addresses that are dialled after `known` has failed.
    candidates: Vec<SocketAddr>,
    /// The addresses from the last `GoAway`. They are tried first, once.
    redirects: Vec<String>,
    /// The address of the last connection. It is tried after all others.
    last: Option<SocketAddr>,
    /// The next `Hello` lists the node's resource versions.
    sends_versions: bool,
}

impl Client {
    /// While this is true, delays and the connect timeout do not grow. After a rollback, the agent restores the unconfirmed plan
    /// permanently unless it reaches the operator soon without it.
    fn awaits_confirmation(&self) -> bool {
        self.channels.applied.borrow().awaits_confirmation
    }

    async fn attempt(&mut self, heard: &mut bool) -> Result<CloseReason, ClientError> {
        self.channels.link.send_replace(LinkState::Connecting);
        self.candidates =
            dial::candidates(self.config.published.as_deref().filter(|_| self.known_failed)).await;
        let mut endpoints = self.endpoints().await?;
        let others = self.candidates.iter().filter(|candidate| !endpoints.contains(candidate));
        let all = Vec::from_iter(endpoints.iter().chain(others).copied());
        self.allow(&all).await?;
        self.certificates.ensure_certificate(&self.config, &all).await?;
        let (endpoint, channel) = dial::connect_any(&all, &self.config, self.certificates.identity()).await?;
        if all != endpoints {
            // The other candidates leave the failsafe again.
            (self.known, endpoints) = (vec![endpoint], vec![endpoint]);
            self.allow(&endpoints).await?;
        }
        tracing::info!(operator = %endpoint, "connected");
        (self.last, self.known_failed) = (Some(endpoint), false);
        self.channels.link.send_replace(LinkState::Connected(endpoint));
        let trust = dial::trust(&self.config).await?;
        let names = std::mem::take(&mut self.sends_versions);
        tokio::select! {
            ended = Session::run(channel, trust, &self.config, &mut self.channels, heard, names) => ended,
            never = self.certificates.renew_in_background(&self.config, &endpoints) => match never {},
        }
    }

    /// Returns the addresses to dial: first those that a departing operator named, then the others in random order, and last the
    /// one that was just lost.
    async fn endpoints(&mut self) -> Result<Vec<SocketAddr>, ClientError> {
        let others = std::mem::take(&mut self.redirects);
        let others = timeout(RESOLVE.0, join_all(others.iter().map(|other| dial::resolve(other)))).await;
        let mut endpoints: Vec<SocketAddr> = others.into_iter().flatten().flatten().flatten().collect();
        let mut published = dial::published(self.config.published.as_deref()).await;
        let limit = match (
            self.known.is_empty() && published.is_empty(),
            self.known_failed && self.candidates.is_empty(),
        ) {
            (true, _) => Duration::MAX,
            (false, false) => RESOLVE.0,
            (false, true) => RESOLVE.1,
        };
        let found = timeout(limit, dial::resolve(&self.config.operator)).await;
        let late =
            |late: Elapsed| ClientError::Resolve { host: self.config.operator.clone(), source: late.into() };
        self.known_failed = true;
        match found.unwrap_or_else(|elapsed| Err(late(elapsed))) {
            Ok(mut found) => {
                found.shuffle(&mut rand::rng());
                self.known.clone_from(&found);
            }
            Err(error) if !published.is_empty() => {
                tracing::warn!(%error, "using the addresses that the operator published");
                published.shuffle(&mut rand::rng());
                // The published addresses may lag behind, so the newest of those that were known stay candidates.
                let previous = self.known.iter().filter(|known| !published.contains(known));
                let previous: Vec<SocketAddr> = previous.take(MAX_UNPUBLISHED).copied().collect();
                self.known = [published, previous].concat();
            }
            Err(error) if self.known.is_empty() && endpoints.is_empty() => return Err(error),
            Err(error) => tracing::warn!(%error, "using the last known operator addresses"),
        }
        let more: Vec<_> = self.known.iter().filter(|known| !endpoints.contains(known)).copied().collect();
        endpoints.extend(more);
        endpoints.sort_by_key(|endpoint| self.last == Some(*endpoint));
        Ok(endpoints)
    }

    async fn allow(&self, endpoints: &[SocketAddr]) -> Result<(), ClientError> {
        let (allowed, answer) = oneshot::channel();
        let dialling = Dialling { endpoints: endpoints.to_vec(), allowed };
        self.channels.dialling.send(dialling).await.map_err(|_| ClientError::Ended)?;
        if timeout(ALLOW, answer).await.is_err() {
            tracing::warn!("the failsafe does not list the operator's address yet; connecting anyway");
        }
        Ok(())
    }

    fn on_go_away(&mut self, go_away: GoAway) -> Duration {
        tracing::info!(reason = go_away.reason, "the operator requested a reconnect");
        self.channels.link.send_replace(LinkState::Waiting(go_away.reason));
        self.redirects = go_away.others;
        let least = Duration::from_millis(go_away.retry_after_ms.into());
        // Wait at least as long as requested, plus jitter.
        least + rand::rng().random_range(Duration::ZERO..=self.config.intervals.backoff.0)
    }

    fn failed(&mut self, error: &ClientError, pause: Duration) {
        tracing::warn!(%error, retry_ms = pause.as_millis() as u64, "no connection to the operator");
        self.channels.link.send_replace(LinkState::Waiting(error.to_string()));
        // Only stream errors count, because a rejected token does not mean that the certificate is bad.
        if matches!(error, ClientError::Stream(_)) && error.is_unauthenticated() {
            self.certificates.mark_rejected();
        }
    }
}

/// Waits for `pause` or until the network changes, but at least for `least`. Returns true if the network changed.
async fn wait(network: &Notify, pause: Duration, least: Duration) -> bool {
    let least = pause.min(least);
    // Register before the minimum wait, so that a change during it is not missed.
    let changed = network.notified();
    sleep(least).await;
    tokio::select! {
        () = changed => true,
        () = sleep(pause - least) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(6);
    const LEAST: Duration = Duration::from_millis(200);

    /// Returns how long `wait` took and its result, if the network changes after `at`.
    async fn waited(at: Duration) -> (Duration, bool) {
        let (network, begun) = (Notify::new(), Instant::now());
        let changes = async {
            sleep(at).await;
            network.notify_waiters();
        };
        let (changed, ()) =
            tokio::join!(async { (wait(&network, PAUSE, LEAST).await, begun.elapsed()) }, changes);
        (changed.1, changed.0)
    }

    #[tokio::test(start_paused = true)]
    async fn network_change_ends_the_backoff() {
        assert_eq!(waited(LEAST / 2).await, (LEAST, true));
        assert_eq!(waited(2 * LEAST).await, (2 * LEAST, true));
        assert_eq!(waited(2 * PAUSE).await, (PAUSE, false));
    }
}
