//! Health checks of load balancer backends.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Duration;

/// The most bytes that a UDP check sends or expects.
pub const MAX_PROBE_BYTES: usize = 512;
/// The longest path, host or gRPC service name of a check.
pub const MAX_PROBE_TEXT: usize = 255;
/// Two digits per byte, and the optional `0x`.
const MAX_PROBE_HEX: usize = 2 * MAX_PROBE_BYTES + 2;

/// The health check. Every selected node checks each backend at each interval.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "!(self.interval.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') && \
        self.timeout.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$')) \
     || duration(self.timeout) <= duration(self.interval)",
).message("timeout is longer than interval, so checks would overlap: lower timeout or raise interval"))]
#[x_kube(validation = Rule::new(
    "(has(self.enabled) && !self.enabled) || [has(self.tcp), has(self.http), has(self.grpc), has(self.udp)].exists_one(set, set)",
).message("needs exactly one kind of check: write tcp, http, grpc or udp"))]
pub struct HealthCheck {
    /// If false, static backends are not checked, and always count as healthy. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// A TCP check, which passes if the backend accepts a connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpProbe>,
    /// An HTTP GET request, which passes with a status from 200 to 399.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpProbe>,
    /// A call of grpc.health.v1.Health/Check, which passes with the status SERVING.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcProbe>,
    /// A UDP datagram, which passes if the backend sends the expected reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub udp: Option<UdpProbe>,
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
    /// The port to check, 1 to 65535. A port of the load balancer is checked through the tunnel, at the VIP. Any other port is
    /// checked at the backend's own address, together with a probe of the tunnel.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
}

/// A check by HTTP request.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct HttpProbe {
    /// The port to check, 1 to 65535. A port of the load balancer is checked through the tunnel, at the VIP. Any other port is
    /// checked at the backend's own address, together with a probe of the tunnel.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The path and query of the request, such as /healthz. Percent-encode spaces and non-ASCII characters. Default: /.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_TEXT"), regex(pattern = r"^/[!$-;=?-~]*$"))]
    pub path: Option<String>,
    /// The Host header, as a name or an address with an optional port. Default: the checked address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = "MAX_PROBE_TEXT"),
        regex(pattern = r"^([-\w.]+|\[[0-9a-fA-F:.]+\])(:[0-9]{1,5})?$")
    )]
    pub host: Option<String>,
    /// HTTP or HTTPS. As with kubelet probes, the certificate is not verified. Default: HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheme: Option<HttpScheme>,
}

/// The scheme of an HTTP check.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum HttpScheme {
    Http,
    Https,
}

/// A check by the gRPC health checking protocol.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct GrpcProbe {
    /// The port to check, 1 to 65535. A port of the load balancer is checked through the tunnel, at the VIP. Any other port is
    /// checked at the backend's own address, together with a probe of the tunnel.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The service name in the request. Default: empty, which asks about the whole server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_TEXT"))]
    pub service: Option<String>,
    /// Connect with TLS. The certificate is not verified. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,
}

/// A check by UDP datagram.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.send) != has(self.sendHex)")
    .message("needs exactly one request: write send or sendHex"))]
#[x_kube(validation = Rule::new("!has(self.expect) || !has(self.expectHex)")
    .message("expect and expectHex are both set: remove one of the two"))]
pub struct UdpProbe {
    /// The port to check, 1 to 65535. A port of the load balancer is checked through the tunnel, at the VIP. Any other port is
    /// checked at the backend's own address, together with a probe of the tunnel.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The datagram to send as text, at most 512 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_BYTES"))]
    pub send: Option<String>,
    /// The datagram to send in hexadecimal digits, such as "0x00ff", at most 512 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_HEX"), regex(pattern = r"^(0x)?([0-9a-fA-F]{2})*$"))]
    pub send_hex: Option<String>,
    /// Text that the reply must contain, at most 512 bytes. Default: any reply passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_BYTES"))]
    pub expect: Option<String>,
    /// Bytes that the reply must contain, in hexadecimal digits, at most 512 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_PROBE_HEX"), regex(pattern = r"^(0x)?([0-9a-fA-F]{2})*$"))]
    pub expect_hex: Option<String>,
}
