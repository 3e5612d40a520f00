//! Measures the sample traffic of a large fleet whose nodes are all busy enough to use their whole sampling budget.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::Serialize;
use sluice_frames::clients;
use sluice_proto::v1::FlowBatch;
use sluice_sflow::{Encoder, FlowSample, Header, Output};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::fleet::Fleet;
use super::operator::{Operator, policies};
use super::policies::{PROTECTION, Policies};
use crate::report::Table;

/// An agent with a small budget sends one batch in this time.
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// The agents take turns in this many groups, as they would not all send at one instant.
const GROUPS: u32 = 50;
const DURATION: Duration = Duration::from_secs(20);
const RECEIVED: &str = r#"sluice_flow_samples_total{result="received"}"#;

#[derive(Debug, Serialize)]
pub struct SampleTraffic {
    pub agents: usize,
    pub samples_per_second: f64,
    /// Covers all messages from the agents, without TLS and TCP overhead.
    pub megabits_per_second: f64,
    /// The share of the samples that reached the detector.
    pub analysed: f64,
    pub operator_cores: f64,
    pub operator_mebibytes: f64,
}

pub async fn measure(agents: usize) -> anyhow::Result<SampleTraffic> {
    let place = tempfile::tempdir()?;
    Policies::new(&policies(place.path()), 1)?.protect()?;
    let mut operator = Operator::new(place.path(), "operator")?;
    let mut fleet = Fleet::new(place.path(), agents, 1, operator.address.to_string())?;
    operator.start()?;
    operator.wait_ready()?;
    fleet.start();
    fleet.until(Instant::now(), |_, seen| seen.generation(PROTECTION) == 1).await?;
    // The last nodes to join change every node's share of the budget.
    sleep(Duration::from_secs(10)).await;
    let per_batch = (f64::from(fleet.common.samples_per_second()) * BATCH_DELAY.as_secs_f64()).ceil() as u64;
    let batches: Vec<FlowBatch> = (0..4_096).map(|number| batch(number * per_batch, per_batch)).collect();

    let bytes = |fleet: &Fleet| fleet.sent().into_iter().sum::<u64>();
    let (bytes_before, cpu_before, start) = (bytes(&fleet), operator.usage()?.cpu, Instant::now());
    let (mut turns, mut batches, mut offered) = (interval(BATCH_DELAY / GROUPS), batches.iter().cycle(), 0);
    turns.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for group in
        (0..GROUPS as usize).cycle().take(DURATION.div_duration_f64(BATCH_DELAY / GROUPS).round() as usize)
    {
        turns.tick().await;
        for (agent, batch) in (group..agents).step_by(GROUPS as usize).zip(&mut batches) {
            fleet.send_flows(agent, batch.clone());
            offered += per_batch;
        }
    }
    let (seconds, usage) = (start.elapsed().as_secs_f64(), operator.usage()?);
    sleep(Duration::from_secs(2)).await;
    Ok(SampleTraffic {
        agents,
        samples_per_second: offered as f64 / seconds,
        megabits_per_second: (bytes(&fleet) - bytes_before) as f64 * 8e-6 / seconds,
        analysed: operator.metric(RECEIVED)?.context("the operator counts no samples")? / offered as f64,
        operator_cores: (usage.cpu - cpu_before).as_secs_f64() / seconds,
        operator_mebibytes: usage.rss_mib,
    })
}

/// Returns samples of ordinary traffic to 10,000 servers, with headers of the largest size that an agent sends.
fn batch(first: u64, samples: u64) -> FlowBatch {
    let mut encoder = Encoder::default();
    for number in first..first + samples {
        let server = Ipv4Addr::from_bits(0xc612_0000 + (number % 10_000) as u32);
        let mut frame = clients::frame(number, 2_000, server.into());
        let frame_length = frame.len().max(sluice_abi::SAMPLE_BYTES) as u32;
        frame.resize(sluice_abi::SAMPLE_BYTES, 0);
        let header = Header::ethernet(&frame, frame_length, None);
        let sequence = number as u32;
        encoder.flow(&FlowSample {
            sequence,
            interface: 2,
            rate: 100,
            pool: 0,
            drops: 0,
            output: Output::Local,
            header,
        });
    }
    FlowBatch { datagrams: encoder.finish(IpAddr::V4(Ipv4Addr::LOCALHOST), 0), ..FlowBatch::default() }
}

impl SampleTraffic {
    pub fn table(&self) -> Table {
        let row = |name: &str, figure: String, budget: &str| vec![name.to_owned(), figure, budget.to_owned()];
        let rows = vec![
            row("simulated agents", self.agents.to_string(), ""),
            row("samples per second", format!("{:.0}", self.samples_per_second), "at most 100,000"),
            row("Mbit/s", format!("{:.0}", self.megabits_per_second), "at most 200"),
            row("samples that reach the detector", format!("{:.1} %", self.analysed * 100.0), ""),
            row("operator's CPU, cores", format!("{:.2}", self.operator_cores), ""),
            row("operator's memory, MiB", format!("{:.0}", self.operator_mebibytes), ""),
        ];
        Table { heads: vec!["sample traffic to the leader", "measured", "budget"], rows }
    }
}
