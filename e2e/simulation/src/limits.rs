//! The documented limits that may explain a lost packet or a reset. The Services guide lists them for users.

mod losses;
mod resets;

use crate::client::{Client, Opening};
use crate::cluster::Cluster;
use crate::history::{Event, History, Step};
use crate::network::{HostId, Time};
use crate::outcome::Symptom;

/// A packet that did not get its answer.
pub struct Incident<'a> {
    pub history: &'a History,
    pub cluster: &'a Cluster,
    pub client: &'a Client,
    /// The hosts that the packet was sent to.
    pub path: &'a [HostId],
    pub symptom: Symptom,
}

impl Incident<'_> {
    /// Returns the name of the first limit that applies.
    pub fn limit(&self) -> Option<&'static str> {
        let of_connection = |test: fn(&Self, &Opening) -> bool| {
            self.client.opening.as_ref().is_some_and(|opening| test(self, opening))
        };
        let is_loss = self.symptom != Symptom::Reset;
        Some(match () {
            () if of_connection(Self::backend_is_gone) => "backend gone",
            () if is_loss && self.has_no_path() => "no path",
            () if is_loss && (self.is_failing_over() || self.meets_outdated_proxy()) => "failover",
            () if self.lacks_agent() => "no agent",
            () if self.is_outdated() => "outdated plan",
            () if of_connection(Self::is_unreported) => "unreported detour",
            () if of_connection(Self::lacks_record) => "no record",
            () if of_connection(Self::is_handed_off) => "handed off",
            () if of_connection(Self::is_external) => "external backend",
            () if is_loss && self.is_flooded() => "flood",
            () if self.meets_old_node() => "old node",
            () => return None,
        })
    }

    fn now(&self) -> Time {
        self.cluster.clock.now
    }

    /// Returns the steps that have been running at any time since then.
    fn since(&self, time: Time) -> impl Iterator<Item = &Step> {
        self.history.steps.iter().filter(move |step| step.from <= self.now() && time <= step.until)
    }

    fn recent(&self, period: Time) -> impl Iterator<Item = &Step> {
        self.since(self.now().saturating_sub(period))
    }
}

/// Whether the event keeps some node from reaching the host.
fn isolates(event: Event, host: HostId) -> bool {
    match event {
        Event::Partition(one) | Event::Reboot(one) => one == host,
        Event::CutLink(one, other) => one == host || other == host,
        _ => false,
    }
}

/// Whether the event keeps the host from checking the others, or from being checked.
fn impairs(event: Event, host: HostId) -> bool {
    isolates(event, host)
        || [Event::StopAgent(host), Event::CrashAgent(host), Event::Scale(host), Event::Cordon(host)]
            .contains(&event)
}
