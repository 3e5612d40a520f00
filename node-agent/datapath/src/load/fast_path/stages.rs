//! Defines the fast path's handling of each pipeline stage.

use sluice_abi::{Config, FIRST_PROBE_PORT, FastPathRole, Feature, GUE_PORT, PROTOCOL_PORTS};
use sluice_plan::protocol::{ICMPV6, TCP, UDP};

use super::shape::protocol::{IGMP, IPIP, IPV6, OSPF, VRRP};

/// The duties of the generated code, besides the rules.
#[derive(Default)]
pub struct Stages {
    /// Packets with these protocols and destination ports defer, because a stage before the rules may take them.
    pub ports: Vec<(u8, u16)>,
    /// Packets of these other protocols defer likewise, except later fragments.
    pub protocols: Vec<u8>,
    /// ICMPv6 packets of these types defer likewise.
    pub icmpv6_types: Vec<u8>,
    /// Replies from the ports of control peers defer.
    pub defers_control_replies: bool,
    /// TCP resets defer, because they may answer a challenge.
    pub defers_resets: bool,
    /// Packets that the capture's expression matches defer.
    pub captures: bool,
    /// Packets that the flow sampler chooses defer.
    pub samples: bool,
    /// Dropped packets go to the drop stream while it is on.
    pub streams_drops: bool,
    /// Packets that the rules pass go to the balancer.
    pub balances: bool,
    /// Packets that the rules pass go to the armed rules.
    pub has_standby: bool,
    /// Rules may have counted a packet before it defers, so the pipeline needs the entry to resume at.
    pub resumes: bool,
    /// Several CPUs share each copy of the counters.
    pub has_counter_shards: bool,
}

impl Stages {
    /// Whether the ACKs that complete a handshake defer once the rules have passed them, because they earn their source trust.
    pub fn defers_handshakes(&self) -> bool {
        self.has_standby || self.defers_resets
    }

    /// Returns `None` if the program must not have a fast path.
    pub fn of(config: &Config) -> Option<Stages> {
        let mut stages = Stages { has_counter_shards: config.has_counter_shards != 0, ..Stages::default() };
        for feature in config.enabled() {
            match feature.fast_path() {
                FastPathRole::Unaffected => {}
                FastPathRole::Handled => stages.handle(feature, config)?,
                FastPathRole::Disables => return None,
            }
        }
        (!config.has_unknown_features()).then_some(stages)
    }

    fn handle(&mut self, feature: Feature, config: &Config) -> Option<()> {
        match feature {
            Feature::Failsafe => {
                self.ports.extend(config.failsafe_ports.iter().map(|kept| (kept.protocol, kept.port)));
                self.ports.extend(PROTOCOL_PORTS.map(|port| (UDP, port)));
                self.protocols.extend([IGMP, ICMPV6, OSPF, VRRP]);
                // Multicast listener discovery and neighbour discovery.
                self.icmpv6_types.extend((130..=137).chain([143]));
                self.defers_control_replies = true;
            }
            Feature::Balancer => {
                self.ports.push((UDP, GUE_PORT));
                self.ports.extend((FIRST_PROBE_PORT..=u16::MAX).flat_map(|port| [(TCP, port), (UDP, port)]));
                self.protocols.extend([IPIP, IPV6]);
                self.balances = true;
            }
            Feature::Challenge => self.defers_resets = true,
            Feature::Standby => self.has_standby = true,
            Feature::Capture => self.captures = true,
            Feature::Sampling => self.samples = true,
            Feature::DropStream => self.streams_drops = true,
            Feature::Continuing => self.resumes = true,
            // These belong to single entries. Each such entry becomes a rule that acts, or that defers at that entry.
            Feature::Entries
            | Feature::Straight
            | Feature::Limits
            | Feature::Bans
            | Feature::Marks
            | Feature::Checks
            | Feature::Steering
            | Feature::Sets
            | Feature::Established
            | Feature::Connections
            | Feature::FlowTable => {}
            // The compiled code that the fast path copies or calls checks these itself.
            Feature::RemoteEnds | Feature::Deliveries | Feature::TestClock => {}
            // The generator has no code for these, so a wrong role costs only speed.
            Feature::Large | Feature::Egress | Feature::VlanMetadata => return None,
        }
        Some(())
    }
}
