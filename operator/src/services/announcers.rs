//! Gives a Service an Event when another node announces one of its addresses.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::{Event, EventType};
use sluice_index::{ServiceKey, generated_for};
use sluice_status::node_assigned;

use super::cluster::Cluster;
use super::status::{event, is_ready};

/// The last node of each address, by Service uid.
#[derive(Default)]
pub struct Announcers(BTreeMap<String, BTreeMap<String, String>>);

impl Announcers {
    /// Returns the Events that are due.
    pub fn update<'a>(&mut self, cluster: &Cluster<'a>) -> Vec<(&'a Service, Event)> {
        let mut before = std::mem::take(&mut self.0);
        let mut events = Vec::new();
        for &balancer in cluster.balancers.iter().filter(|balancer| generated_for(balancer).is_some()) {
            let Some(service) = ServiceKey::named_by(balancer).and_then(|key| cluster.services.get(&key))
            else {
                continue;
            };
            let uid = service.uid().unwrap_or_default();
            let known = before.remove(&uid);
            // An earlier leader has reported the nodes of a Service that is Ready at first sight.
            let is_reported = known.is_none() && is_ready(service);
            let mut nodes = known.unwrap_or_default();
            for announcement in balancer.status.iter().flat_map(|status| &status.announcements) {
                let previous = nodes.insert(announcement.address.clone(), announcement.node.clone());
                if !is_reported && previous.as_ref() != Some(&announcement.node) {
                    let (reason, note) = node_assigned(&announcement.node, &announcement.address);
                    events.push((&**service, event(EventType::Normal, reason, note)));
                }
            }
            self.0.insert(uid, nodes);
        }
        events
    }
}
