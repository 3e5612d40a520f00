//! Logs with a level that can change at run time, traces of edits, and the metrics that every process exports.
//!
//! # Guarantees
//! * Without `--otlp-endpoint` no trace is begun, so nothing of it is sent to agents or agreed on.
//! * Another level ends by itself, unless it was wanted until the process ends.
//! * Only who runs the process, or root, may change its level.
//! * A collector that does not answer costs the traces and nothing else.

mod args;
mod control_socket;
mod error;
mod level;
mod logs;
mod metrics_format;
mod process_metrics;
mod telemetry;
mod traces;
mod watchdog;

pub use args::{LevelArgs, TelemetryArgs};
pub use control_socket::{SOCKET, give};
pub use error::{ControlSocketError, TelemetryError};
pub use metrics_format::MetricsFormat;
pub use process_metrics::process_registry;
pub use telemetry::{Service, Telemetry};
pub use traces::{Root, step, traceparent};
pub use watchdog::Watchdog;
