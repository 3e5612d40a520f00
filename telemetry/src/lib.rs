//! Logs with a level that can change at run time, traces of edits, and the metrics that every process exports.
//!
//! # Guarantees
//! * Without `--otlp-endpoint` no trace is begun, so nothing of it is sent to agents or agreed on.
//! * Another level ends by itself, unless it was wanted until the process ends.
//! * Only who runs the process, or root, may change its level.
//! * A collector that does not answer costs the traces and nothing else.

mod args;
#[cfg(feature = "daemon")]
mod control_socket;
#[cfg(feature = "daemon")]
mod error;
#[cfg(feature = "daemon")]
mod level;
#[cfg(feature = "daemon")]
mod logs;
#[cfg(feature = "daemon")]
mod metrics_format;
#[cfg(feature = "daemon")]
mod process_metrics;
#[cfg(feature = "daemon")]
mod telemetry;
#[cfg(feature = "daemon")]
mod traces;
#[cfg(feature = "daemon")]
mod watchdog;

pub use args::{LevelArgs, TelemetryArgs};
#[cfg(feature = "daemon")]
pub use {
    control_socket::{SOCKET, give},
    error::{ControlSocketError, TelemetryError},
    metrics_format::MetricsFormat,
    process_metrics::process_registry,
    telemetry::{Service, Telemetry},
    traces::{Root, step, traceparent},
    watchdog::Watchdog,
};
