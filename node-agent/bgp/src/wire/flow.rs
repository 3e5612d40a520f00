//! Builds the UPDATE messages for FlowSpec rules. Each rule has its own message, so a router that rejects one keeps the others.

mod components;
#[cfg(test)]
mod tests;

use rustbgpd_wire::{
    ExtendedCommunity, FlowSpecAction, FlowSpecRule, Ipv4UnicastMode, MAX_MESSAGE_LEN, MpReachNlri,
    MpUnreachNlri, PathAttribute, UpdateMessage,
};
use sluice_plan::{FlowRule, MAX_FLOW_PARTS};

use super::Family;
use super::update::{Path, empty_reach, empty_unreach};
use crate::Preference;
use crate::unsent::Unsent;

const DISCARD: FlowSpecAction = FlowSpecAction::TrafficRateBytes { asn: 0, rate: 0.0 };

/// Returns each part of the rule as the router identifies it, with its announcement.
pub fn announce(rule: &FlowRule, path: &Path) -> Result<Vec<(FlowSpecRule, UpdateMessage)>, Unsent> {
    let parts = rule.parts().ok_or(Unsent::TooManyParts(MAX_FLOW_PARTS))?;
    parts.iter().map(|part| announce_part(part, path)).collect()
}

fn announce_part(rule: &FlowRule, path: &Path) -> Result<(FlowSpecRule, UpdateMessage), Unsent> {
    let family = Family::of_rule(rule);
    let nlri = FlowSpecRule { components: components::of(rule)? };
    let mut attributes = path.common_attributes(Preference::Normal);
    attributes
        .push(PathAttribute::ExtendedCommunities(vec![ExtendedCommunity::from_flowspec_action(&DISCARD)]));
    // FlowSpec has no next hop, so the encoder omits it.
    let reach = MpReachNlri { flowspec_announced: vec![nlri.clone()], ..empty_reach(family, path.next_hop) };
    attributes.push(PathAttribute::MpReachNlri(Box::new(reach)));
    let update = match path.build(&[], attributes) {
        Some(update) if update.encoded_len() <= MAX_MESSAGE_LEN.into() => update,
        _ => return Err(Unsent::TooManyCommunities),
    };

    if decode(&update, path).is_none_or(|decoded| decoded != std::slice::from_ref(&nlri)) {
        return Err(Unsent::Encoding);
    }
    Ok((nlri, update))
}

pub fn withdraw(family: Family, nlri: FlowSpecRule) -> UpdateMessage {
    let unreach = MpUnreachNlri { flowspec_withdrawn: vec![nlri], ..empty_unreach(family) };
    let attributes = [PathAttribute::MpUnreachNlri(Box::new(unreach))];
    UpdateMessage::build(&[], &[], &attributes, true, false, Ipv4UnicastMode::Body)
}

fn decode(update: &UpdateMessage, path: &Path) -> Option<Vec<FlowSpecRule>> {
    let parsed = update.parse(path.has_four_byte_asn, false, &[]).ok()?;
    parsed.attributes.into_iter().find_map(|attribute| match attribute {
        PathAttribute::MpReachNlri(reach) => Some(reach.flowspec_announced),
        _ => None,
    })
}
