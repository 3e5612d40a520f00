//! Traces each edit of an object across all processes, until its status is written.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{
    Link, SpanBuilder, SpanKind, Status, TraceContextExt, TraceId, TraceState, Tracer, TracerProvider,
};
use opentelemetry::{Context, KeyValue, global};
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SamplingDecision, SamplingResult, SdkTracerProvider, ShouldSample,
};
use tracing::Span;
use tracing::field::Empty;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::{Layer, Registry};

use crate::error::TelemetryError;
use crate::service::Service;

/// Traces include only spans with this target prefix, which excludes those of libraries.
const TARGET_PREFIX: &str = "sluice";
const LIBRARY: &str = "sluice";
const ROOT: &str = "edit";
/// The interval between exports of span batches.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The name of the W3C trace context header, whose value has a fixed length.
const TRACEPARENT: &str = "traceparent";
const TRACEPARENT_LENGTH: usize = 55;

pub fn provider(endpoint: &str, service: &Service) -> Result<SdkTracerProvider, TelemetryError> {
    let invalid_endpoint = |source: Box<dyn std::error::Error + Send + Sync>| TelemetryError::Endpoint {
        endpoint: endpoint.to_owned(),
        source,
    };
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
    let exporter = exporter.map_err(|error| invalid_endpoint(error.into()))?;
    let attributes = [
        KeyValue::new("service.instance.id", service.instance.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    let resource = Resource::builder().with_service_name(service.name).with_attributes(attributes).build();
    let batches = BatchConfigBuilder::default().with_scheduled_delay(EXPORT_INTERVAL).build();
    let sender = BatchSpanProcessor::builder(exporter).with_batch_config(batches).build();
    let provider = SdkTracerProvider::builder().with_sampler(Edits).with_resource(resource);
    Ok(provider.with_span_processor(sender).build())
}

pub fn layer(provider: &SdkTracerProvider) -> Box<dyn Layer<Registry> + Send + Sync> {
    let spans = tracing_opentelemetry::layer().with_tracer(provider.tracer(LIBRARY));
    spans.with_filter(filter_fn(|metadata| metadata.target().starts_with(TARGET_PREFIX))).boxed()
}

/// Samples only edits and their descendant spans.
#[derive(Clone, Debug)]
struct Edits;

impl ShouldSample for Edits {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        _: TraceId,
        name: &str,
        _: &SpanKind,
        _: &[KeyValue],
        _: &[Link],
    ) -> SamplingResult {
        let has_sampled_parent = parent.is_some_and(|parent| parent.span().span_context().is_sampled());
        let is_wanted = has_sampled_parent || name == ROOT;
        let decision = if is_wanted { SamplingDecision::RecordAndSample } else { SamplingDecision::Drop };
        SamplingResult { decision, attributes: Vec::new(), trace_state: TraceState::default() }
    }
}

/// The root span of a trace. Unlike a `tracing` span, it can start before this process learned of the edit.
#[derive(Debug)]
pub struct Root(Context);

impl Root {
    /// Returns `None` if tracing is off.
    pub fn begin(since: SystemTime, attributes: Vec<KeyValue>) -> Option<Root> {
        let builder = SpanBuilder::from_name(ROOT).with_start_time(since).with_attributes(attributes);
        let span = global::tracer(LIBRARY).build_with_context(builder, &Context::new());
        let context = Context::new().with_span(span);
        context.span().span_context().is_sampled().then_some(Root(context))
    }

    pub fn attribute(name: &'static str, value: impl ToString) -> KeyValue {
        KeyValue::new(name, value.to_string())
    }

    /// Creates a child span.
    pub fn step(&self, name: &'static str) -> Span {
        let span = child_span(name);
        // This fails only for an untraced span, which needs no parent.
        _ = span.set_parent(self.0.clone());
        span
    }

    pub fn traceparent(&self) -> String {
        to_traceparent(&self.0)
    }

    /// Ends the span, with an error status if the edit failed.
    pub fn end(&self, failure: Option<&str>) {
        let span = self.0.span();
        span.set_status(failure.map_or(Status::Ok, |failure| Status::error(failure.to_owned())));
        span.end();
    }
}

/// Continues traces from another process, given their [`traceparent`] values. The span is a child of the first and links to the
/// others. It is disabled if there is no valid trace. The caller may record `node` and `epoch`.
pub fn step(name: &'static str, traces: &[String]) -> Span {
    let mut contexts = traces.iter().filter_map(|trace| read(trace));
    let Some(first) = contexts.next() else { return Span::none() };
    let span = child_span(name);
    _ = span.set_parent(first);
    for other in contexts {
        span.add_link(other.span().span_context().clone());
    }
    span
}

/// Returns the span's W3C trace context for other processes, or `None` if the span is not traced.
pub fn traceparent(span: &Span) -> Option<String> {
    let context = span.context();
    context.span().span_context().is_sampled().then(|| to_traceparent(&context))
}

fn child_span(name: &'static str) -> Span {
    tracing::info_span!("step", otel.name = name, node = Empty, epoch = Empty)
}

/// Returns `None` for an invalid value, which can come from the network.
fn read(traceparent: &str) -> Option<Context> {
    if traceparent.len() != TRACEPARENT_LENGTH {
        return None;
    }
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    context.span().span_context().is_valid().then_some(context)
}

fn to_traceparent(context: &Context) -> String {
    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(context, &mut carrier);
    carrier.remove(TRACEPARENT).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_traceparent_is_ignored() {
        let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert!(read(context).is_some());
        let zeros = "0".repeat(TRACEPARENT_LENGTH);
        let no_trace = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        for odd in ["", &context[1..], &zeros, no_trace, &context.replace('4', "x")] {
            assert!(read(odd).is_none(), "{odd}");
        }
        assert!(step("send", &[]).is_none() && step("send", &[zeros]).is_none());
    }

    #[test]
    fn no_trace_starts_without_a_collector() {
        assert!(Root::begin(SystemTime::now(), Vec::new()).is_none());
    }
}
