//! The life cycle of one peer: connecting, retrying, reconfiguration and removal.

use std::collections::BTreeSet;
use std::time::Duration;

use sluice_plan::FlowRule;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::channels::{Assignment, Assignments, Reporter, set_if_changed};
use crate::failure::Failure;
use crate::session::Session;
use crate::wire::Cease;
use crate::{PeerConfig, SessionStatus, bfd};

const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3);
/// A session must last this long to reset the backoff.
const STABLE_SESSION: Duration = Duration::from_secs(10);
/// A new session waits this long for BFD before it announces. Until BFD is up, the router would miss a failure of the node.
const BFD_WAIT: Duration = Duration::from_millis(1_500);

/// Returns once the peer is removed and its session is closed.
pub async fn run(assignments: Assignments, reporter: Reporter, listeners: bfd::Listeners) {
    let (bfd_settings, settings) = watch::channel(None);
    let bfd_failed = Notify::new();
    let driver = Driver {
        assignments,
        reporter: &reporter,
        bfd_settings,
        bfd_failed: &bfd_failed,
        withheld_rules: BTreeSet::new(),
    };
    tokio::join!(driver.run(), bfd::run(settings, &listeners, &reporter, &bfd_failed));
}

struct Driver<'a> {
    assignments: Assignments,
    reporter: &'a Reporter,
    /// BFD stops only after the Cease. In the other order, a router could begin a graceful restart and keep the routes.
    bfd_settings: watch::Sender<Option<bfd::Settings>>,
    bfd_failed: &'a Notify,
    withheld_rules: BTreeSet<FlowRule>,
}

impl Driver<'_> {
    async fn run(mut self) {
        while let Some(Assignment { peer, .. }) = self.assignments.current() {
            self.reporter.update(|status| status.failure = None);
            self.configure_bfd(&peer.config);
            self.withheld_rules.clear();
            self.keep_connected(&peer.config).await;
        }
    }

    fn configure_bfd(&self, config: &PeerConfig) {
        set_if_changed(&self.bfd_settings, bfd::Settings::of(config));
    }

    /// Returns once the peer is removed or needs a session with another configuration.
    async fn keep_connected(&mut self, config: &PeerConfig) {
        let mut delay = Duration::ZERO;
        let mut is_restart = true;
        let mut reports_protocol_error = false;
        loop {
            let withheld = self.withheld_rules.clone();
            let attempt = async move {
                sleep(delay.mul_f64(rand::random_range(0.75..=1.0))).await;
                Session::establish(config, is_restart, withheld).await
            };
            let outcome = tokio::select! {
                outcome = attempt => outcome,
                () = self.until_session_is_obsolete(config) => return,
            };
            let failure = match outcome {
                Ok(session) => {
                    let started = Instant::now();
                    let Err(failure) = self.serve(session, config).await else { return };
                    is_restart = false;
                    reports_protocol_error = false;
                    if started.elapsed() >= STABLE_SESSION {
                        delay = Duration::ZERO;
                    }
                    failure
                }
                Err(failure) => failure,
            };

            // After a protocol error, routers turn connections away for a while. That symptom must not hide the error.
            let is_symptom = reports_protocol_error && failure.is_refusal();
            if !is_symptom {
                reports_protocol_error = failure.is_protocol_error();
                let is_new = self.reporter.update(|status| status.failure = Some(failure.to_string()));
                if is_new {
                    warn!(%failure, "cannot establish the BGP session");
                }
            }
            delay = (delay * 2).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        }
    }

    /// Returns once the peer is removed or needs a session with another configuration.
    async fn until_session_is_obsolete(&mut self, config: &PeerConfig) {
        while self.next_assignment(config).await.is_some() {}
    }

    /// Waits for a change, and returns `None` if a session with `config` cannot carry it out.
    async fn next_assignment(&mut self, config: &PeerConfig) -> Option<Assignment> {
        let next = self.assignments.next().await;
        self.accept(next, config)
    }

    /// Returns the assignment if a session with `config` can carry it out, and then also applies its BFD settings.
    fn accept(&self, next: Option<Assignment>, config: &PeerConfig) -> Option<Assignment> {
        let next = next?;
        if !is_same_session(config, &next.peer.config) {
            return None;
        }
        self.configure_bfd(&next.peer.config);
        Some(next)
    }

    /// Runs an established session to its end, which is `Ok` if the desired state caused it.
    async fn serve(&mut self, mut session: Session, config: &PeerConfig) -> Result<(), Failure> {
        info!(address = %config.address, "established the BGP session");
        let outcome = self.follow_assignments(&mut session, config).await;
        self.reporter.update(|status| {
            *status = SessionStatus {
                bfd_is_up: status.bfd_is_up,
                failure: outcome.as_ref().err().map(Failure::to_string),
                drops: status.drops + 1,
                ..SessionStatus::default()
            };
        });
        match (&outcome, self.assignments.peek_config()) {
            (Err(failure), _) => {
                warn!(%failure, "lost the BGP session");
                self.withheld_rules = session.rules_to_withhold(failure);
                session.fail(failure).await;
            }
            (Ok(()), Some(next)) if can_restart_gracefully(config, &next) => drop(session),
            (Ok(()), Some(_)) => session.cease(Cease::Reconfigured).await,
            (Ok(()), None) => session.cease(Cease::Removed).await,
        }
        outcome
    }

    async fn follow_assignments(
        &mut self,
        session: &mut Session,
        config: &PeerConfig,
    ) -> Result<(), Failure> {
        let reporter = self.reporter;
        let bfd_failures = self.bfd_failed;
        _ = timeout(BFD_WAIT, reporter.wait_for(|status| status.bfd_is_up != Some(false))).await;

        let mut bfd_failed = std::pin::pin!(bfd_failures.notified());
        let current = self.assignments.current();
        let mut next = self.accept(current, config);
        while let Some(assignment) = next {
            next = tokio::select! {
                next = self.next_assignment(config) => next,
                () = &mut bfd_failed => {
                    bfd_failed.set(bfd_failures.notified());
                    session.start_probe();
                    Some(assignment.clone())
                }
                Err(failure) = session.announce(&assignment, reporter) => return Err(failure),
            };
        }
        Ok(())
    }
}

/// Whether a running session can continue with `new`. BFD runs separately, and a session over IPv4 does not use `router_id`.
fn is_same_session(old: &PeerConfig, new: &PeerConfig) -> bool {
    let router_id = if new.address.is_ipv4() { old.router_id } else { new.router_id };
    *old == PeerConfig { router_id, bfd: old.bfd, ..new.clone() }
}

/// Returns true if the router sees the new session as a restart of the old one, as with a new password or hold time.
fn can_restart_gracefully(old: &PeerConfig, new: &PeerConfig) -> bool {
    let has_same_addresses = old.address == new.address && old.source == new.source;
    let has_same_asns = old.asn == new.asn && old.local_asn == new.local_asn;
    has_same_addresses && has_same_asns && old.graceful_restart.is_some() && new.graceful_restart.is_some()
}
