//! Packs host routes into UPDATE messages.

use std::net::IpAddr;

use rustbgpd_wire::{
    AsPath, AsPathSegment, Ipv4NlriEntry, Ipv4Prefix, Ipv4UnicastMode, Ipv6Prefix, LargeCommunity,
    MAX_MESSAGE_LEN, MpReachNlri, MpUnreachNlri, NlriEntry, Origin, PathAttribute, Prefix, UpdateMessage,
};

use super::Family;
use crate::{Attributes, Preference};

const DEFAULT_LOCAL_PREFERENCE: u32 = 100;
const LAST_RESORT_PATH_LENGTH: usize = 4;
/// The MED ranks the routes on a router that ignores the path length or overwrites the local preference.
const LAST_RESORT_MED: u32 = 1000;

/// The inputs of the path attributes that all routes of one family share on a session.
#[derive(Clone, PartialEq, Eq)]
pub struct Path {
    pub next_hop: IpAddr,
    /// The local AS number in eBGP, and `None` in iBGP.
    pub external_asn: Option<u32>,
    pub has_four_byte_asn: bool,
    pub attributes: Attributes,
}

impl Path {
    /// Returns `None` if the attributes leave no room for a route.
    pub fn announce(&self, hosts: &[IpAddr], preference: Preference) -> Option<Vec<UpdateMessage>> {
        pack(hosts, |hosts| {
            let mut attributes = self.common_attributes(preference);
            attributes.push(match self.next_hop {
                IpAddr::V4(next_hop) => PathAttribute::NextHop(next_hop),
                IpAddr::V6(_) => PathAttribute::MpReachNlri(Box::new(MpReachNlri {
                    announced: ipv6_routes(hosts),
                    ..empty_reach(Family::Ipv6Unicast, self.next_hop)
                })),
            });
            self.build(&ipv4_routes(hosts), attributes)
        })
    }

    pub(super) fn build(
        &self,
        routes: &[Ipv4NlriEntry],
        mut attributes: Vec<PathAttribute>,
    ) -> Option<UpdateMessage> {
        // RFC 7606 puts MP_REACH_NLRI first.
        attributes.sort_by_key(|attribute| {
            (!matches!(attribute, PathAttribute::MpReachNlri(_)), attribute.type_code())
        });
        let mode = Ipv4UnicastMode::Body;
        UpdateMessage::try_build(routes, &[], &attributes, self.has_four_byte_asn, false, mode).ok()
    }

    /// Returns the attributes that do not depend on the family.
    pub(super) fn common_attributes(&self, preference: Preference) -> Vec<PathAttribute> {
        let Attributes { communities, large_communities, local_preference } = &self.attributes;
        let (path_length, med, local_preference) = match preference {
            Preference::Normal => (1, None, local_preference.unwrap_or(DEFAULT_LOCAL_PREFERENCE)),
            Preference::HeldBack => (LAST_RESORT_PATH_LENGTH - 1, Some(LAST_RESORT_MED / 2), 0),
            Preference::LastResort => (LAST_RESORT_PATH_LENGTH, Some(LAST_RESORT_MED), 0),
            Preference::Joining => (LAST_RESORT_PATH_LENGTH + 1, Some(2 * LAST_RESORT_MED), 0),
        };
        let segments =
            Vec::from_iter(self.external_asn.map(|asn| AsPathSegment::AsSequence(vec![asn; path_length])));
        let mut attributes =
            vec![PathAttribute::Origin(Origin::Igp), PathAttribute::AsPath(AsPath { segments })];
        if let Some(med) = med {
            attributes.push(PathAttribute::Med(med));
        }
        if self.external_asn.is_none() {
            attributes.push(PathAttribute::LocalPref(local_preference));
        }
        if !communities.is_empty() {
            attributes.push(PathAttribute::Communities(communities.clone()));
        }
        if !large_communities.is_empty() {
            let large =
                large_communities.iter().map(|&[asn, first, second]| LargeCommunity::new(asn, first, second));
            attributes.push(PathAttribute::LargeCommunities(large.collect()));
        }
        attributes
    }
}

pub fn withdraw(family: Family, hosts: &[IpAddr]) -> Vec<UpdateMessage> {
    pack(hosts, |hosts| Some(withdrawal(family, hosts))).expect("a withdrawal has room for routes")
}

pub fn end_of_rib(family: Family) -> UpdateMessage {
    withdrawal(family, &[])
}

/// Splits `hosts` over as few messages as possible.
fn pack(hosts: &[IpAddr], build: impl Fn(&[IpAddr]) -> Option<UpdateMessage>) -> Option<Vec<UpdateMessage>> {
    let Some(&first) = hosts.first() else { return Some(Vec::new()) };
    // A route is a byte for the prefix length, followed by the address.
    let route_bytes = if first.is_ipv4() { 1 + 4 } else { 1 + 16 };
    let bytes_with_one_route = build(&[first])?.encoded_len();
    // An attribute's length field grows by one byte when its value exceeds 255 bytes.
    let spare_bytes = usize::from(MAX_MESSAGE_LEN).checked_sub(bytes_with_one_route + 1)?;
    hosts.chunks(1 + spare_bytes / route_bytes).map(build).collect()
}

fn withdrawal(family: Family, hosts: &[IpAddr]) -> UpdateMessage {
    // IPv4 unicast withdraws its routes in the message's body. Every other family needs an attribute.
    let mut attributes = Vec::new();
    if family != Family::Ipv4Unicast {
        let unreach = MpUnreachNlri { withdrawn: ipv6_routes(hosts), ..empty_unreach(family) };
        attributes.push(PathAttribute::MpUnreachNlri(Box::new(unreach)));
    }
    UpdateMessage::build(&[], &ipv4_routes(hosts), &attributes, true, false, Ipv4UnicastMode::Body)
}

pub(super) fn empty_unreach(family: Family) -> MpUnreachNlri {
    let (afi, safi) = family.codes();
    MpUnreachNlri {
        afi,
        safi,
        withdrawn: Vec::new(),
        flowspec_withdrawn: Vec::new(),
        evpn_withdrawn: Vec::new(),
        bgpls_withdrawn: Vec::new(),
        vpn_withdrawn: Vec::new(),
        labeled_withdrawn: Vec::new(),
        rtc_withdrawn: Vec::new(),
    }
}

pub(super) fn empty_reach(family: Family, next_hop: IpAddr) -> MpReachNlri {
    let (afi, safi) = family.codes();
    MpReachNlri {
        afi,
        safi,
        next_hop,
        link_local_next_hop: None,
        announced: Vec::new(),
        flowspec_announced: Vec::new(),
        evpn_announced: Vec::new(),
        bgpls_announced: Vec::new(),
        vpn_announced: Vec::new(),
        labeled_announced: Vec::new(),
        rtc_announced: Vec::new(),
    }
}

fn ipv4_routes(hosts: &[IpAddr]) -> Vec<Ipv4NlriEntry> {
    let route = |host: &IpAddr| match *host {
        IpAddr::V4(host) => Some(Ipv4NlriEntry { path_id: 0, prefix: Ipv4Prefix::new(host, 32) }),
        IpAddr::V6(_) => None,
    };
    hosts.iter().filter_map(route).collect()
}

fn ipv6_routes(hosts: &[IpAddr]) -> Vec<NlriEntry> {
    let route = |host: &IpAddr| match *host {
        IpAddr::V4(_) => None,
        IpAddr::V6(host) => Some(NlriEntry { path_id: 0, prefix: Prefix::V6(Ipv6Prefix::new(host, 128)) }),
    };
    hosts.iter().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_full_and_within_the_size_limit() {
        for next_hop in ["192.0.2.1", "2001:db8::1"].map(|text| text.parse().unwrap()) {
            for communities in 0..70 {
                let attributes =
                    Attributes { communities: (0..communities).collect(), ..Attributes::default() };
                let path =
                    Path { next_hop, external_asn: Some(70_000), has_four_byte_asn: false, attributes };
                let updates = path.announce(&[next_hop; 900], Preference::Joining).unwrap();
                assert!((4079..=4096).contains(&updates[0].encoded_len()));
                updates[0].parse(false, false, &[]).unwrap();
            }
            assert!(
                (4079..=4096).contains(&withdraw(Family::of(next_hop), &[next_hop; 900])[0].encoded_len())
            );
        }
    }
}
