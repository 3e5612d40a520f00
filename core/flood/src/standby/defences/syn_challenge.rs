//! Challenges the sources of SYNs. A SYN counts if its handshake does not complete.
//!
//! Behind a translating load balancer, a flood shares its addresses with clients. The challenge cannot tell the two apart, so the
//! kernel's SYN cookies must handle that flood.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::out_of_state_tcp;
use crate::mine::{MAX_SPARED, Reaction, has_recurring_senders};
use crate::standby::armed::{Armed, Ending};
use crate::standby::case::Case;
use crate::standby::excess::Excess;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::signs::{Sign, Signs};
use crate::standby::waiting::SECOND;
use crate::tuning::TUNING;

/// A busy source counts as shared for this long after a handshake. The clients behind a load balancer connect more often.
const SHARED_MS: i64 = 10_000;
/// The SYNs of shared sources are left to the kernel up to this rate, at which its cookies still served 99 % of the clients.
const COOKIES_PER_SECOND: f64 = 70_000.0;
/// Each real connection sends a load balancer at least two segments of at most this length.
const SMALL_SEGMENT_BYTES: u32 = 200;

pub fn weight(sample: &NodeSample, excess: &mut Excess, now: i64) -> f64 {
    match (sample.treatment, sample.packet.reaction()) {
        // The node's own share of a load balancer's connections stands for the others.
        (Treatment::Balanced, Reaction::Unknown) => excess.failed_share(now).unwrap_or(1.0),
        (Treatment::OverCapacity, _) => excess.failed_share(now).unwrap_or(0.0),
        (_, Reaction::Unknown) => 0.0,
        (_, reaction) => {
            excess.note_handshake(!reaction.is_welcome(), now);
            // Only the load balancer can challenge a SYN that comes out of its tunnel.
            f64::from(!reaction.is_welcome() && !sample.is_at_backend)
        }
    }
}

/// Returns the handshakes for which a segment stands at a load balancer, which sees no answers.
pub fn handshakes_of(segment: &NodeSample) -> Option<f64> {
    (segment.captured.length <= SMALL_SEGMENT_BYTES).then_some(0.5)
}

/// A load balancer learns nothing from a trickle. It lifts the rule if most sources pass the challenge.
pub fn propose(case: &Case) -> Option<Armed> {
    let (rule, mut rejected) = (case.proposal.rule, case.proposal.packets());
    rejected.retain(|packet| packet.reaction() == Reaction::Rejected);
    // The clients of a server that restarts try again and again.
    let had_server =
        rule.traffic.port().is_some_and(|port| case.known.signs.has(Sign::Accepts(rule.target.addr(), port)));
    (!had_server || rejected.len() * 2 < case.proposal.samples.len() || !has_recurring_senders(&rejected))
        .then_some(())?;
    Some(out_of_state_tcp::propose(case)?.ended_by(|armed, tested| {
        let [admitted, dropped] = [armed.admitted, armed.flood].map(|meter| meter.rate.packets_per_second);
        let admits_most = armed.flooded_at == tested.now && admitted > TUNING.false_positive_share * dropped;
        let ending = armed.follow(&tested.trickled, tested);
        ending.or((armed.trickle.is_empty() && admits_most).then_some(Ending::Lifted))
    }))
}

/// The addresses that many clients share. Each has the time of its last SYNs, and the load of its failed ones in this second.
#[derive(Default)]
pub struct SharedSources(pub BTreeMap<IpAddr, (i64, f64)>);

impl SharedSources {
    /// Takes the samples of the last `elapsed`. Returns true if it has found a new source.
    pub fn find(
        &mut self,
        samples: &[&NodeSample],
        threshold: u64,
        node: &dyn Node,
        elapsed: i64,
        now: i64,
    ) -> bool {
        let mut syns = BTreeMap::<IpAddr, Vec<&NodeSample>>::new();
        for sample in samples.iter().filter(|sample| sample.packet.is_syn()) {
            syns.entry(sample.packet.source()).or_default().push(sample);
        }
        let (mut room, before) = (COOKIES_PER_SECOND.max(threshold as f64), self.0.len());
        for (source, own) in syns.into_iter().filter(|(_, own)| own.len() > 2) {
            let rate = own.iter().map(|sample| f64::from(sample.rate)).sum::<f64>() * 1e3 / elapsed as f64;
            let has_room = rate < room && (self.0.len() < MAX_SPARED || self.0.contains_key(&source));
            if has_room && node.trust_age(own[0]).is_some_and(|age| age < SHARED_MS) {
                room -= rate;
                self.0.entry(source).or_default().0 = now;
            }
        }
        self.0.len() > before
    }

    /// Call it every second.
    pub fn expire(&mut self, signs: &mut Signs, now: i64) {
        self.0.retain(|source, (seen_at, failed)| {
            if std::mem::take(failed) > TUNING.second_vector_share {
                signs.confirm(Sign::IsTranslated(*source), now);
            }
            now - *seen_at < SECOND
        });
    }
}
