//! Logs with a level that can change at run time, traces of edits, and the metrics that every process exports.
//!
//! # Guarantees
//! * Without `--otlp-endpoint` no trace starts, so no trace context is sent to agents or replicated.
//! * A changed log level expires, unless the user passed `--keep`.
//! * Only root and the process's own user may change its level.
//! * An unresponsive collector causes only the loss of traces.

mod args;
#[cfg(feature = "daemon")]
mod control_socket;
#[cfg(feature = "daemon")]
mod error;
#[cfg(feature = "daemon")]
mod level;
#[cfg(feature = "daemon")]
mod listener;
#[cfg(feature = "daemon")]
mod logs;
#[cfg(feature = "daemon")]
mod metrics_access;
#[cfg(feature = "daemon")]
mod metrics_format;
#[cfg(feature = "daemon")]
mod process_metrics;
#[cfg(feature = "daemon")]
mod repeats;
#[cfg(feature = "daemon")]
mod service;
#[cfg(feature = "daemon")]
mod telemetry;
#[cfg(feature = "daemon")]
mod traces;
#[cfg(feature = "daemon")]
mod watchdog;

pub use args::{LevelArgs, TelemetryArgs, metrics_source};
#[cfg(feature = "daemon")]
pub use {
    control_socket::{SOCKET, change_log_level},
    error::{ControlSocketError, TelemetryError},
    listener::listen_when_free,
    metrics_access::{check_metrics_access, is_private},
    metrics_format::{MetricsFormat, label_value},
    process_metrics::process_registry,
    service::Service,
    telemetry::Telemetry,
    traces::{Root, step, traceparent},
    watchdog::Watchdog,
};
