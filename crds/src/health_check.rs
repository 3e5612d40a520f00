use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::Duration;

/// The health check. Every selected node checks each backend at each interval.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "!(self.interval.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') && \
        self.timeout.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$')) \
     || duration(self.timeout) <= duration(self.interval)",
).message("timeout is longer than interval, so checks would overlap: lower timeout or raise interval"))]
pub struct HealthCheck {
    /// A TCP check, which passes if the backend accepts a connection.
    pub tcp: TcpProbe,
    /// The time between the starts of two checks, 50ms to 1h. Default: 2s.
    #[serde(default = "default_interval")]
    pub interval: Duration,
    /// The time limit for one check, at most interval. Default: 1s.
    #[serde(default = "default_timeout")]
    pub timeout: Duration,
    /// Consecutive successes that make a backend healthy, 1 to 32. Default: 2.
    #[serde(default = "default_rise")]
    #[schemars(range(min = 1, max = 32))]
    pub rise: u32,
    /// Consecutive failures that make a backend unhealthy, 1 to 32. Default: 3.
    #[serde(default = "default_fall")]
    #[schemars(range(min = 1, max = 32))]
    pub fall: u32,
}

fn default_interval() -> Duration {
    "2s".into()
}

fn default_timeout() -> Duration {
    "1s".into()
}

const fn default_rise() -> u32 {
    2
}

const fn default_fall() -> u32 {
    3
}

/// A check by TCP connection.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct TcpProbe {
    /// The port of the backend, 1 to 65535.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
}
