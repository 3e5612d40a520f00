use std::path::PathBuf;

/// A failure to initialize logging or tracing.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error("--log-level: {0}")]
    Level(String),
    #[error("--otlp-endpoint {endpoint}: {source}: write http://HOST:PORT or https://HOST:PORT")]
    Endpoint {
        endpoint: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("logging is already initialised")]
    Begun,
}

/// A failure to read or change another process's log level.
#[derive(Debug, thiserror::Error)]
pub enum ControlSocketError {
    #[error("no process is listening at {socket}: {source}")]
    Nobody {
        socket: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{socket}: the process closed the connection: only its user or root may change its log level")]
    Refused { socket: PathBuf },
    #[error("{socket}: the process did not answer within {seconds} s")]
    Silent { socket: PathBuf, seconds: u64 },
    #[error("{0}")]
    Wrong(String),
}
