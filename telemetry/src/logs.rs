//! Writes the log as JSON, or as text on a terminal. A line of JSON has the fields of its event and of its spans.

use std::io::IsTerminal;

use tracing_subscriber::filter::{FilterExt, LevelFilter, Targets};
use tracing_subscriber::reload::Handle;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

use crate::args::Format;
use crate::repeats::WithoutRepeats;

/// Returns the layer that writes the log, and the handle that changes its level.
pub fn layer(
    format: Format,
    filter: EnvFilter,
) -> (Box<dyn Layer<Registry> + Send + Sync>, Handle<EnvFilter, Registry>) {
    let (filter, handle) = reload::Layer::new(filter);
    // The crate `notify` traces every inotify event. If the log file is in a watched directory, each line would cause another.
    let limits = Targets::new().with_default(LevelFilter::TRACE).with_target("notify", LevelFilter::DEBUG);
    let filter = FilterExt::<Registry>::and(filter, limits);
    let is_text = match format {
        Format::Auto => std::io::stderr().is_terminal(),
        Format::Json => false,
        Format::Text => true,
    };
    let colours = is_text && std::io::stderr().is_terminal();
    let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(colours);
    let lines = if is_text {
        lines.map_event_format(WithoutRepeats::new).with_filter(filter).boxed()
    } else {
        lines.json().map_event_format(WithoutRepeats::new).with_filter(filter).boxed()
    };
    (lines, handle)
}
