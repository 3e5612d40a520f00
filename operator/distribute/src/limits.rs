use std::time::Duration;

use rand::RngExt;
use sluice_pki::CertificateAuthority;

/// Limits and timeouts that protect the operator from its agents, and agents from each other.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of agents between connecting and receiving their first update.
    pub joining: usize,
    /// The maximum number of concurrent enrollments. Each may cost a call to the API server.
    pub enrolling: usize,
    /// The maximum number of connections without a client certificate, and of calls across all of them.
    pub unauthenticated: usize,
    /// How long an agent waits to join or enroll before it is turned away. Waiting costs less than another TLS handshake.
    pub turn: Duration,
    /// The timeout for a stream's first message, and for the body of a request without a client certificate.
    pub hello: Duration,
    /// How long an agent with a later epoch waits for this replica to catch up.
    pub catch_up: Duration,
    /// How long an agent with a plan of a lost store waits for the leader to admit it. `None` if only `recover` does that.
    pub takeover: Option<Duration>,
    /// The stream is closed if an update gets no final result within this time.
    pub verdict: Duration,
    /// The maximum age of a stream, with 20% jitter. Reconnecting spreads the load over the replicas.
    pub age: Duration,
    /// The interval over which agents that were turned away spread their reconnects.
    pub spread: Duration,
    /// The lifetime of an agent's certificate. The agent renews it after half of that time.
    pub certificate: Duration,
    /// Streams that are still open this long after a drain began are closed.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            joining: 256,
            enrolling: 32,
            unauthenticated: 4096,
            turn: Duration::from_secs(10),
            hello: Duration::from_secs(10),
            catch_up: Duration::from_secs(2),
            takeover: None,
            verdict: Duration::from_secs(120),
            age: Duration::from_mins(30),
            spread: Duration::from_secs(2),
            certificate: CertificateAuthority::NODE_VALIDITY,
            drain: Duration::from_secs(5),
        }
    }
}

impl Limits {
    pub(crate) fn jittered_age(&self) -> Duration {
        self.age.mul_f64(rand::rng().random_range(0.8..=1.2))
    }

    pub(crate) fn retry_after_ms(&self) -> u32 {
        let spread = u32::try_from(self.spread.as_millis()).unwrap_or(u32::MAX);
        rand::rng().random_range(0..=spread)
    }
}
