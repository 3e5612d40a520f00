//! Evaluates a plan's payload patterns and match programs against a test packet.

use sluice_abi::{PATTERNS_OF_GROUP, Pattern, PatternLayer, Row, dimension};
use sluice_plan::MatchPrograms;
use sluice_plan::match_program::Layers;

use super::packet::Packet;
use super::tables::Tables;

const ETHERNET: usize = 14;

/// Yields the packet's row for each group of patterns that the program uses.
pub fn rows<'t>(tables: &'t Tables, packet: &'t Packet) -> impl Iterator<Item = Row> + 't {
    let groups = tables.patterns.chunks(PATTERNS_OF_GROUP).enumerate();
    let used = groups.filter(|(group, _)| tables.uses(dimension::PAYLOADS + group));
    used.map(|(group, patterns)| {
        let frame = packet.frame();
        let mut bits = 0;
        for (bit, pattern) in patterns.iter().enumerate() {
            if holds(pattern, packet, &frame) {
                bits |= 1 << bit;
            }
        }
        tables.direct_row(dimension::payload_group(group) + bits)
    })
}

pub fn checks_hold(programs: &MatchPrograms, entry: usize, packet: &Packet) -> bool {
    programs.checks_of(entry).iter().all(|check| {
        let frame = packet.frame();
        let layers =
            Layers { network: ETHERNET, transport: ETHERNET + packet.network_header(), end: frame.len() };
        let program = &programs.programs[usize::from(check.program)];
        // Test runs arrive on queue 0.
        let layers =
            if program.kind == sluice_plan::ProgramKind::Queues { Layers::default() } else { layers };
        program.code.run(&frame, layers) & check.bits == check.bits
    })
}

/// Assumes an unfragmented, untagged packet without frame padding.
fn holds(pattern: &Pattern, packet: &Packet, frame: &[u8]) -> bool {
    let transport = ETHERNET + packet.network_header();
    let start = match pattern.layer {
        layer if layer == PatternLayer::L2 as u32 => Some(0),
        layer if layer == PatternLayer::L3 as u32 => Some(ETHERNET),
        layer if layer == PatternLayer::L4 as u32 => Some(transport),
        _ => packet.transport_header().map(|length| transport + length),
    };
    let Some(start) = start else { return false };
    let first = start + pattern.offset as usize;
    let Some(bytes) = frame.get(first..first + pattern.length as usize) else { return false };

    let value: [u8; 16] = bytemuck::cast(pattern.value);
    let mask: [u8; 16] = bytemuck::cast(pattern.mask);
    bytes.iter().zip(mask).zip(value).all(|((byte, mask), value)| byte & mask == value)
}
