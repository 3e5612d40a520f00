//! Estimates the top sources, targets and ports of all received traffic from weighted samples.

use std::collections::{HashMap, HashSet, VecDeque};
use std::net::IpAddr;

use etherparse::{LaxNetSlice, LaxSlicedPacket, TransportSlice};
use sluice_proto::v1::{TrafficBatch, TrafficSample};

use super::rates::{BITS_PER_BYTE, CounterKey, qualified_name};
use super::sources::{MAX_RULE_SAMPLES, MAX_SOURCES, MIN_SAMPLES_FOR_ESTIMATE, WINDOW_MS};
use crate::drops::packet::summary;
use crate::live::view::{AllTraffic, RuleSample, Talker};

/// Limits the memory for a large fleet. The window is shorter while this limit applies.
const MAX_SAMPLES: usize = 200_000;

#[derive(Default)]
pub struct TrafficSamples {
    /// Oldest first.
    batches: VecDeque<Batch>,
    samples: usize,
}

struct Batch {
    received_ms: i64,
    node: String,
    /// The time during which the node took these samples.
    seconds: f64,
    samples: Vec<Sample>,
}

struct Sample {
    /// `None` if the packet is not IP.
    addresses: Option<Addresses>,
    port: String,
    raw: TrafficSample,
}

#[derive(Clone, Copy)]
struct Addresses {
    source: IpAddr,
    destination: IpAddr,
}

/// An estimate of the packets that some samples stand for.
#[derive(Default)]
struct Volume {
    packets: f64,
    bytes: f64,
}

#[derive(Default)]
struct VolumeByVerdict {
    passed: Volume,
    dropped: Volume,
}

impl TrafficSamples {
    pub fn add(&mut self, now_ms: i64, node: &str, batch: TrafficBatch) {
        self.samples += batch.samples.len();
        self.batches.push_back(Batch {
            received_ms: now_ms,
            node: node.to_owned(),
            seconds: f64::from(batch.covered_ms.max(1)) / 1000.0,
            samples: batch.samples.into_iter().map(Sample::new).collect(),
        });
        while self.samples > MAX_SAMPLES
            && let Some(oldest) = self.batches.pop_front()
        {
            self.samples -= oldest.samples.len();
        }
    }

    pub fn expire(&mut self, now_ms: i64) {
        self.batches.retain(|batch| (now_ms - WINDOW_MS..=now_ms).contains(&batch.received_ms));
        self.samples = self.batches.iter().map(|batch| batch.samples.len()).sum();
    }

    /// Returns the mean length of the passed frames on each node that has samples. If a flood takes all samples of a node, the
    /// dropped frames stand in.
    pub fn mean_lengths(&self) -> HashMap<&str, f64> {
        let mut volumes = HashMap::<&str, VolumeByVerdict>::new();
        for (batch, Sample { raw, .. }) in self.all() {
            let of_node = volumes.entry(&batch.node).or_default();
            let volume = if raw.dropped { &mut of_node.dropped } else { &mut of_node.passed };
            volume.packets += f64::from(raw.weight);
            volume.bytes += f64::from(raw.weight) * f64::from(raw.length);
        }

        let mut means = HashMap::new();
        for (node, VolumeByVerdict { passed, dropped }) in volumes {
            let volume = if passed.packets > 0.0 { passed } else { dropped };
            if volume.packets > 0.0 {
                means.insert(node, volume.bytes / volume.packets);
            }
        }
        means
    }

    /// Returns the latest packets that the counter's rule decided and did not drop.
    pub fn latest_passed_by(&self, counter: &CounterKey) -> Vec<RuleSample> {
        let passed = self.all().rev().filter(|(_, Sample { raw, .. })| {
            !raw.dropped
                && raw.name == counter.rule
                && raw.kind == counter.kind
                && qualified_name(&raw.namespace, &raw.policy) == counter.policy
        });
        let shown = passed.take(MAX_RULE_SAMPLES).map(|(batch, Sample { raw, .. })| RuleSample {
            time_ms: batch.received_ms,
            node: batch.node.clone(),
            packet: summary(&raw.packet, raw.length),
        });
        shown.collect()
    }

    /// Returns the busiest sources, targets and ports.
    ///
    /// A backend samples a balanced packet again after it has removed the tunnel header. Only the balancer's samples count.
    pub fn top(&self, is_backend: impl Fn(&str) -> bool) -> AllTraffic {
        let balanced_services: HashSet<_> = self
            .all()
            .filter(|(_, sample)| sample.is_balanced())
            .filter_map(|(_, sample)| sample.service())
            .collect();
        let mut seconds_by_node = HashMap::<&str, f64>::new();
        for batch in &self.batches {
            *seconds_by_node.entry(&batch.node).or_default() += batch.seconds;
        }

        let mut rated = Vec::new();
        for (batch, sample) in self.all() {
            // A node can be both balancer and backend, and its dropped packets may have come directly from the client.
            let is_repeated = !sample.raw.dropped
                && !sample.is_balanced()
                && sample.service().is_some_and(|service| balanced_services.contains(&service))
                && is_backend(batch.node.as_str());
            if !is_repeated {
                let pps = f64::from(sample.raw.weight) / seconds_by_node[batch.node.as_str()];
                rated.push((sample, pps));
            }
        }
        AllTraffic {
            samples: self.samples,
            sources: rank(&rated, |sample| Some(sample.addresses?.source)),
            targets: rank(&rated, |sample| Some(sample.addresses?.destination)),
            ports: rank(&rated, |sample| Some(&sample.port)),
        }
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = (&Batch, &Sample)> {
        self.batches.iter().flat_map(|batch| batch.samples.iter().map(move |sample| (batch, sample)))
    }
}

impl Sample {
    fn new(raw: TrafficSample) -> Sample {
        let sliced = LaxSlicedPacket::from_ethernet(&raw.packet).ok();
        let addresses = match sliced.as_ref().and_then(|sliced| sliced.net.as_ref()) {
            Some(LaxNetSlice::Ipv4(ip)) => Some(Addresses {
                source: ip.header().source_addr().into(),
                destination: ip.header().destination_addr().into(),
            }),
            Some(LaxNetSlice::Ipv6(ip)) => Some(Addresses {
                source: ip.header().source_addr().into(),
                destination: ip.header().destination_addr().into(),
            }),
            Some(LaxNetSlice::Arp(_)) | None => None,
        };
        let port = sliced.as_ref().and_then(port).unwrap_or_else(|| "not IP".to_owned());
        drop(sliced);
        Sample { addresses, port, raw }
    }

    /// Whether a load balancer chose a backend for the packet.
    fn is_balanced(&self) -> bool {
        !self.raw.dropped && self.raw.kind == "XdpLoadBalancer"
    }

    /// Returns the destination address, with the protocol and port.
    fn service(&self) -> Option<(IpAddr, &str)> {
        Some((self.addresses?.destination, self.port.as_str()))
    }
}

/// Returns the protocol of an IP packet, with its destination port if it has one.
fn port(packet: &LaxSlicedPacket<'_>) -> Option<String> {
    let payload = packet.ip_payload()?;
    Some(match &packet.transport {
        Some(TransportSlice::Tcp(tcp)) => format!("TCP {}", tcp.destination_port()),
        Some(TransportSlice::Udp(udp)) => format!("UDP {}", udp.destination_port()),
        _ if payload.fragmented => "fragments".to_owned(),
        _ => match payload.ip_number.keyword_str() {
            Some(keyword) => keyword.to_owned(),
            None => format!("protocol {}", payload.ip_number.0),
        },
    })
}

/// Groups the samples, each with its packets per second, and returns the largest groups.
fn rank<'a, K>(rated: &[(&'a Sample, f64)], key: impl Fn(&'a Sample) -> Option<K>) -> Vec<Talker>
where
    K: std::hash::Hash + Ord + ToString,
{
    #[derive(Default)]
    struct Group {
        samples: usize,
        pps: f64,
        bps: f64,
        dropped_pps: f64,
    }

    let mut groups = HashMap::<K, Group>::new();
    for &(sample, pps) in rated {
        let Some(key) = key(sample) else { continue };
        let group = groups.entry(key).or_default();
        group.samples += 1;
        group.pps += pps;
        group.bps += pps * f64::from(sample.raw.length) * BITS_PER_BYTE;
        if sample.raw.dropped {
            group.dropped_pps += pps;
        }
    }

    let is_estimated = |group: &Group| group.samples >= MIN_SAMPLES_FOR_ESTIMATE;
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by(|(a_key, a), (b_key, b)| {
        is_estimated(b).cmp(&is_estimated(a)).then(b.pps.total_cmp(&a.pps)).then(a_key.cmp(b_key))
    });
    let largest = groups.iter().take(MAX_SOURCES).map(|(key, group)| Talker {
        name: key.to_string(),
        origin: None,
        samples: group.samples,
        estimated_pps: is_estimated(group).then_some(group.pps),
        estimated_bps: is_estimated(group).then_some(group.bps),
        dropped_share: if group.pps > 0.0 { group.dropped_pps / group.pps } else { 0.0 },
    });
    largest.collect()
}
