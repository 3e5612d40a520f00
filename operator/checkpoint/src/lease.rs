//! The Lease that lets one operator at a time write to the API server.
//!
//! Each update is a compare-and-swap, and only local monotonic clocks are used. The lease crates for kube compare wall clocks, and
//! do not tell a holder that cannot reach the API server when to stop writing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use k8s_openapi::api::coordination::v1 as api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use kube::client::Body;
use kube::{Client, ResourceExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::BoxError;

use crate::request::bounded;

const NAME: &str = "sluice-operator";
/// A successor takes a Lease that it has seen unchanged for this many seconds.
const DURATION_SECONDS: i32 = 15;
/// The duration of a Lease that its holder has released.
const RELEASED_SECONDS: i32 = 1;
/// The holder stops writing this long after it began its last renewal. The rest of the duration is for requests in flight.
const VALIDITY: Duration = Duration::from_secs(12);
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
#[error("another operator pod has taken over")]
pub struct Superseded;

/// What the Lease shows about the API server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    Continuous,
    /// The Lease is older than this holder's last renewal, so etcd was restored from a snapshot.
    Restored,
}

#[derive(Clone)]
pub struct Lease {
    leases: Api<api::Lease>,
    pub holder: String,
    valid_until: watch::Sender<Instant>,
    uid: watch::Sender<Option<String>>,
    has_waited: Arc<AtomicBool>,
    /// The `renewTime` that this holder wrote last.
    renewed_at: watch::Sender<Option<Timestamp>>,
    history: watch::Sender<History>,
    /// Why the last renewal has failed.
    renewal_error: watch::Sender<Option<String>>,
}

impl Lease {
    pub fn new(client: Client, namespace: &str, holder: String) -> Lease {
        Lease {
            leases: Api::namespaced(client, namespace),
            holder,
            valid_until: watch::Sender::new(Instant::now()),
            uid: watch::Sender::default(),
            has_waited: Arc::default(),
            renewed_at: watch::Sender::default(),
            history: watch::Sender::new(History::Continuous),
            renewal_error: watch::Sender::default(),
        }
    }

    /// Whether no other pod can have taken the Lease.
    pub fn is_valid(&self) -> bool {
        *self.valid_until.borrow() > Instant::now()
    }

    /// Whether this pod has had to wait for another holder.
    pub fn has_waited(&self) -> bool {
        self.has_waited.load(Ordering::Relaxed)
    }

    /// Returns the uid of the Lease, once this pod has written it. A Lease that was restored from a backup has a new one.
    pub fn uid(&self) -> watch::Receiver<Option<String>> {
        self.uid.subscribe()
    }

    /// Follows the time of this holder's last renewal.
    pub fn renewed_at(&self) -> watch::Receiver<Option<Timestamp>> {
        self.renewed_at.subscribe()
    }

    /// Continues from the last renewal of an earlier process.
    pub fn resume_from(&self, renewed_at: Timestamp) {
        self.renewed_at.send_replace(Some(renewed_at));
    }

    /// Follows the history. It stays [`History::Restored`] until [`Lease::accept_restore`].
    pub fn history(&self) -> watch::Receiver<History> {
        self.history.subscribe()
    }

    /// Reads the Lease, so that [`Lease::history`] covers every restore before this call.
    pub async fn check_history(&self) -> anyhow::Result<()> {
        let has_renewed = self.renewed_at.borrow().is_some();
        if has_renewed {
            self.read().await?;
        }
        Ok(())
    }

    /// Records that the store no longer trusts the API server to have all policies.
    pub fn accept_restore(&self) {
        if self.history.send_replace(History::Continuous) == History::Restored {
            // While renewals fail, each read would otherwise show the same restore again.
            self.renewed_at.send_replace(None);
        }
    }

    /// Waits until the Lease is free or has expired, and takes it. Returns the previous holder if that did not release it.
    pub async fn acquire(&self) -> Option<String> {
        let mut seen_version = None;
        let mut seen_at = Instant::now();
        let mut logged_cause = String::new();
        loop {
            let attempt = async {
                let lease = self.read().await?;
                if seen_version != lease.resource_version() {
                    seen_version = lease.resource_version();
                    seen_at = Instant::now();
                }
                let seconds = lease
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.lease_duration_seconds)
                    .unwrap_or(DURATION_SECONDS);
                let is_released = seconds != DURATION_SECONDS;
                let has_expired = seen_at.elapsed().as_secs_f64() >= f64::from(seconds);
                let other_holder = self.other_holder(&lease);
                if let Some(other) = &other_holder
                    && !has_expired
                {
                    // A released Lease is free in a moment, and its holder has already stopped.
                    if !is_released {
                        self.has_waited.store(true, Ordering::Relaxed);
                    }
                    return Err(anyhow!("{other} holds it"));
                }
                self.write(lease, DURATION_SECONDS).await?;
                Ok(if is_released { None } else { other_holder })
            };
            match attempt.await.map_err(|error| format!("{error:#}")) {
                Ok(previous) => return previous,
                Err(cause) if cause == logged_cause => {}
                Err(cause) => {
                    tracing::warn!(cause, "waiting for the Lease {NAME}");
                    logged_cause = cause;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Renews the Lease, and fails only if it has another holder. An operator keeps serving its nodes while the API server is down.
    pub async fn renew(&self) -> Result<(), Superseded> {
        let renewal = self.extend(DURATION_SECONDS).await;
        self.renewal_error.send_replace(renewal.as_ref().err().map(|error| format!("{error:#}")));
        if let Err(error) = renewal {
            if error.is::<Superseded>() {
                return Err(Superseded);
            }
            tracing::warn!(error = format!("{error:#}"), "cannot renew the Lease {NAME}");
        }
        Ok(())
    }

    /// Renews the Lease until another pod has taken it.
    pub async fn keep(self) -> Superseded {
        while self.renew().await.is_ok() {
            sleep(RENEW_INTERVAL).await;
        }
        Superseded
    }

    /// Lets a successor begin after one second. The holder's name stays in the Lease, so a restarted process can tell
    /// that no other pod
    /// has written meanwhile.
    pub async fn release(&self) -> anyhow::Result<()> {
        if self.extend(RELEASED_SECONDS).await.is_ok() {
            return Ok(());
        }
        // A cancelled renewal can still arrive and cause a conflict, so try once more.
        self.extend(RELEASED_SECONDS).await
    }

    /// Returns a client that sends writes only while the Lease is valid.
    pub fn guard(&self, client: Client) -> Client {
        let valid_until = self.valid_until.subscribe();
        let namespace = client.default_namespace().to_owned();
        let renewal_error = self.renewal_error.subscribe();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let client = client.clone();
            let mut valid_until = valid_until.clone();
            let renewal_error = renewal_error.clone();
            async move {
                if request.method().is_safe() {
                    return Ok(client.send(request).await?);
                }
                // An expired Lease gets the time of one renewal to become valid again.
                let _ = timeout(RENEW_INTERVAL, valid_until.wait_for(|until| *until > Instant::now())).await;
                tokio::select! {
                    biased;
                    () = expiry(valid_until) => Err(BoxError::from(match &*renewal_error.borrow() {
                        Some(cause) => format!("this pod cannot renew the Lease {NAME}: {cause}"),
                        None => format!("this pod does not hold the Lease {NAME}"),
                    })),
                    response = client.send(request) => Ok(response?),
                }
            }
        });
        Client::new(service, namespace)
    }

    async fn extend(&self, seconds: i32) -> anyhow::Result<()> {
        let lease = self.read().await?;
        anyhow::ensure!(self.other_holder(&lease).is_none(), Superseded);
        self.write(lease, seconds).await
    }

    fn other_holder(&self, lease: &api::Lease) -> Option<String> {
        lease.spec.as_ref()?.holder_identity.clone().filter(|holder| *holder != self.holder)
    }

    async fn read(&self) -> anyhow::Result<api::Lease> {
        // A renewal that completes during the request is newer than the response, so it must not count.
        let last_written = *self.renewed_at.borrow();
        let lease = bounded(self.leases.get_opt(NAME)).await?.unwrap_or_default();
        if renew_time(&lease).zip(last_written).is_some_and(|(stored, written)| stored < written) {
            self.history.send_replace(History::Restored);
        }
        Ok(lease)
    }

    async fn write(&self, mut lease: api::Lease, seconds: i32) -> anyhow::Result<()> {
        let begun = Instant::now();
        let parameters = PostParams::default();
        lease.metadata.name = Some(NAME.to_owned());
        lease.spec = Some(api::LeaseSpec {
            holder_identity: Some(self.holder.clone()),
            lease_duration_seconds: Some(seconds),
            renew_time: Some(MicroTime(Timestamp::now())),
            ..api::LeaseSpec::default()
        });
        let written = match lease.resource_version() {
            Some(_) => bounded(self.leases.replace(NAME, &parameters, &lease)).await?,
            None => bounded(self.leases.create(&parameters, &lease)).await?,
        };
        if *self.uid.borrow() != written.uid() {
            self.uid.send_replace(written.uid());
        }
        self.renewed_at.send_replace(renew_time(&written));
        let is_release = seconds != DURATION_SECONDS;
        self.valid_until.send_replace(if is_release { begun } else { begun + VALIDITY });
        Ok(())
    }
}

fn renew_time(lease: &api::Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

/// Waits until the Lease is no longer valid.
async fn expiry(valid_until: watch::Receiver<Instant>) {
    loop {
        let until = *valid_until.borrow();
        if until <= Instant::now() {
            return;
        }
        sleep_until(until).await;
    }
}
