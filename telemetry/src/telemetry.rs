//! Starts and stops logging and tracing.

use std::path::Path;
use std::time::Duration;

use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::args::TelemetryArgs;
use crate::control_socket;
use crate::error::TelemetryError;
use crate::level::{self, Level};
use crate::service::Service;
use crate::{logs, traces};

/// The time allowed for exporting the remaining spans at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds the logging and tracing state for the life of the process.
pub struct Telemetry {
    level: Option<Level>,
    provider: Option<SdkTracerProvider>,
}

impl Telemetry {
    /// # Errors
    /// A flag is invalid, or logging is already initialized.
    pub fn begin(args: &TelemetryArgs, service: &Service) -> Result<Telemetry, TelemetryError> {
        let given = args.log_level.as_deref().filter(|level| !level.is_empty());
        let usual = given.unwrap_or(service.log_level);
        let filter = level::parse(usual).map_err(TelemetryError::Level)?;
        let (lines, handle) = logs::layer(args.log_format, filter);
        let endpoint = args.otlp_endpoint.as_deref().filter(|endpoint| !endpoint.is_empty());
        let provider = endpoint.map(|endpoint| traces::provider(endpoint, service)).transpose()?;
        let spans = provider.as_ref().map(traces::layer);
        let layers: Vec<_> = [Some(lines), spans].into_iter().flatten().collect();
        tracing_subscriber::registry().with(layers).try_init().map_err(|_| TelemetryError::Begun)?;
        if let Some(provider) = &provider {
            opentelemetry::global::set_tracer_provider(provider.clone());
        }
        Ok(Telemetry { level: Some(Level::new(handle, usual.to_owned())), provider })
    }

    /// Opens the socket that changes the log level, in this directory.
    pub fn open_control_socket(&mut self, directory: &Path) {
        let Some(level) = self.level.take() else { return };
        let directory = directory.to_owned();
        tokio::spawn(async move {
            let Err(error) = control_socket::serve(level, &directory).await;
            tracing::warn!(directory = %directory.display(), %error, "cannot open the control socket, so the log level cannot be changed at run time");
        });
    }

    /// Exports the remaining spans. Blocks for up to a second if the collector does not answer.
    pub fn end(self) {
        if let Some(provider) = self.provider
            && let Err(error) = provider.shutdown_with_timeout(FLUSH_TIMEOUT)
        {
            tracing::warn!(%error, "cannot export the last spans");
        }
    }
}
