//! Tests the FlowSpec rules of a known flood against the samples that a router must not drop.

use ipnet::IpNet;
use sluice_plan::FlowRule;

use crate::detect::baseline::Baseline;
use crate::mine::{Packet, Pattern};

/// The rules of one pattern, or the reason why they are unsafe.
pub type FlowSpecVerdict = Result<Vec<FlowRule>, String>;

/// Returns one verdict for each pattern.
pub(crate) fn judge(target: IpNet, patterns: &[Pattern], baseline: &Baseline) -> Vec<FlowSpecVerdict> {
    let rules = patterns.iter().map(|pattern| pattern.flow_rules(target).map_err(str::to_owned));
    let mut verdicts: Vec<_> = rules.collect();
    for packet in baseline.ordinary() {
        protect(&mut verdicts, patterns, packet);
    }
    verdicts
}

/// Rejects the rules that match this packet.
///
/// The next packet of a wanted flow may have another length.
/// A rule's lengths therefore spare such a flow only if its pattern is unmistakable.
pub(crate) fn protect(verdicts: &mut [FlowSpecVerdict], patterns: &[Pattern], packet: &Packet) {
    for (verdict, pattern) in verdicts.iter_mut().zip(patterns) {
        let Ok(rules) = verdict else { continue };
        let endangers_packet = |rule: &FlowRule| {
            packet.is_dropped_by(rule)
                || (packet.has_flow_of(rule) && packet.reaction().is_welcome() && !pattern.is_unmistakable())
        };
        if rules.iter().any(endangers_packet) {
            *verdict =
                Err(format!("a FlowSpec rule would also drop ordinary traffic from {}", packet.source()));
        }
    }
}
