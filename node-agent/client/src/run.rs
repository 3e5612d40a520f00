//! The reconnect loop: resolves the operator, enrolls if necessary, connects, runs a session and backs off.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::Rng;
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

/// How long a data plane may take to let the operator's answers in before the connection is tried anyway.
const ALLOW: Duration = Duration::from_secs(2);
/// A name server has so long where addresses are known from before: a filter may drop its answers. The second is for when nobody
/// was there.
const RESOLVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// Number of previously known addresses that are dialled beside the published ones: one for each replica.
const MAX_UNPUBLISHED: usize = 3;

/// Keeps the agent connected for as long as the rest of it lives.
///
/// # Errors
/// Only [`ClientError::Ended`]; everything else is waited out.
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
                // Agents notice a lost host each at a moment of its own, and have waited long enough by then.
                let is_lost = heard && error.is_timeout();
                let pause = if is_lost { Duration::ZERO } else { backoff.next(&mut rand::rng()) };
                let pause = if client.awaits_confirmation() { pause.min(intervals.waiting) } else { pause };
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
    /// Resolved last: an operator must be reachable while the name server is not.
    known: Vec<SocketAddr>,
    /// They were dialled since, and nobody was there.
    known_failed: bool,
    /// Named by the operator that said goodbye; tried first, once.
    redirects: Vec<String>,
    /// Where it was connected last; after a failure tried after all others.
    last: Option<SocketAddr>,
    /// The next stream says what the node has without being asked.
    sends_versions: bool,
}

impl Client {
    /// Then no wait grows: a plan that was taken back comes again, for good, unless the operator is reached soon without it.
    fn awaits_confirmation(&self) -> bool {
        self.channels.applied.borrow().awaits_confirmation
    }

    async fn attempt(&mut self, heard: &mut bool) -> Result<CloseReason, ClientError> {
        self.channels.link.send_replace(LinkState::Connecting);
        let endpoints = self.endpoints().await?;
        self.allow(&endpoints).await?;
        self.certificates.ensure_certificate(&self.config, &endpoints).await?;
        let (endpoint, channel) =
            dial::connect_any(&endpoints, &self.config, self.certificates.identity()).await?;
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
        let limit = match (self.known.is_empty() && published.is_empty(), self.known_failed) {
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
        // Not earlier than asked, and not all at the same moment.
        least + rand::rng().random_range(Duration::ZERO..=self.config.intervals.backoff.0)
    }

    fn failed(&mut self, error: &ClientError, pause: Duration) {
        tracing::warn!(%error, retry_ms = pause.as_millis() as u64, "no connection to the operator");
        self.channels.link.send_replace(LinkState::Waiting(error.to_string()));
        // A token that is refused says nothing of the certificate.
        if matches!(error, ClientError::Stream(_)) && error.is_unauthenticated() {
            self.certificates.mark_rejected();
        }
    }
}

/// Whether the network changed meanwhile; at least the shortest wait passes, whatever changes.
async fn wait(network: &Notify, pause: Duration, least: Duration) -> bool {
    let least = pause.min(least);
    // Made before the shortest wait, so that it learns of what changes during that.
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

    /// How long the wait was and what ended it, where the network changes after `at`.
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
    async fn a_change_of_the_network_ends_a_wait_whenever_it_comes() {
        assert_eq!(waited(LEAST / 2).await, (LEAST, true));
        assert_eq!(waited(2 * LEAST).await, (2 * LEAST, true));
        assert_eq!(waited(2 * PAUSE).await, (PAUSE, false));
    }
}
