//! Tells the data plane how many challenges and rejections it may send, and from which MAC addresses.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use sluice_datapath::{LinkMode, ReplySource, challenging_filters};
use sluice_netdev::FdbEntry;

use super::Engine;
use crate::config::Config;
use crate::host::node_facts::{OwnProgram, mode, own_programs};
use crate::host::reply_sources::reply_sources;

/// Challenges may fill half of a link. The shortest frame takes 84 bytes on the wire.
const CHALLENGES_PER_MEGABIT: u32 = 1_000_000 / (84 * 8) / 2;

#[derive(Default)]
pub(super) struct Replies {
    /// The cached forwarding databases. Each new reading of the node's facts clears them.
    pub fdb: Option<Vec<FdbEntry>>,
    /// The budget that the user has set.
    budget: Option<NonZeroU32>,
    /// The limits that the data plane has.
    installed: Option<ReplyLimits>,
}

#[derive(PartialEq)]
struct ReplyLimits {
    challenges_per_second: NonZeroU32,
    sources: Vec<ReplySource>,
}

/// Returns the challenges per second that the slowest of these links can carry.
fn default_budget(speeds_mbps: impl Iterator<Item = Option<u32>>) -> NonZeroU32 {
    let of_link = |speed: Option<u32>| NonZeroU32::new(speed?.saturating_mul(CHALLENGES_PER_MEGABIT));
    speeds_mbps
        .map(|speed| of_link(speed).unwrap_or(Config::FALLBACK_CHALLENGES_PER_SECOND))
        .min()
        .unwrap_or(Config::FALLBACK_CHALLENGES_PER_SECOND)
}

impl Engine {
    /// Overrides the budget that the links' speed would give.
    #[must_use]
    pub fn with_challenge_budget(mut self, budget: Option<NonZeroU32>) -> Engine {
        self.replies.budget = budget;
        self
    }

    /// Returns the first source of every interface, then the second, and so on. If the table overflows, one interface's guests
    /// therefore do not displace another's own address.
    fn ranked_reply_sources(&self, programs: &BTreeMap<u32, OwnProgram>) -> Vec<ReplySource> {
        let fdb = self.replies.fdb.as_deref().unwrap_or_default();
        let mut ranked: Vec<(usize, ReplySource)> = Vec::new();
        for (index, program) in programs {
            let Some(nic) = self.facts.nic(*index) else { continue };
            let is_native = program.mode == mode(LinkMode::Native);
            ranked.extend(reply_sources(nic, is_native, &self.facts, fdb).into_iter().enumerate());
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, source)| source).collect()
    }

    /// Returns the programs at tc ingress, which can only send rejections.
    fn tc_ingress_programs(&self) -> BTreeMap<u32, OwnProgram> {
        let mut programs = BTreeMap::new();
        for interface in self.applied.applied().iter().flat_map(|applied| &applied.interfaces) {
            if let Some(attachment) = &interface.attachment
                && attachment.mode == LinkMode::TcIngress
            {
                let program = OwnProgram { program_id: attachment.program_id, mode: mode(attachment.mode) };
                programs.insert(interface.ifindex, program);
            }
        }
        programs
    }

    pub(super) async fn sync_reply_sources(&mut self) {
        let rejects = !self.applied.plan.filters.tables.rejects.is_empty();
        let programs = own_programs(self.applied.applied());
        let mut replying = if rejects { self.tc_ingress_programs() } else { BTreeMap::new() };
        // Both hooks of an interface share its sources, and those of XDP are the stricter ones.
        replying.extend(&programs);
        if replying.is_empty() || (!rejects && challenging_filters(&self.applied.plan).is_empty()) {
            return;
        }
        if self.replies.fdb.is_none() {
            let read = self.netlink.fdb().await;
            self.replies.fdb = read
                .inspect_err(|error| tracing::warn!(%error, "cannot read the MAC addresses of guests"))
                .ok();
        }

        let working = programs.keys().filter_map(|index| self.facts.nic(*index)).filter(|nic| nic.up);
        let budget = self.replies.budget.unwrap_or_else(|| default_budget(working.map(|nic| nic.speed_mbps)));
        let wanted =
            ReplyLimits { challenges_per_second: budget, sources: self.ranked_reply_sources(&replying) };
        if self.replies.installed.as_ref() == Some(&wanted) {
            return;
        }

        let write = self.datapath.call(move |datapath| {
            let limits = datapath.reply_limits();
            limits.set_budget(wanted.challenges_per_second)?;
            limits.set_sources(&wanted.sources)?;
            anyhow::Ok(wanted)
        });
        match write.await.flatten() {
            Ok(limits) => self.replies.installed = Some(limits),
            Err(error) => tracing::error!(%error, "cannot write the limits of challenges"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_budget_is_half_of_the_slowest_link() {
        for (speeds, expected) in [
            (&[Some(10_000)][..], 7_440_000),
            (&[Some(10_000), Some(1_000)], 744_000),
            (&[Some(10_000), None], 250_000),
            (&[Some(0)], 250_000),
            (&[], 250_000),
        ] {
            assert_eq!(default_budget(speeds.iter().copied()).get(), expected, "{speeds:?}");
        }
    }
}
