//! Reads the kernel's flow samples. While the plan has an XdpProtection, they go to the operator and the collectors as sFlow.
//! The node also arms its own defences from them. While a user watches the traffic, a few of them also go to that user.
//!
//! The sampler has its own thread, so neither a program that loads nor a busy runtime delays it.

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
mod upkeep;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_abi::SamplingRate;
use sluice_client::LinkState;
use sluice_datapath::{DefenceHandle, FlowSamples};
use sluice_netdev::Netlink;
use sluice_plan::{FilterPart, NodePlan};
use sluice_problem::Problem;
use sluice_proto::v1::{FlowBatch, SampleBatch, SampleNote};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout_at};

use crate::datapath_thread::DatapathHandle;
use budget::Budget;
use collectors::Collectors;
use exporter::Exporter;
pub use lease::TrafficLease;
use reactions::PendingSamples;
use standby::Defences;
use traffic::TrafficBatcher;

/// How often the ring is read and the rate adapted.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A batch is sent when it has this many samples, or after this time. That bounds the messages of a large, quiet fleet.
const BATCH_SAMPLES: usize = 32;
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// An idle node sends an empty batch this often. The operator then knows that its next samples are new traffic.
const IDLE_INTERVAL: Duration = Duration::from_secs(4);
/// The sampler sleeps when it has seen no packet of a new flow for this long. That exceeds every wait for the node's reaction.
const SLEEP_AFTER: Duration = Duration::from_secs(5);
/// A sleeping sampler wakes at the first sample, or after this time.
const MAX_SLEEP: Duration = Duration::from_secs(1);
const COUNTERS_INTERVAL: Duration = Duration::from_secs(20);

/// Totals since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SamplerStats {
    /// The current N of 1:N; 0 while nothing is sampled.
    pub rate: u32,
    pub exported: u64,
    /// Samples that were lost because the kernel's ring was full.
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
    pub is_loading_mitigation: watch::Receiver<bool>,
    pub link: watch::Receiver<LinkState>,
    /// True while the plan's mitigations drop a flood that the node does not want.
    pub are_mitigations_needed: watch::Sender<bool>,
}

pub struct Sampler {
    kernel: DefenceHandle,
    netlink: Netlink,
    channels: SamplerChannels,
    defences: Defences,
    /// Whether the plan has an XdpProtection.
    is_protecting: bool,
    /// Set while a user watches the traffic.
    traffic: Option<TrafficBatcher>,
    polled_at: Instant,
    awake_until: Instant,
    warnings: watch::Sender<Vec<(String, Problem)>>,
    budget: Budget,
    exporter: Exporter,
    collectors: Collectors,
    pending: PendingSamples,
    /// One for each flow sample in the exporter.
    notes: Vec<SampleNote>,
    /// Losses that the operator has not been told about.
    unreported_losses: u64,
    /// `None` until the first batch of a protection.
    sent_at: Option<Instant>,
}

impl Sampler {
    pub fn new(kernel: DefenceHandle, netlink: Netlink, channels: SamplerChannels) -> Sampler {
        Sampler {
            kernel,
            netlink,
            channels,
            defences: Defences::default(),
            is_protecting: false,
            traffic: None,
            polled_at: Instant::now(),
            awake_until: Instant::now(),
            warnings: watch::Sender::default(),
            budget: Budget::default(),
            exporter: Exporter::new(),
            collectors: Collectors::default(),
            pending: PendingSamples::default(),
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
        self,
        datapath: DatapathHandle,
        plans: watch::Receiver<Arc<NodePlan>>,
        is_watched: watch::Receiver<bool>,
        reapply: mpsc::Sender<oneshot::Sender<()>>,
    ) -> anyhow::Result<()> {
        let upkeep = upkeep::run(datapath.clone(), plans.clone(), self.warnings.subscribe(), reapply);
        let (mut result_tx, result_rx) = oneshot::channel();
        let work = move || {
            // The data plane turns sampling off when its last handle is gone.
            let _datapath = datapath;
            let follow = async {
                tokio::select! {
                    () = self.follow(plans, is_watched) => {}
                    () = result_tx.closed() => {}
                }
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let outcome = runtime.map(|runtime| runtime.block_on(follow));
            _ = result_tx.send(outcome);
        };
        std::thread::Builder::new().name("sampler".into()).spawn(work).context("starting the sampler")?;
        tokio::select! {
            result = result_rx => result.context("the sampler panicked")?.context("starting the sampler"),
            result = upkeep => result,
        }
    }

    async fn follow(
        mut self,
        mut plans: watch::Receiver<Arc<NodePlan>>,
        mut is_watched: watch::Receiver<bool>,
    ) {
        let mut counters = interval(COUNTERS_INTERVAL);
        counters.set_missed_tick_behavior(MissedTickBehavior::Delay);
        plans.mark_changed();
        loop {
            let is_asleep = self.traffic.is_none() && self.polled_at > self.awake_until;
            let is_sampling = self.is_protecting || self.traffic.is_some();
            tokio::select! {
                changed = plans.changed() => {
                    let Ok(()) = changed else { return };
                    if is_asleep {
                        self.wake();
                    }
                    self.awake_until = Instant::now() + SLEEP_AFTER;
                    let plan = plans.borrow_and_update().clone();
                    self.set_plan(&plan);
                }
                Ok(()) = is_watched.changed() => {
                    // The first batch must not cover the time before the watch.
                    self.traffic = None;
                    self.poll();
                    self.traffic = is_watched.borrow_and_update().then(TrafficBatcher::new);
                    self.set_rate();
                }
                () = sleep_until(self.polled_at + POLL_INTERVAL), if !is_asleep && is_sampling => self.poll(),
                sample_arrival = timeout_at(self.polled_at + MAX_SLEEP, first_sample(&self.kernel)), if is_asleep && self.is_protecting => {
                    self.wake();
                    if sample_arrival.is_ok() {
                        // The sampler stays awake for one poll, which reads the sample.
                        self.awake_until = self.polled_at;
                    }
                }
                _ = counters.tick(), if self.is_protecting && !self.collectors.is_empty() => self.export_counters().await,
            }
        }
    }

    fn set_plan(&mut self, plan: &NodePlan) {
        self.is_protecting = plan.filters.parts.iter().any(FilterPart::is_sampled);
        self.pending.is_mitigating = plan.filters.parts.iter().any(|part| part.spares_flows);
        self.budget.set_limit(plan.sampling.samples_per_second);
        self.collectors.set_addresses(&plan.sampling.collectors);
        self.exporter.set_plan(plan);
        self.defences.set_plan(plan);

        if !self.is_protecting {
            self.sent_at = None;
            self.defend(&FlowSamples::default(), Instant::now());
        }
        self.set_rate();
    }

    /// Replays the empty polls that were skipped during sleep, so that sleeping does not affect the guards or the budget.
    fn wake(&mut self) {
        // A longer pause was a stall, so its samples are still in the ring.
        if self.polled_at.elapsed() > MAX_SLEEP + 2 * POLL_INTERVAL {
            return self.poll();
        }
        while self.polled_at.elapsed() >= POLL_INTERVAL {
            self.budget.observe(0, &[], POLL_INTERVAL);
            self.defend(&FlowSamples::default(), self.polled_at + POLL_INTERVAL);
        }
        self.set_rate();
        if self.is_protecting {
            self.export(FlowSamples::default(), Duration::ZERO);
        }
    }

    /// Reads the kernel's samples, adapts the sampling rate, and passes the samples to the watchers, the guards and the exporter.
    fn poll(&mut self) {
        let mut flows = self.kernel.flow_samples().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read flow samples");
            FlowSamples::default()
        });
        let now = Instant::now();
        let elapsed = now - self.polled_at;

        let has_new_flow =
            flows.samples.iter().any(|sample| sample.flow.is_none_or(|flow| !flow.was_wanted()));
        let is_over_budget = self.budget.rate().one_in > 1;
        if has_new_flow || self.defences.is_active() || is_over_budget {
            self.awake_until = now + SLEEP_AFTER;
        }

        if let Some(traffic) = &mut self.traffic
            && let Some(batch) = traffic.add(&flows, elapsed)
        {
            // Each batch states the time that it covers, so a lost one does not distort the rates.
            _ = self
                .channels
                .traffic_batches
                .try_send(SampleBatch { traffic: Some(batch), ..SampleBatch::default() });
        }

        // The samples were taken before the packet rate was known, so the start of a flood keeps all of them.
        let leader_rate = self.budget.rate();
        self.budget.observe(flows.packets, &flows.samples, elapsed);
        self.set_rate();
        if self.is_protecting {
            self.defend(&flows, now);
            self.budget.thin(&mut flows.samples, leader_rate);
            self.export(flows, elapsed);
        }
        self.polled_at = now;
    }

    fn is_connected(&self) -> bool {
        matches!(*self.channels.link.borrow(), LinkState::Connected(_))
    }

    /// Gives the guards the samples from the last poll until `now`.
    fn defend(&mut self, flows: &FlowSamples, now: Instant) {
        let interval = self.polled_at.into_std()..now.into_std();
        self.polled_at = now;
        let has_leader = self.is_connected();
        if *self.channels.is_loading_mitigation.borrow() {
            self.defences.has_new_mitigation = true;
        }

        self.defences.tick(&self.kernel, &flows.samples, interval, has_leader);
        self.channels.are_mitigations_needed.send_replace(self.defences.are_mitigations_needed);
        self.warnings.send_replace(self.defences.warnings());
    }

    fn set_rate(&self) {
        let for_watchers = self.traffic.as_ref().map_or(0, TrafficBatcher::rate);
        let for_protection = self.budget.rate_for(self.defences.samples_per_second().unwrap_or(0));
        let rate = if self.is_protecting { for_protection } else { SamplingRate::uniform(for_watchers) };
        match self.kernel.set_sampling_rate(rate) {
            Ok(()) => self.channels.stats.send_modify(|stats| stats.rate = rate.one_in),
            Err(error) => tracing::warn!(%error, "cannot set the sampling rate"),
        }
    }

    /// Takes the samples of the last `elapsed`, and exports those whose reaction is known by now.
    fn export(&mut self, flows: FlowSamples, elapsed: Duration) {
        let FlowSamples { samples, lost, .. } = flows;
        let now = Instant::now();
        self.pending.add(samples, elapsed, now);
        let view = self.kernel.view();
        let mut observed = self.pending.observe(now, |flow, age| view.reaction(flow, age));
        for (sample, note) in &mut observed {
            self.defences.annotate(sample, note);
        }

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
        let is_batch_full = self.notes.len() >= BATCH_SAMPLES;
        if is_batch_full || !reports.is_empty() || self.sent_at.is_none_or(|at| at.elapsed() >= delay) {
            self.send(reports);
        }
    }

    async fn export_counters(&mut self) {
        let sampled = &self.kernel.view().sampled_interfaces;
        match self.netlink.facts_with(&Default::default(), |_, nic| sampled.contains(&nic.index)).await {
            Ok(facts) => {
                self.exporter.add_counters(facts.nics.iter().filter(|nic| sampled.contains(&nic.index)))
            }
            Err(error) => tracing::warn!(%error, "cannot read the interface counters for sFlow"),
        }
    }

    /// Sends the exported samples to the collectors and to the operator. `armed` holds the guards' encoded reports.
    fn send(&mut self, armed: Vec<String>) {
        self.sent_at = Some(Instant::now());
        let datagrams = self.exporter.finish(self.collectors.agent_address());
        let errors = self.collectors.send(&datagrams);
        let notes = std::mem::take(&mut self.notes);
        let samples = notes.len() as u64;
        let loads = self.defences.take_load_reports();
        let batch = FlowBatch { datagrams, lost: self.unreported_losses, notes, armed, loads };

        let mut unsent = 0;
        if self.channels.batches.try_send(batch).is_ok() {
            self.unreported_losses = 0;
        } else {
            self.unreported_losses += samples;
            unsent = samples;
        }
        self.channels.stats.send_modify(|stats| {
            stats.collector_errors += errors;
            stats.unsent += unsent;
        });
    }
}

/// Waits until the ring has a sample. If it cannot be watched, the sampler keeps polling.
#[expect(deprecated, reason = "the replacement is unsafe, and an OwnedFd stays open as both require")]
async fn first_sample(kernel: &DefenceHandle) {
    if let Ok(ring) = AsyncFd::with_interest(kernel.ring(), Interest::READABLE) {
        _ = ring.readable().await;
    }
}
