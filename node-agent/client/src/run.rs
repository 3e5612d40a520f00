//! The reconnect loop: resolves the operator, enrolls if necessary, connects, runs a session and backs off.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::seq::SliceRandom;
use sluice_proto::v1::GoAway;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::backoff::Backoff;
use crate::cert_renewal::CertManager;
use crate::session::Session;
use crate::timeout::AdaptiveTimeout;
use crate::{ClientChannels, ClientError, Config, Dialling, IdentityStore, LinkState, dial};

/// How long to wait for the failsafe to list the operator's addresses before connecting anyway.
const FAILSAFE_TIMEOUT: Duration = Duration::from_secs(2);
/// The DNS timeout when fallback addresses exist, because a filter may drop DNS replies.
const SHORT_DNS_TIMEOUT: Duration = Duration::from_millis(500);
/// The DNS timeout after the fallback addresses have failed, unless there are candidates.
const LONG_DNS_TIMEOUT: Duration = Duration::from_secs(5);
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
    let intervals = config.intervals;
    let mut backoff = Backoff::new(intervals.backoff);
    let mut timeouts = AdaptiveTimeout::default();
    let certificates = CertManager::new(identity_store, &config.node);
    let known = config.known.clone();
    let mut client = Client {
        config,
        channels,
        certificates,
        known,
        known_failed: false,
        candidates: Vec::new(),
        redirects: Vec::new(),
        last_endpoint: None,
    };

    loop {
        client.config.intervals = timeouts.of(&intervals);
        if client.awaits_confirmation() {
            client.config.intervals.connect = intervals.connect;
        }

        let mut has_heard_operator = false;
        let begun = Instant::now();
        let outcome = client.attempt(&mut has_heard_operator).await;
        timeouts.learn(outcome.as_ref().err(), has_heard_operator, begun.elapsed());
        if has_heard_operator {
            backoff.reset();
        }

        match outcome {
            Ok(go_away) => sleep(client.on_go_away(go_away)).await,
            Err(ClientError::Ended) => return Err(ClientError::Ended),
            Err(error) => {
                // Reconnect at once after losing a host. Detection already took a while, and its timing differs between agents.
                let is_lost = has_heard_operator && error.is_timeout();
                let pause = if is_lost { Duration::ZERO } else { backoff.next(&mut rand::rng()) };
                let pause = client.limit_pause(pause, &error);
                client.on_failure(&error, pause);
                let (min_delay, _) = intervals.backoff;
                let has_network_changed = wait(&client.channels.network, pause, min_delay).await;
                if has_network_changed {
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
    last_endpoint: Option<SocketAddr>,
}

impl Client {
    /// Whether the node waits for the operator to confirm its plan or to grant its turn.
    ///
    /// While this is true, delays and the connect timeout do not grow. After a rollback, the agent restores the unconfirmed plan
    /// permanently unless it reaches the operator soon without it.
    fn awaits_confirmation(&self) -> bool {
        self.channels.applied.borrow().awaits_confirmation
    }

    /// Shortens the pause after a failure while the node awaits a confirmation, or searches for an operator that has moved.
    fn limit_pause(&self, mut pause: Duration, error: &ClientError) -> Duration {
        if self.awaits_confirmation() {
            pause = pause.min(self.config.intervals.waiting);
        }
        let is_searching =
            self.known_failed && !self.candidates.is_empty() && matches!(error, ClientError::Connect { .. });
        if is_searching {
            pause = pause.min(dial::DIAL_ROUND);
        }
        pause
    }

    async fn attempt(&mut self, has_heard_operator: &mut bool) -> Result<GoAway, ClientError> {
        self.channels.link.send_replace(LinkState::Connecting);
        self.candidates = if self.known_failed {
            dial::candidates(self.config.published.as_deref()).await
        } else {
            Vec::new()
        };
        let mut endpoints = self.endpoints().await?;
        let others = self.candidates.iter().filter(|candidate| !endpoints.contains(candidate));
        let with_candidates = Vec::from_iter(endpoints.iter().chain(others).copied());

        self.allow(&with_candidates).await?;
        self.certificates.ensure_certificate(&self.config, &with_candidates).await?;
        let (endpoint, channel) =
            dial::connect_any(&with_candidates, &self.config, self.certificates.identity()).await?;
        if with_candidates != endpoints {
            // The other candidates leave the failsafe again.
            self.known = vec![endpoint];
            endpoints = vec![endpoint];
            self.allow(&endpoints).await?;
        }

        tracing::info!(operator = %endpoint, "connected");
        self.last_endpoint = Some(endpoint);
        self.known_failed = false;
        self.channels.link.send_replace(LinkState::Connected(endpoint));
        let trust = dial::trust(&self.config).await?;
        tokio::select! {
            outcome = Session::run(channel, trust, &self.config, &mut self.channels, has_heard_operator) => outcome,
            never = self.certificates.renew_in_background(&self.config, &endpoints) => match never {},
        }
    }

    /// Returns the addresses to dial: first those that a departing operator named, then the others in random order, and last the
    /// one that was just lost.
    async fn endpoints(&mut self) -> Result<Vec<SocketAddr>, ClientError> {
        let mut endpoints = self.resolve_redirects().await;
        let mut published = dial::published(self.config.published.as_deref()).await;
        let has_fallback = !self.known.is_empty() || !published.is_empty();
        let resolved = self.resolve_operator(has_fallback).await;

        // A successful connection clears this again.
        self.known_failed = true;
        match resolved {
            Ok(mut resolved) => {
                resolved.shuffle(&mut rand::rng());
                self.known = resolved;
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
        endpoints.sort_by_key(|endpoint| self.last_endpoint == Some(*endpoint));
        Ok(endpoints)
    }

    /// Uses up the addresses from the last `GoAway`. It skips those that do not resolve.
    async fn resolve_redirects(&mut self) -> Vec<SocketAddr> {
        let redirects = std::mem::take(&mut self.redirects);
        let lookups = join_all(redirects.iter().map(|redirect| dial::resolve(redirect)));
        let results = timeout(SHORT_DNS_TIMEOUT, lookups).await.unwrap_or_default();
        results.into_iter().filter_map(Result::ok).flatten().collect()
    }

    async fn resolve_operator(&self, has_fallback: bool) -> Result<Vec<SocketAddr>, ClientError> {
        let limit = if !has_fallback {
            Duration::MAX
        } else if self.known_failed && self.candidates.is_empty() {
            LONG_DNS_TIMEOUT
        } else {
            SHORT_DNS_TIMEOUT
        };
        match timeout(limit, dial::resolve(&self.config.operator)).await {
            Ok(resolved) => resolved,
            Err(elapsed) => {
                Err(ClientError::Resolve { host: self.config.operator.clone(), source: elapsed.into() })
            }
        }
    }

    /// Asks the engine to add these addresses to the failsafe, and waits briefly for that.
    async fn allow(&self, endpoints: &[SocketAddr]) -> Result<(), ClientError> {
        let (allowed, answer) = oneshot::channel();
        let dialling = Dialling { endpoints: endpoints.to_vec(), allowed };
        self.channels.dialling.send(dialling).await.map_err(|_| ClientError::Ended)?;
        if timeout(FAILSAFE_TIMEOUT, answer).await.is_err() {
            tracing::warn!("the failsafe does not list the operator's address yet; connecting anyway");
        }
        Ok(())
    }

    /// Records the addresses that the operator suggests, and returns the pause before the next attempt.
    fn on_go_away(&mut self, go_away: GoAway) -> Duration {
        tracing::info!(reason = go_away.reason, "the operator requested a reconnect");
        self.channels.link.send_replace(LinkState::Waiting(go_away.reason));
        self.redirects = go_away.others;
        let requested = Duration::from_millis(go_away.retry_after_ms.into());
        // Wait at least as long as requested, plus jitter.
        let (max_jitter, _) = self.config.intervals.backoff;
        requested + rand::rng().random_range(Duration::ZERO..=max_jitter)
    }

    fn on_failure(&mut self, error: &ClientError, pause: Duration) {
        tracing::warn!(%error, retry_ms = pause.as_millis() as u64, "no connection to the operator");
        self.channels.link.send_replace(LinkState::Waiting(error.to_string()));
        // Only stream errors count, because a rejected token does not mean that the certificate is bad.
        if matches!(error, ClientError::Stream(_)) && error.is_unauthenticated() {
            self.certificates.mark_rejected();
        }
    }
}

/// Waits for `pause` or until the network changes, but at least for `min_pause`. Returns true if the network changed.
async fn wait(network: &Notify, pause: Duration, min_pause: Duration) -> bool {
    let min_pause = pause.min(min_pause);
    // Register before the minimum wait, so that a change during it is not missed.
    let changed = network.notified();
    sleep(min_pause).await;
    tokio::select! {
        () = changed => true,
        () = sleep(pause - min_pause) => false,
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
