//! The metrics of address pools.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use sluice_status::Detail;
use sluice_telemetry::label_value;

use crate::fleet_status::FleetStatus;

pub fn encode(fleet_status: &FleetStatus, encoder: &mut DescriptorEncoder) -> std::fmt::Result {
    let help = "Addresses of each XdpAddressPool by state";
    let mut series = encoder.encode_descriptor("pool_addresses", help, None, MetricType::Gauge)?;
    for (key, (input, _)) in &fleet_status.objects {
        let Detail::AddressPool(info) = &input.detail else { continue };
        let pool = label_value(&key.name);
        for (family, usage) in info.families() {
            for (state, count) in [("assigned", usage.assigned), ("available", usage.available)] {
                let labels = [("pool", pool.as_str()), ("family", family), ("state", state)];
                ConstGauge::new(i64::from(count)).encode(series.encode_family(&labels)?)?;
            }
        }
    }
    Ok(())
}
