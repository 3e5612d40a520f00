//! Exports `sluice_build_info` and the standard `process_*` series.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// Returns a registry without a prefix that contains the build and process series.
pub fn process_registry() -> Registry {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(BuildInfo));
    registry.register_collector(Box::new(ProcessUsage));
    registry
}

#[derive(Debug)]
struct BuildInfo;

impl Collector for BuildInfo {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Always 1, with the version of the program as a label";
        let mut family = encoder.encode_descriptor("sluice_build_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(family.encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?)
    }
}

/// Reads `/proc` at each scrape, and omits the values that it cannot read.
#[derive(Debug)]
struct ProcessUsage;

impl Collector for ProcessUsage {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let usage = metrics_process::collector::collect();
        if let Some(seconds) = usage.cpu_seconds_total {
            let help = "User and system CPU time in seconds";
            let counter =
                encoder.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
            ConstCounter::new(seconds).encode(counter)?;
        }
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory in bytes", usage.resident_memory_bytes),
            ("process_virtual_memory_bytes", "Virtual memory in bytes", usage.virtual_memory_bytes),
            ("process_open_fds", "Open file descriptors", usage.open_fds),
            ("process_max_fds", "Limit of open file descriptors", usage.max_fds),
            ("process_threads", "Operating system threads", usage.threads),
            ("process_start_time_seconds", "Start time as a Unix timestamp", usage.start_time_seconds),
        ] {
            let Some(value) = value else { continue };
            let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value).encode(gauge)?;
        }
        Ok(())
    }
}
