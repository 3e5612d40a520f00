//! Reads the kernel's flow samples. While the plan has an XdpProtection, they go to the operator and the collectors as sFlow.
//! The node also arms its own defences from them. While a user watches the traffic, a few of them also go to that user.

mod answer_times;
mod armed_rules;
mod budget;
mod collectors;
mod exporter;
mod facts;
mod lease;
mod reactions;
mod standby;
mod traffic;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use sluice_abi::SamplingRate;
use sluice_client::LinkState;
use sluice_datapath::{Datapath, FlowSamples};
use sluice_netdev::Netlink;
use sluice_plan::{FilterPart, NodePlan};
use sluice_proto::v1::{FlowBatch, SampleBatch, SampleNote};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::datapath_thread::DatapathHandle;
use budget::Budget;
use collectors::Collectors;
use exporter::Exporter;
pub use lease::TrafficLease;
use reactions::Waiting;
use standby::Defences;
use traffic::TrafficBatcher;

/// How often the ring is read and the rate adapted.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A batch is sent when it has this many samples, or after this time. That bounds the messages of a large, quiet fleet.
const BATCH_SAMPLES: usize = 32;
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// An idle node sends an empty batch this often. The operator then knows that its next samples are new traffic.
const IDLE_INTERVAL: Duration = Duration::from_secs(4);
/// How often the data plane is asked to seed the flow table, which it does only if that is due.
const SEEDING_INTERVAL: Duration = Duration::from_secs(5);
const COUNTERS_INTERVAL: Duration = Duration::from_secs(20);

/// Totals since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SamplerStats {
    /// The current N of 1:N; 0 while nothing is sampled.
    pub rate: u32,
    pub exported: u64,
    /// Samples that found the kernel's ring full.
    pub lost: u64,
    /// Samples that the operator did not get, because the stream was closed or congested.
    pub unsent: u64,
    /// Datagrams that could not be sent to a collector.
    pub collector_errors: u64,
}

pub struct SamplerChannels {
    pub batches: mpsc::Sender<FlowBatch>,
    pub traffic_batches: mpsc::Sender<SampleBatch>,
    pub stats: watch::Sender<SamplerStats>,
    pub link: watch::Receiver<LinkState>,
    /// True while the plan's mitigations drop a flood that the node does not want.
    pub are_mitigations_needed: watch::Sender<bool>,
}

pub struct Sampler {
    datapath: DatapathHandle,
    netlink: Netlink,
    channels: SamplerChannels,
    defences: Defences,
    /// Whether the plan has an XdpProtection.
    is_protecting: bool,
    /// Set while a user watches the traffic.
    traffic: Option<TrafficBatcher>,
    polled_at: Instant,
    budget: Budget,
    exporter: Exporter,
    collectors: Collectors,
    waiting: Waiting,
    /// One for each flow sample in the exporter.
    notes: Vec<SampleNote>,
    /// Losses that the operator has not been told about.
    unreported_losses: u64,
    /// `None` until the first batch of a protection.
    sent_at: Option<Instant>,
}

impl Sampler {
    pub fn new(datapath: DatapathHandle, netlink: Netlink, channels: SamplerChannels) -> Sampler {
        Sampler {
            datapath,
            netlink,
            channels,
            defences: Defences::default(),
            is_protecting: false,
            traffic: None,
            polled_at: Instant::now(),
            budget: Budget::default(),
            exporter: Exporter::new(),
            collectors: Collectors::default(),
            waiting: Waiting::default(),
            notes: Vec::new(),
            unreported_losses: 0,
            sent_at: None,
        }
    }

    /// Follows the active plan until its sender is dropped. `reapply` makes the engine apply the plan again.
    ///
    /// # Errors
    /// The data plane's thread has ended.
    pub async fn run(
        mut self,
        mut plans: watch::Receiver<Arc<NodePlan>>,
        mut is_watched: watch::Receiver<bool>,
        reapply: mpsc::Sender<oneshot::Sender<()>>,
    ) -> anyhow::Result<()> {
        let [mut poll, mut counters, mut seeding] =
            [POLL_INTERVAL, COUNTERS_INTERVAL, SEEDING_INTERVAL].map(interval);
        seeding.set_missed_tick_behavior(MissedTickBehavior::Delay);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        counters.set_missed_tick_behavior(MissedTickBehavior::Delay);
        plans.mark_changed();
        loop {
            tokio::select! {
                changed = plans.changed() => {
                    let Ok(()) = changed else { return Ok(()) };
                    let plan = plans.borrow_and_update().clone();
                    self.is_protecting = plan.filters.parts.iter().any(FilterPart::is_sampled);
                    self.waiting.is_mitigating = plan.filters.parts.iter().any(|part| part.spares_flows);
                    self.sent_at = self.sent_at.filter(|_| self.is_protecting);
                    self.budget.set_limit(plan.sampling.samples_per_second);
                    self.collectors.set_addresses(&plan.sampling.collectors);
                    self.exporter.set_plan(&plan);
                    self.defences.set_plan(&plan);
                    if !self.is_protecting {
                        self.defend(FlowSamples::default(), Duration::ZERO).await?;
                    }
                    seeding.reset_immediately();
                    self.set_rate().await?;
                }
                Ok(()) = is_watched.changed() => {
                    // The first batch must not cover the time before the watch.
                    self.traffic = None;
                    self.poll().await?;
                    // An overdue tick would measure the packet rate over a moment, and so overestimate it.
                    poll.reset();
                    self.traffic = is_watched.borrow_and_update().then(TrafficBatcher::new);
                    self.set_rate().await?;
                }
                _ = poll.tick(), if self.is_protecting || self.traffic.is_some() => self.poll().await?,
                _ = seeding.tick() => {
                    let plan = plans.borrow().clone();
                    if self.maintain(plan).await? {
                        // A full queue already has such a request.
                        _ = reapply.try_send(oneshot::channel().0);
                    }
                }
                _ = counters.tick(), if self.is_protecting && !self.collectors.is_empty() => self.export_counters().await?,
            }
        }
    }

    /// Seeds the flow table if that is due, and updates the warnings about the defences. Returns true if those have changed.
    async fn maintain(&self, plan: Arc<NodePlan>) -> anyhow::Result<bool> {
        let mut found = self.defences.warnings();
        let work = move |datapath: &mut Datapath| {
            datapath.seed_flow_table(std::time::Instant::now());
            found.extend(warnings::of_challenges(datapath, &plan));
            datapath.set_defence_warnings(found)
        };
        self.datapath.call(work).await
    }

    async fn poll(&mut self) -> anyhow::Result<()> {
        let flows = self.read().await?;
        let before = std::mem::replace(&mut self.polled_at, Instant::now());
        let elapsed = self.polled_at - before;
        if let Some(batch) = self.traffic.as_mut().and_then(|traffic| traffic.add(&flows, elapsed)) {
            // Each batch states the time that it covers, so a lost one does not distort the rates.
            _ = self
                .channels
                .traffic_batches
                .try_send(SampleBatch { traffic: Some(batch), ..SampleBatch::default() });
        }
        // The samples were taken before the packet rate was known, so the start of a flood keeps all of them.
        let leader_rate = self.budget.rate();
        self.budget.observe(flows.packets, &flows.samples, elapsed);
        self.set_rate().await?;
        if self.is_protecting {
            let mut flows = self.defend(flows, elapsed).await?;
            self.budget.thin(&mut flows.samples, leader_rate);
            self.export(flows, elapsed).await?;
        }
        Ok(())
    }

    fn is_connected(&self) -> bool {
        matches!(*self.channels.link.borrow(), LinkState::Connected(_))
    }

    /// Lends the samples to the guards.
    async fn defend(&mut self, flows: FlowSamples, elapsed: Duration) -> anyhow::Result<FlowSamples> {
        let (mut defences, has_leader) = (std::mem::take(&mut self.defences), self.is_connected());
        let tick = move |datapath: &mut Datapath| {
            defences.tick(datapath, &flows.samples, elapsed, has_leader);
            (defences, flows)
        };
        let (defences, flows) = self.datapath.call(tick).await?;
        self.channels.are_mitigations_needed.send_replace(defences.are_mitigations_needed);
        self.defences = defences;
        Ok(flows)
    }

    async fn read(&self) -> anyhow::Result<FlowSamples> {
        let read = self.datapath.call(|datapath| datapath.flow_samples()).await?;
        Ok(read.inspect_err(|error| tracing::warn!(%error, "cannot read flow samples")).unwrap_or_default())
    }

    async fn set_rate(&self) -> anyhow::Result<()> {
        let for_watchers = self.traffic.as_ref().map_or(0, TrafficBatcher::rate);
        let for_protection = self.budget.rate_for(self.defences.samples_per_second().unwrap_or(0));
        let rate = if self.is_protecting { for_protection } else { SamplingRate::uniform(for_watchers) };
        match self.datapath.call(move |datapath| datapath.set_sampling_rate(rate)).await? {
            Ok(()) => self.channels.stats.send_modify(|stats| stats.rate = rate.one_in),
            Err(error) => tracing::warn!(%error, "cannot set the sampling rate"),
        }
        Ok(())
    }

    /// Takes the samples of the last `elapsed`, and exports those whose reaction is known by now.
    async fn export(&mut self, flows: FlowSamples, elapsed: Duration) -> anyhow::Result<()> {
        let (FlowSamples { samples, lost, .. }, now) = (flows, Instant::now());
        self.waiting.add(samples, elapsed, now);
        let mut waiting = std::mem::take(&mut self.waiting);
        let observe = move |datapath: &mut Datapath| {
            (waiting.observe(now, |flow, age| datapath.reaction(flow, age)), waiting)
        };
        let (mut observed, waiting) = self.datapath.call(observe).await?;
        self.waiting = waiting;
        observed.iter_mut().for_each(|(sample, note)| self.defences.annotate(sample, note));
        let (samples, notes): (Vec<_>, Vec<_>) = observed.into_iter().unzip();
        self.exporter.add_flows(&samples, lost);
        self.notes.extend(notes);
        self.unreported_losses += lost;
        self.channels.stats.send_modify(|stats| {
            stats.exported += samples.len() as u64;
            stats.lost += lost;
        });
        let delay = if self.exporter.is_empty() { IDLE_INTERVAL } else { BATCH_DELAY };
        let can_report = self.is_connected() && self.channels.batches.capacity() > 0;
        let reports = if can_report { self.defences.take_reports() } else { Vec::new() };
        if self.notes.len() >= BATCH_SAMPLES
            || !reports.is_empty()
            || self.sent_at.is_none_or(|at| at.elapsed() >= delay)
        {
            self.send(reports);
        }
        Ok(())
    }

    async fn export_counters(&mut self) -> anyhow::Result<()> {
        let sampled = self.datapath.call(|datapath| datapath.sampled_interfaces()).await?;
        match self.netlink.facts_with(&Default::default()).await {
            Ok(facts) => {
                self.exporter.add_counters(facts.nics.iter().filter(|nic| sampled.contains(&nic.index)))
            }
            Err(error) => tracing::warn!(%error, "cannot read the interface counters for sFlow"),
        }
        Ok(())
    }

    fn send(&mut self, armed: Vec<String>) {
        self.sent_at = Some(Instant::now());
        let datagrams = self.exporter.finish(self.collectors.agent_address());
        let errors = self.collectors.send(&datagrams);
        let notes = std::mem::take(&mut self.notes);
        let samples = notes.len() as u64;
        let is_queued = self
            .channels
            .batches
            .try_send(FlowBatch { datagrams, lost: self.unreported_losses, notes, armed })
            .is_ok();
        self.unreported_losses = if is_queued { 0 } else { self.unreported_losses + samples };
        self.channels.stats.send_modify(|stats| {
            stats.collector_errors += errors;
            stats.unsent += if is_queued { 0 } else { samples };
        });
    }
}
