//! Tracks the routes of one family that a peer has been sent, and computes the UPDATEs for a change.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rustbgpd_wire::UpdateMessage;

use crate::unsent::{Unsent, UnsentSummary};
use crate::wire::Family;
use crate::wire::update::{Path, withdraw};
use crate::{Attributes, Preference};

type Routes = BTreeMap<IpAddr, Preference>;
type Blackholes = BTreeMap<IpAddr, Attributes>;

pub struct Table {
    pub family: Family,
    /// Has no address of `sent_blackholes`.
    sent: Routes,
    sent_blackholes: Blackholes,
    sent_path: Option<Path>,
}

impl Table {
    pub fn new(family: Family) -> Self {
        Self { family, sent: Routes::new(), sent_blackholes: Blackholes::new(), sent_path: None }
    }

    /// Returns the addresses of all sent routes, including blackholes.
    pub fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.sent.keys().copied().chain(self.blackholes())
    }

    pub fn blackholes(&self) -> impl Iterator<Item = IpAddr> {
        self.sent_blackholes.keys().copied()
    }

    /// Makes the next update announce all routes again.
    pub fn refresh(&mut self) {
        self.sent_path = None;
    }

    /// Returns the messages that leave the peer with this family's routes and blackholes, or with none if there is no path.
    pub fn update(
        &mut self,
        routes: &Routes,
        blackholes: &Blackholes,
        path: Option<Path>,
        unsent: &mut UnsentSummary,
    ) -> Vec<UpdateMessage> {
        let mut removed: Vec<IpAddr> = self.hosts().collect();
        if path != self.sent_path {
            *self = Self { sent_path: path, ..Self::new(self.family) };
        }
        let mut updates = self.announce_blackholes(blackholes, unsent);
        updates.extend(self.announce_routes(routes));
        removed.retain(|host| !self.sent.contains_key(host) && !self.sent_blackholes.contains_key(host));
        updates.extend(withdraw(self.family, &removed));
        updates
    }

    fn announce_blackholes(
        &mut self,
        blackholes: &Blackholes,
        unsent: &mut UnsentSummary,
    ) -> Vec<UpdateMessage> {
        let previous = std::mem::take(&mut self.sent_blackholes);
        let mut updates = Vec::new();
        for (&host, attributes) in blackholes.iter().filter(|(host, _)| Family::of(**host) == self.family) {
            let Some(path) = &self.sent_path else {
                unsent.add_blackhole(host, &Unsent::NoNextHop(self.family));
                continue;
            };
            if previous.get(&host) != Some(attributes) {
                let path = Path { attributes: attributes.clone(), ..*path };
                let Some(announcement) = path.announce(&[host], Preference::Normal) else {
                    unsent.add_blackhole(host, &Unsent::TooManyCommunities);
                    continue;
                };
                updates.extend(announcement);
            }
            self.sent_blackholes.insert(host, attributes.clone());
        }
        updates
    }

    fn announce_routes(&mut self, routes: &Routes) -> Vec<UpdateMessage> {
        let mut wanted = routes.clone();
        wanted.retain(|host, _| Family::of(*host) == self.family && !self.sent_blackholes.contains_key(host));
        let mut updates = Vec::new();
        for preference in
            [Preference::Normal, Preference::HeldBack, Preference::LastResort, Preference::Joining]
        {
            let changed: Vec<IpAddr> = wanted
                .iter()
                .filter(|&(host, new)| *new == preference && self.sent.get(host) != Some(new))
                .map(|(&host, _)| host)
                .collect();
            match self.sent_path.as_ref().and_then(|path| path.announce(&changed, preference)) {
                Some(announcements) => updates.extend(announcements),
                // There is no path, or its attributes leave no room for a route. These routes count as not sent.
                None => wanted.retain(|_, other| *other != preference),
            }
        }
        self.sent = wanted;
        updates
    }

    pub fn withdraw_all(&mut self) -> Vec<UpdateMessage> {
        self.update(&Routes::new(), &Blackholes::new(), None, &mut UnsentSummary::default())
    }
}

#[cfg(test)]
mod tests {
    use super::Preference::{LastResort, Normal};
    use super::*;

    /// Returns the numbers of announced and withdrawn routes in each message.
    fn update(table: &mut Table, preferences: &[Preference], communities: u32) -> Vec<(usize, usize)> {
        let routes =
            (0..9).map(|host| IpAddr::from([203, 0, 113, host])).zip(preferences.iter().copied()).collect();
        let attributes = Attributes { communities: (0..communities).collect(), ..Attributes::default() };
        let path =
            Path { next_hop: [192, 0, 2, 2].into(), external_asn: None, has_four_byte_asn: true, attributes };
        let updates = table.update(&routes, &Blackholes::new(), Some(path), &mut UnsentSummary::default());
        let parsed = updates.iter().map(|update| update.parse(true, false, &[]).unwrap());
        parsed.map(|update| (update.announced.len(), update.withdrawn.len())).collect()
    }

    #[test]
    fn only_changes_are_sent() {
        let table = &mut Table::new(Family::Ipv4Unicast);
        assert_eq!(update(table, &[Normal; 3], 0), [(3, 0)]);
        assert_eq!(update(table, &[Normal; 3], 0), []);
        assert_eq!(update(table, &[Normal; 3], 1), [(3, 0)]);
        assert_eq!(update(table, &[Normal, LastResort], 1), [(1, 0), (0, 1)]);
    }

    #[test]
    fn routes_with_oversized_attributes_are_not_announced() {
        let table = &mut Table::new(Family::Ipv4Unicast);
        assert_eq!(update(table, &[Normal], 1024), []);
        assert_eq!(table.hosts().count(), 0);
    }
}
