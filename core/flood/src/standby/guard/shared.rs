//! Finds the addresses that many clients share, as behind a translating load balancer.
//!
//! A SYN flood may share them too. The challenge cannot tell the two apart, so the kernel's SYN cookies must handle that flood.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Guard;
use crate::mine::MAX_SPARED;
use crate::standby::armed::SECOND;
use crate::standby::node::{Node, NodeSample};
use crate::standby::signs::Sign;
use crate::tuning::TUNING;

pub(super) struct Shared {
    seen_at: i64,
    /// The load of its SYNs that completed no handshake, in this second.
    pub failed: f64,
}

impl Guard {
    /// Yields the sources that every challenge spares.
    pub fn shared_sources(&self) -> impl Iterator<Item = IpAddr> {
        self.shared.keys().copied()
    }

    /// Takes the samples of the last `elapsed`.
    pub(super) fn find_shared(&mut self, samples: &[&NodeSample], node: &impl Node, elapsed: i64, now: i64) {
        let mut syns = BTreeMap::<IpAddr, Vec<&NodeSample>>::new();
        for sample in samples.iter().filter(|sample| sample.packet.is_syn()) {
            syns.entry(sample.packet.source()).or_default().push(sample);
        }
        let mut room = TUNING.cookies_per_second.max(self.settings.packets_per_second as f64);
        for (source, own) in syns.into_iter().filter(|(_, own)| own.len() > 2) {
            let rate = own.iter().map(|sample| f64::from(sample.rate)).sum::<f64>() * 1e3 / elapsed as f64;
            let has_room =
                rate < room && (self.shared.len() < MAX_SPARED || self.shared.contains_key(&source));
            if has_room && node.trust_age(own[0]).is_some_and(|age| age < TUNING.shared_ms) {
                room -= rate;
                self.has_changed |= !self.armed.is_empty() && !self.shared.contains_key(&source);
                self.shared.entry(source).or_insert(Shared { seen_at: now, failed: 0.0 }).seen_at = now;
            }
        }
    }

    /// Call it every second.
    pub(super) fn expire_shared(&mut self, now: i64) {
        self.shared.retain(|source, shared| {
            if std::mem::take(&mut shared.failed) > TUNING.under_attack {
                self.signs.confirm(Sign::IsTranslated(*source), now);
            }
            now - shared.seen_at < SECOND
        });
    }
}
