//! Reads offloads, channels, rings and link modes over ethtool netlink.

use ethtool::{
    EthtoolAttr, EthtoolBitset, EthtoolBitsetValue, EthtoolChannelAttr, EthtoolError, EthtoolFeatureAttr,
    EthtoolHandle, EthtoolLinkModeAttr, EthtoolLinkModeDuplex, EthtoolMessage, EthtoolRingAttr,
};
use futures::{Stream, StreamExt};
use netlink_packet_generic::GenlMessage;

use crate::{Nic, Offload};

/// The offloads that affect filtering, steering or forwarding. Drivers have about 60 features in all.
const OFFLOADS: [&str; 9] = [
    "rx-checksum",
    "rx-gro",
    "rx-gro-hw",
    "rx-lro",
    "rx-vlan-hw-parse",
    "rx-hashing",
    "rx-ntuple-filter",
    "hw-tc-offload",
    "tx-tcp-segmentation",
];

/// Fills in the driver's answers. A value that a driver does not report stays unset.
pub(crate) async fn describe(ethtool: &EthtoolHandle, nic: &mut Nic) {
    let mut handle = ethtool.clone();
    let mut features = handle.feature();
    let mut channels = handle.channel();
    let mut modes = handle.link_mode();
    let mut rings = handle.ring();

    if let Ok(answers) = features.get(Some(&nic.name)).execute().await {
        apply_answers(answers, nic).await;
    }
    if let Ok(answers) = channels.get(Some(&nic.name)).execute().await {
        apply_answers(answers, nic).await;
    }
    if let Ok(answers) = modes.get(Some(&nic.name)).execute().await {
        apply_answers(answers, nic).await;
    }
    if let Ok(answers) = rings.get(Some(&nic.name)).execute().await {
        apply_answers(answers, nic).await;
    }
}

type Answer = Result<GenlMessage<EthtoolMessage>, EthtoolError>;

async fn apply_answers(answers: impl Stream<Item = Answer>, nic: &mut Nic) {
    let mut answers = std::pin::pin!(answers);
    while let Some(answer) = answers.next().await {
        // Skips the final acknowledgement and any message that does not parse.
        let Ok(message) = answer else { continue };
        let attributes = message.payload.nlas;
        for attribute in &attributes {
            apply_attribute(nic, attribute);
        }
        apply_offloads(nic, &attributes);
    }
}

fn apply_attribute(nic: &mut Nic, attribute: &EthtoolAttr) {
    let details = &mut nic.details;
    match attribute {
        EthtoolAttr::Channel(
            EthtoolChannelAttr::CombinedCount(count) | EthtoolChannelAttr::RxCount(count),
        ) => {
            nic.channels = Some(nic.channels.unwrap_or(0) + count);
        }
        EthtoolAttr::Channel(EthtoolChannelAttr::CombinedMax(max) | EthtoolChannelAttr::RxMax(max)) => {
            details.max_channels = details.max_channels.max(*max);
        }
        EthtoolAttr::Ring(EthtoolRingAttr::Rx(size)) => details.rx_ring.size = *size,
        EthtoolAttr::Ring(EthtoolRingAttr::RxMax(max)) => details.rx_ring.max = *max,
        EthtoolAttr::Ring(EthtoolRingAttr::Tx(size)) => details.tx_ring.size = *size,
        EthtoolAttr::Ring(EthtoolRingAttr::TxMax(max)) => details.tx_ring.max = *max,
        EthtoolAttr::LinkMode(attribute) => apply_link_mode(nic, attribute),
        _ => {}
    }
}

fn apply_link_mode(nic: &mut Nic, attribute: &EthtoolLinkModeAttr) {
    let details = &mut nic.details;
    match attribute {
        // All ones means that the driver does not know the speed.
        EthtoolLinkModeAttr::Speed(speed) if *speed != u32::MAX => nic.speed_mbps = Some(*speed),
        EthtoolLinkModeAttr::Duplex(EthtoolLinkModeDuplex::Full) => details.full_duplex = Some(true),
        EthtoolLinkModeAttr::Duplex(EthtoolLinkModeDuplex::Half) => details.full_duplex = Some(false),
        EthtoolLinkModeAttr::Autoneg(is_on) => details.autonegotiation = Some(*is_on),
        EthtoolLinkModeAttr::Ours(modes) => details.advertised_speed_mbps = fastest(&enabled_names(modes)),
        _ => {}
    }
}

fn enabled_names(bitset: &EthtoolBitset) -> Vec<&str> {
    match &bitset.value {
        EthtoolBitsetValue::Bits(bits) => {
            bits.iter().filter(|bit| bit.value).map(|bit| bit.name.as_str()).collect()
        }
        // The kernel sends this form, which has no names, only on request.
        EthtoolBitsetValue::Compact { .. } => Vec::new(),
    }
}

/// Returns the highest speed among names such as `1000baseT/Full`. The list also holds flags such as `Autoneg`.
fn fastest(modes: &[&str]) -> Option<u32> {
    modes.iter().filter_map(|mode| mode.split_once("base")?.0.parse().ok()).max()
}

/// Reads the offloads from an answer about features, and ignores any other answer.
fn apply_offloads(nic: &mut Nic, attributes: &[EthtoolAttr]) {
    let mut active = None;
    let mut changeable = Vec::new();
    for attribute in attributes {
        match attribute {
            EthtoolAttr::Feature(EthtoolFeatureAttr::Active(bits)) => active = Some(enabled_names(bits)),
            EthtoolAttr::Feature(EthtoolFeatureAttr::Hw(bits)) => changeable = enabled_names(bits),
            _ => {}
        }
    }

    let Some(active) = active else { return };
    nic.vlan_stripping = Some(active.contains(&"rx-vlan-hw-parse"));
    nic.lro = Some(active.contains(&"rx-lro"));
    let offload = |name| Offload { name, active: active.contains(&name), fixed: !changeable.contains(&name) };
    nic.details.offloads = OFFLOADS.map(offload).into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_mode_is_found_by_number_and_flags_are_ignored() {
        let modes = ["Autoneg", "2500baseT/Full", "10000baseKX4/Full", "100baseT/Half", "BASER"];
        assert_eq!(fastest(&modes), Some(10_000));
        assert_eq!(fastest(&["TP"]), None);
    }
}
