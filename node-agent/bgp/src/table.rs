//! Tracks the routes of one family that a peer has been sent, and computes the UPDATEs for a change.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rustbgpd_wire::UpdateMessage;

use crate::Preference;
use crate::wire::Family;
use crate::wire::update::{Path, end_of_rib, withdraw};

type Routes = BTreeMap<IpAddr, Preference>;

pub struct Table {
    pub family: Family,
    /// Makes the next update announce all routes again.
    pub needs_refresh: bool,
    sent: Routes,
    sent_path: Option<Path>,
    has_sent_end_of_rib: bool,
}

impl Table {
    pub fn new(family: Family) -> Self {
        Self {
            family,
            needs_refresh: false,
            sent: Routes::new(),
            sent_path: None,
            has_sent_end_of_rib: false,
        }
    }

    pub fn route_count(&self) -> usize {
        self.sent.len()
    }

    /// Returns the messages that leave the peer with this family's part of `routes`, or with no routes if there is no path.
    pub fn update(&mut self, routes: &Routes, path: Option<Path>, is_complete: bool) -> Vec<UpdateMessage> {
        let resend_all = std::mem::take(&mut self.needs_refresh) || path != self.sent_path;
        let mut wanted = routes.clone();
        wanted.retain(|&host, _| Family::of(host) == self.family);
        let mut updates = Vec::new();
        for preference in [Preference::Normal, Preference::LastResort] {
            let changed: Vec<IpAddr> = wanted
                .iter()
                .filter(|&(host, new)| *new == preference && (resend_all || self.sent.get(host) != Some(new)))
                .map(|(&host, _)| host)
                .collect();
            match path.as_ref().and_then(|path| path.announce(&changed, preference)) {
                Some(announcements) => updates.extend(announcements),
                None => wanted.retain(|_, other| *other != preference),
            }
        }
        let removed: Vec<IpAddr> =
            self.sent.keys().filter(|host| !wanted.contains_key(host)).copied().collect();
        updates.extend(withdraw(self.family, &removed));
        if is_complete && !self.has_sent_end_of_rib {
            updates.push(end_of_rib(self.family));
            self.has_sent_end_of_rib = true;
        }
        (self.sent, self.sent_path) = (wanted, path);
        updates
    }

    pub fn withdraw_all(&mut self) -> Vec<UpdateMessage> {
        self.update(&Routes::new(), None, false)
    }
}

#[cfg(test)]
mod tests {
    use super::Preference::{LastResort, Normal};
    use super::*;
    use crate::Attributes;

    /// Returns the numbers of announced and withdrawn routes in each message.
    fn update(table: &mut Table, preferences: &[Preference], communities: u32) -> Vec<(usize, usize)> {
        let routes =
            (0..9).map(|host| IpAddr::from([203, 0, 113, host])).zip(preferences.iter().copied()).collect();
        let attributes = Attributes { communities: (0..communities).collect(), ..Attributes::default() };
        let path =
            Path { next_hop: [192, 0, 2, 2].into(), external_asn: None, has_four_byte_asn: true, attributes };
        let updates = table.update(&routes, Some(path), true);
        let parsed = updates.iter().map(|update| update.parse(true, false, &[]).unwrap());
        parsed.map(|update| (update.announced.len(), update.withdrawn.len())).collect()
    }

    #[test]
    fn only_changes_are_sent() {
        let table = &mut Table::new(Family::Ipv4Unicast);
        assert_eq!(update(table, &[Normal; 3], 0), [(3, 0), (0, 0)]);
        assert_eq!(update(table, &[Normal; 3], 0), []);
        assert_eq!(update(table, &[Normal; 3], 1), [(3, 0)]);
        assert_eq!(update(table, &[Normal, LastResort], 1), [(1, 0), (0, 1)]);
    }

    #[test]
    fn routes_with_oversized_attributes_are_not_announced() {
        let table = &mut Table::new(Family::Ipv4Unicast);
        assert_eq!(update(table, &[Normal], 1024), [(0, 0)]);
        assert_eq!(table.route_count(), 0);
    }
}
