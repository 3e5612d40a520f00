//! Hands the plan's FlowSpec rules and blackhole routes to the speaker until their deadlines. No I/O.

use sluice_bgp::{Attributes, Peer, SessionStatus};
use sluice_plan::{Announcement, BgpOptions, BgpSettings, Discard};

/// Returns the announcements that have not expired at `now`, in Unix milliseconds.
pub fn current(settings: &BgpSettings, now: i64) -> impl Iterator<Item = &Announcement> {
    settings
        .announcements
        .iter()
        .filter(move |announcement| announcement.deadline.is_none_or(|deadline| now < deadline))
}

pub fn flow_attributes(settings: &BgpSettings, options: &BgpOptions) -> Option<Attributes> {
    let (communities, large_communities) = options.flow_communities.clone()?;
    Some(Attributes { communities, large_communities, local_preference: settings.local_preference })
}

pub fn add(peer: &mut Peer, announcement: &Announcement) {
    match announcement.discard.clone() {
        Discard::Flows(rules) => peer.flow_rules.extend(rules),
        Discard::Blackhole { address, communities, large_communities } => {
            let local_preference = peer.attributes.local_preference;
            peer.blackholes.insert(address, Attributes { communities, large_communities, local_preference });
        }
    }
}

pub fn is_sent(announcement: &Announcement, status: &SessionStatus) -> bool {
    match &announcement.discard {
        Discard::Flows(rules) => rules.iter().all(|rule| status.flow_rules.contains(rule)),
        Discard::Blackhole { address, .. } => status.blackholes.contains(address),
    }
}
