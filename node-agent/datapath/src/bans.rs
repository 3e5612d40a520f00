//! Lists and lifts the bans of rate limits. `ebpf/abi/src/ban.rs` describes their table.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use ipnet::IpNet;
use sluice_abi::ban::{Ban, BanGroup};
use sluice_plan::NodePlan;

use crate::bpf;
use crate::load::ban_rules::{self, BanningRule};
use crate::records::records;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BannedSource {
    pub prefix: IpNet,
    pub filter: String,
    pub rule: String,
    /// The rule only counts the packets.
    pub is_audited: bool,
    /// The time until the ban ends.
    pub left: Duration,
    /// The time since the ban began.
    pub age: Duration,
}

pub struct BanTable<'a> {
    map: BorrowedFd<'a>,
    rules: Vec<BanningRule<'a>>,
    now: Duration,
}

impl<'a> BanTable<'a> {
    /// `now` is a time of CLOCK_MONOTONIC.
    pub fn new(map: BorrowedFd<'a>, plan: &'a NodePlan, now: Duration) -> BanTable<'a> {
        BanTable { map, rules: ban_rules::all(plan).collect(), now }
    }

    /// Returns the running bans that `is_chosen` accepts, sorted. With `lifts`, it also ends them.
    pub fn select(&self, is_chosen: impl Fn(IpNet) -> bool, lifts: bool) -> io::Result<Vec<BannedSource>> {
        let mut chosen = Vec::new();
        self.edit(|ban, _| {
            if let Some(source) = self.describe(ban).filter(|source| is_chosen(source.prefix)) {
                chosen.push(source);
                if lifts {
                    ban.until = 0;
                }
            }
        })?;
        chosen.sort_unstable();
        // Two CPUs may have banned one source at the same time.
        chosen.dedup_by(|later, earlier| {
            later.prefix == earlier.prefix && later.filter == earlier.filter && later.rule == earlier.rule
        });
        Ok(chosen)
    }

    /// Removes the bans of the rules that the plan lacks, and stores shortened times. A later plan then cannot revive a ban.
    pub fn follow_plan(&self) -> io::Result<()> {
        self.edit(|ban, fingerprint| match self.rule(ban) {
            Some(rule) => ban.until = ban.end(rule.settings),
            None => {
                *ban = Ban::default();
                *fingerprint = 0;
            }
        })
    }

    /// Calls `change` with each ban and its fingerprint, and writes back the groups that it has altered.
    fn edit(&self, mut change: impl FnMut(&mut Ban, &mut u16)) -> io::Result<()> {
        for (index, before) in (0u32..).zip(records::<BanGroup>(&bpf::array_values(self.map)?)) {
            let mut group = before;
            for (ban, fingerprint) in group.bans.iter_mut().zip(&mut group.fingerprints) {
                change(ban, fingerprint);
            }
            if bytemuck::bytes_of(&group) != bytemuck::bytes_of(&before) {
                bpf::update(self.map, &index.to_ne_bytes(), bytemuck::bytes_of(&group))?;
            }
        }
        Ok(())
    }

    fn rule(&self, ban: &Ban) -> Option<&BanningRule<'a>> {
        self.rules.iter().find(|rule| rule.settings.id == ban.rule)
    }

    /// Returns `None` if the ban has ended, or if the plan lacks its rule.
    fn describe(&self, ban: &Ban) -> Option<BannedSource> {
        let BanningRule { filter, name, is_audited, limit, settings } = self.rule(ban)?;
        let left = Duration::from_nanos(ban.end(*settings)).saturating_sub(self.now);
        if left.is_zero() {
            return None;
        }
        let address =
            Ipv6Addr::from_bits(u128::from(ban.source[0]) << 64 | u128::from(ban.source[1])).to_canonical();
        let prefix_length = match address {
            IpAddr::V4(_) => (limit.mask_v4 as u32).count_ones(),
            IpAddr::V6(_) => limit.mask[0].count_ones() + limit.mask[1].count_ones(),
        };
        Some(BannedSource {
            prefix: IpNet::new(address, prefix_length as u8).ok()?,
            filter: filter.policy.name.clone(),
            rule: name.to_string(),
            is_audited: *is_audited,
            left,
            age: self.now.saturating_sub(Duration::from_nanos(ban.since)),
        })
    }
}
