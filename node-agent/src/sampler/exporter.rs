//! Converts flow samples and interface counters into sFlow samples, and keeps the totals that sFlow needs for each interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_datapath::{CounterNames, FlowSample, SampleVerdict, SlotKey};
use sluice_netdev::Nic;
use sluice_plan::NodePlan;
use sluice_sflow::{CounterSample, DiscardSample, Encoder, Header, Output, discard_reason};

/// Discarded-packet samples per second. The flow samples of dropped packets are not limited.
const DISCARDS_PER_SECOND: u32 = 50;

pub struct Exporter {
    encoder: Encoder,
    started: Instant,
    interfaces: BTreeMap<u32, Totals>,
    /// Lost samples. The kernel does not count them by interface, so the next sample's interface gets them.
    unassigned_losses: u32,
    /// Policy names by uid.
    policies: BTreeMap<String, String>,
    filters: BTreeSet<String>,
    rate_limits: BTreeSet<SlotKey>,
    second_started: Instant,
    /// The discarded-packet samples since `second_started`.
    discards_this_second: u32,
}

/// The 32-bit totals of one interface, which wrap.
#[derive(Default)]
struct Totals {
    flows: u32,
    pool: u32,
    lost: u32,
    discards: u32,
    unreported_discards: u32,
    counters: u32,
}

/// Adds to a wrapping total, and returns its new value.
fn add(total: &mut u32, amount: u32) -> u32 {
    *total = total.wrapping_add(amount);
    *total
}

impl Exporter {
    pub fn new() -> Exporter {
        Exporter {
            encoder: Encoder::default(),
            started: Instant::now(),
            interfaces: BTreeMap::new(),
            unassigned_losses: 0,
            policies: BTreeMap::new(),
            filters: BTreeSet::new(),
            rate_limits: BTreeSet::new(),
            second_started: Instant::now(),
            discards_this_second: 0,
        }
    }

    pub fn set_plan(&mut self, plan: &NodePlan) {
        let filters = plan.filters.parts.iter().map(|part| &part.policy);
        self.filters = filters.clone().map(|policy| policy.uid.clone()).collect();
        let policies = filters.chain(plan.balancers.parts.iter().map(|part| &part.policy));
        self.policies = policies.map(|policy| (policy.uid.clone(), policy.name.clone())).collect();
        // Only sampled plans pay for the names of all counters.
        let is_sampled = plan.filters.parts.iter().any(|part| part.is_sampled());
        if is_sampled && let Ok(names) = CounterNames::of(plan) {
            self.rate_limits = names.limiting();
        } else {
            self.rate_limits.clear();
        }
    }

    pub fn add_flows(&mut self, samples: &[FlowSample], lost: u64) {
        add(&mut self.unassigned_losses, lost as u32);
        if self.second_started.elapsed() >= Duration::from_secs(1) {
            self.second_started = Instant::now();
            self.discards_this_second = 0;
        }
        for sample in samples {
            self.add_flow(sample);
        }
    }

    fn add_flow(&mut self, sample: &FlowSample) {
        let FlowSample { ifindex: interface, rate, .. } = *sample;
        let name = |owner: &SlotKey| {
            format!("{}/{}", self.policies.get(&owner.policy).unwrap_or(&owner.policy), owner.name)
        };
        let acl = sample.owner.as_ref().map(name);
        let header = Header::ethernet(&sample.bytes, sample.length, acl.as_deref());
        let output = self.output(sample);

        let totals = self.interfaces.entry(interface).or_default();
        let lost = std::mem::take(&mut self.unassigned_losses);
        let sequence = add(&mut totals.flows, 1);
        let drops = add(&mut totals.lost, lost);
        let pool = add(&mut totals.pool, rate.wrapping_mul(lost.wrapping_add(1)));
        self.encoder.flow(&sluice_sflow::FlowSample {
            sequence,
            interface,
            rate,
            pool,
            drops,
            output,
            header,
        });

        let Output::Discarded(reason) = output else { return };
        if self.discards_this_second >= DISCARDS_PER_SECOND {
            add(&mut totals.unreported_discards, rate);
            return;
        }
        self.discards_this_second += 1;
        // The sample stands for `rate` packets, and reports one of them.
        let drops = add(&mut totals.unreported_discards, rate - 1);
        let sequence = add(&mut totals.discards, 1);
        self.encoder.discard(&DiscardSample { sequence, interface, drops, reason, header });
    }

    fn output(&self, sample: &FlowSample) -> Output {
        match (sample.verdict, &sample.owner) {
            (SampleVerdict::Pass, _) => Output::Local,
            // The program does not record which interface the balancer chose.
            (SampleVerdict::Forward, _) => Output::Interface(0),
            (SampleVerdict::Drop, Some(rule)) if self.rate_limits.contains(rule) => {
                Output::Discarded(discard_reason::RATE_LIMIT)
            }
            (SampleVerdict::Drop, Some(rule)) if self.filters.contains(&rule.policy) => {
                Output::Discarded(discard_reason::ACL)
            }
            (SampleVerdict::Drop, _) => Output::Discarded(discard_reason::UNKNOWN),
        }
    }

    /// `nics` are all sampled interfaces. The totals of the others are forgotten.
    pub fn add_counters<'a>(&mut self, nics: impl Iterator<Item = &'a Nic>) {
        let mut previous_totals = std::mem::take(&mut self.interfaces);
        for nic in nics {
            let mut totals = previous_totals.remove(&nic.index).unwrap_or_default();
            let traffic = nic.traffic;
            self.encoder.counters(&CounterSample {
                sequence: add(&mut totals.counters, 1),
                interface: nic.index,
                name: &nic.name,
                speed: u64::from(nic.speed_mbps.unwrap_or(0)) * 1_000_000,
                is_up: nic.up,
                in_octets: traffic.rx_bytes,
                in_unicast: traffic.rx_packets.wrapping_sub(traffic.rx_multicast) as u32,
                in_multicast: traffic.rx_multicast as u32,
                in_discards: nic.rx_dropped as u32,
                in_errors: nic.rx_errors as u32,
                out_octets: traffic.tx_bytes,
                out_packets: traffic.tx_packets as u32,
                out_discards: traffic.tx_dropped as u32,
                out_errors: traffic.tx_errors as u32,
            });
            self.interfaces.insert(nic.index, totals);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.encoder.is_empty()
    }

    /// Returns the datagrams of everything that was added since the previous call.
    pub fn finish(&mut self, agent: IpAddr) -> Vec<Vec<u8>> {
        self.encoder.finish(agent, self.started.elapsed().as_millis() as u32)
    }
}
