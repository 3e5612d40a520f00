//! Validation of a load balancer's health check.

use http::uri::{Authority, PathAndQuery};
use sluice_crds::{
    GrpcProbe, HealthCheck as ApiCheck, HttpProbe, HttpScheme, MAX_PROBE_BYTES, MAX_PROBE_TEXT, UdpProbe,
};
use sluice_policy::{HealthCheck, Probe};

use crate::duration::duration;
use crate::error::Validator;

const PATH: &str = "spec.healthCheck";
const MAX_RISE_OR_FALL: u32 = 32;

pub(crate) fn admit_check(check: &ApiCheck, validator: &mut Validator) -> Option<HealthCheck> {
    let probe = admit_probe(check, validator);
    for (value, name) in [(check.rise, "rise"), (check.fall, "fall")] {
        if !(1..=MAX_RISE_OR_FALL).contains(&value) {
            validator.reject(format!("{PATH}.{name}"), format!("{value} is out of range: write 1 to 32"));
        }
    }
    let interval = duration(&check.interval, "spec.healthCheck.interval", validator)?;
    let timeout = duration(&check.timeout, "spec.healthCheck.timeout", validator)?;
    let message = "timeout is longer than interval, so checks would overlap: lower timeout or raise interval";
    validator.require(timeout <= interval, PATH, message);
    let (port, probe) = probe?;
    Some(HealthCheck { port, interval, timeout, rise: check.rise, fall: check.fall, probe })
}

/// Returns the port and the probe.
fn admit_probe(check: &ApiCheck, validator: &mut Validator) -> Option<(u16, Probe)> {
    let (kind, port, probe) = match (&check.tcp, &check.http, &check.grpc, &check.udp) {
        (Some(tcp), None, None, None) => ("tcp", tcp.port, Probe::Tcp),
        (None, Some(http), None, None) => ("http", http.port, admit_http(http, validator)),
        (None, None, Some(grpc), None) => ("grpc", grpc.port, admit_grpc(grpc, validator)),
        (None, None, None, Some(udp)) => ("udp", udp.port, admit_udp(udp, validator)),
        _ => {
            validator.reject(PATH, "needs exactly one kind of check: write tcp, http, grpc or udp");
            return None;
        }
    };
    validator.require(port > 0, &format!("{PATH}.{kind}.port"), "0 is not a valid port: write 1 to 65535");
    Some((port, probe))
}

fn admit_http(probe: &HttpProbe, validator: &mut Validator) -> Probe {
    let path = probe.path.clone().unwrap_or_else(|| "/".to_owned());
    check_length(path.len(), MAX_PROBE_TEXT, "http.path", validator);
    if !is_request_target(&path) {
        let message = format!(
            "{path:?} is not an HTTP path: write one such as /healthz, and percent-encode spaces, # and \
             non-ASCII characters"
        );
        validator.reject(format!("{PATH}.http.path"), message);
    }
    if let Some(host) = probe.host.as_ref().filter(|host| !is_host(host)) {
        let message =
            format!("{host:?} is not an HTTP host: write one such as shop.example or shop.example:8080");
        validator.reject(format!("{PATH}.http.host"), message);
    }
    let host = probe.host.clone().unwrap_or_default();
    check_length(host.len(), MAX_PROBE_TEXT, "http.host", validator);
    Probe::Http { path, host, tls: probe.scheme == Some(HttpScheme::Https) }
}

/// The parser drops a fragment silently, so its result is compared with the text.
fn is_request_target(text: &str) -> bool {
    text.starts_with('/')
        && text.is_ascii()
        && text.parse::<PathAndQuery>().is_ok_and(|parsed| parsed.as_str() == text)
}

/// An authority may also have user information or an invalid port, which a Host header may not.
fn is_host(text: &str) -> bool {
    text.parse::<Authority>().is_ok_and(|parsed| {
        !text.contains('@') && !parsed.host().is_empty() && (parsed.host() == text || parsed.port().is_some())
    })
}

fn admit_grpc(probe: &GrpcProbe, validator: &mut Validator) -> Probe {
    let service = probe.service.clone().unwrap_or_default();
    check_length(service.len(), MAX_PROBE_TEXT, "grpc.service", validator);
    Probe::Grpc { service, tls: probe.tls.unwrap_or_default() }
}

fn admit_udp(probe: &UdpProbe, validator: &mut Validator) -> Probe {
    let UdpProbe { port: _, send, send_hex, expect, expect_hex } = probe;
    let path = format!("{PATH}.udp");
    let message = "needs exactly one request: write send or sendHex";
    validator.require(send.is_some() != send_hex.is_some(), &path, message);
    let message = "expect and expectHex are both set: remove one of the two";
    validator.require(expect.is_none() || expect_hex.is_none(), &path, message);
    Probe::Udp {
        send: payload(send.as_deref(), send_hex.as_deref(), "udp.send", validator),
        expect: payload(expect.as_deref(), expect_hex.as_deref(), "udp.expect", validator),
    }
}

/// Returns the bytes of the text field `field`, or of its hexadecimal counterpart.
fn payload(text: Option<&str>, digits: Option<&str>, field: &str, validator: &mut Validator) -> Vec<u8> {
    let Some(digits) = digits else {
        let text = text.unwrap_or_default();
        check_length(text.len(), MAX_PROBE_BYTES, field, validator);
        return text.into();
    };
    let field = format!("{field}Hex");
    let bytes = hex::decode(digits.trim_prefix("0x")).unwrap_or_else(|_| {
        let message = format!("{digits:?} is not hexadecimal: write two digits per byte, such as \"0x00ff\"");
        validator.reject(format!("{PATH}.{field}"), message);
        Vec::new()
    });
    check_length(bytes.len(), MAX_PROBE_BYTES, &field, validator);
    bytes
}

fn check_length(bytes: usize, limit: usize, field: &str, validator: &mut Validator) {
    if bytes > limit {
        validator.reject(format!("{PATH}.{field}"), format!("has {bytes} bytes: write at most {limit}"));
    }
}
