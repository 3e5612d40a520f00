//! Writes samples of dropped packets to the agent's log, within a fixed rate.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_datapath::DroppedPacket;
use sluice_flood::mine::Packet;
use sluice_plan::NodePlan;

/// The log gets this many lines in each period, which is 20 per second. journald's default limit is 333 per second.
const LINES_PER_PERIOD: u32 = 200;
const PERIOD: Duration = Duration::from_secs(10);
/// One remote address gets this many lines in a period.
const LINES_PER_PEER: u32 = 5;
/// Addresses that already have a line share this many of a period's lines. The rest is for the first line of each address.
const LINES_FOR_REPEATS: u32 = LINES_PER_PERIOD / 4;

pub struct DropLog {
    period_end: Instant,
    lines: u32,
    repeats: u32,
    /// The lines of this period, by remote address. Frames without IP share the key `None`.
    lines_by_peer: HashMap<Option<IpAddr>, u32>,
    /// An estimate of this period's packets that have no line.
    unlogged_packets: u64,
}

impl DropLog {
    pub fn new(now: Instant) -> DropLog {
        DropLog {
            period_end: now + PERIOD,
            lines: 0,
            repeats: 0,
            lines_by_peer: HashMap::new(),
            unlogged_packets: 0,
        }
    }

    /// Logs the packets that fit into the limits. Call it regularly, even without packets, so that it reports the end of each period.
    pub fn write(&mut self, packets: &[DroppedPacket], plan: &NodePlan, now: Instant) {
        if now >= self.period_end {
            if self.unlogged_packets > 0 {
                tracing::info!(target: "drops", packets = self.unlogged_packets, "further packets were not logged");
            }
            *self = DropLog::new(now);
        }
        let unlogged = unlogged_rules(plan);
        for dropped in packets {
            if unlogged.contains(&(&dropped.owner.policy, &dropped.owner.name)) {
                continue;
            }
            let packet = Packet::parse(&dropped.bytes, dropped.length);
            let peer = packet
                .as_ref()
                .map(|packet| if dropped.is_outgoing { packet.destination() } else { packet.source() });
            let represented_packets = u64::from(dropped.weight);
            let has_line = self.take_line(peer);
            if has_line {
                log(dropped, packet.as_ref(), plan);
                self.unlogged_packets += represented_packets.saturating_sub(1);
            } else {
                self.unlogged_packets += represented_packets;
            }
        }
    }

    /// Counts another line for the peer. Returns false, and counts nothing, if a limit of this period is reached.
    fn take_line(&mut self, peer: Option<IpAddr>) -> bool {
        if self.lines >= LINES_PER_PERIOD {
            return false;
        }
        let peer_lines = self.lines_by_peer.entry(peer).or_default();
        if *peer_lines > 0 {
            if *peer_lines >= LINES_PER_PEER || self.repeats >= LINES_FOR_REPEATS {
                return false;
            }
            self.repeats += 1;
        }
        *peer_lines += 1;
        self.lines += 1;
        true
    }
}

/// Returns the filter's uid and the name of each rule with `log: false`.
fn unlogged_rules(plan: &NodePlan) -> HashSet<(&String, &String)> {
    let mut rules = HashSet::new();
    for filter in &plan.filters.parts {
        let names = filter.unlogged.iter().filter_map(|position| filter.rules.get(usize::from(*position)));
        rules.extend(names.map(|name| (&filter.policy.uid, name)));
    }
    rules
}

fn log(dropped: &DroppedPacket, packet: Option<&Packet>, plan: &NodePlan) {
    let filters = plan.filters.parts.iter().map(|part| &part.policy);
    let mut policies = filters.chain(plan.balancers.parts.iter().map(|part| &part.policy));
    let uid = &dropped.owner.policy;
    let policy = policies.find(|policy| policy.uid == *uid).map_or(uid, |policy| &policy.name);
    let message = if dropped.is_audited { "packet would be dropped" } else { "packet dropped" };
    tracing::info!(
        target: "drops",
        interface = dropped.interface,
        direction = if dropped.is_outgoing { "Out" } else { "In" },
        source = packet.map(|packet| tracing::field::display(packet.source())),
        destination = packet.map(|packet| tracing::field::display(packet.destination())),
        protocol = packet.map(Packet::protocol),
        source_port = packet.and_then(Packet::source_port),
        destination_port = packet.and_then(Packet::destination_port),
        length = dropped.length,
        policy,
        rule = dropped.owner.name,
        "{message}"
    );
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::SystemTime;

    use sluice_datapath::SlotKey;
    use sluice_plan::{FilterPart, PolicyRef};

    use super::*;

    fn admitted(log: &mut DropLog, hosts: impl Iterator<Item = u32>) -> u32 {
        hosts.map(|host| u32::from(log.take_line(Some(Ipv4Addr::from_bits(host).into())))).sum()
    }

    #[test]
    fn noisy_sources_leave_lines_for_the_others() {
        let mut log = DropLog::new(Instant::now());
        assert_eq!(admitted(&mut log, std::iter::repeat_n(0, 2_000)), LINES_PER_PEER);
        admitted(&mut log, (1..100).cycle().take(2_000));
        assert_eq!(admitted(&mut log, 1_000..1_020), 20);
    }

    #[test]
    fn an_unlogged_rule_takes_no_lines_and_is_not_counted_as_left_out() {
        let mut plan = NodePlan::default();
        plan.filters.parts.push(FilterPart {
            policy: PolicyRef { uid: "edge".into(), ..PolicyRef::default() },
            interfaces: Default::default(),
            attach: Default::default(),
            hook: Default::default(),
            audit: false,
            first: 0,
            end: 2,
            rules: vec!["ssh".into(), "noise".into()],
            spares_flows: false,
            unlogged: vec![1],
        });
        for (policy, rule, lines) in [("edge", "noise", 0), ("edge", "ssh", 1), ("other", "noise", 1)] {
            let dropped = DroppedPacket {
                time: SystemTime::UNIX_EPOCH,
                owner: SlotKey { policy: policy.into(), name: rule.into() },
                by_balancer: false,
                is_audited: false,
                is_outgoing: false,
                interface: "eth0".into(),
                length: 60,
                weight: 1,
                bytes: vec![0; 60],
            };
            let mut log = DropLog::new(Instant::now());
            log.write(&[dropped], &plan, Instant::now());
            assert_eq!((log.lines, log.unlogged_packets), (lines, 0), "{policy}/{rule}");
        }
    }

    #[test]
    fn a_flood_from_forged_sources_stays_within_the_rate() {
        let start = Instant::now();
        let mut log = DropLog::new(start);
        assert_eq!(admitted(&mut log, 0..10_000), LINES_PER_PERIOD);
        assert_eq!(log.lines_by_peer.len(), LINES_PER_PERIOD as usize);
        log.write(&[], &NodePlan::default(), start + PERIOD);
        assert_eq!(admitted(&mut log, 0..1), 1);
    }
}
