//! Counts each sample towards a known flood, the rates of its target, or the baseline.

use super::Detector;
use crate::detect::flow_spec;
use crate::detect::rate::Rate;
use crate::detect::recent::RecentSample;
use crate::detect::sample::{Fate, Sample, Sender, Witness};
use crate::detect::settings::Nets;
use crate::detect::tally::{Dropper, PacketGroup, Tally};
use crate::detect::targets::Class;
use crate::detect::vector::Vector;
use crate::mine::{Packet, Reaction};

impl Detector {
    /// Takes one batch. An empty batch shows that its sender is there and has no traffic.
    pub fn observe(&mut self, sender: &Sender, samples: &[Sample], now: i64) {
        self.first_batch_at.get_or_insert(now);
        let witness = sender.witness();
        let warm_at = self.senders.record_batch(&sender.name, now);
        for sample in samples {
            self.observe_sample(sample, &witness, warm_at, now);
        }
    }

    /// `warm_at` is the end of the sender's warm-up, unless that has passed.
    fn observe_sample(&mut self, sample: &Sample, witness: &Witness, warm_at: Option<i64>, now: i64) {
        let Some(packet) = packet_of(sample) else { return };
        let Some(nets) = self.settings.nets_of(packet.destination()) else { return };
        self.backends.observe(sample, packet.destination(), now);
        let is_replaced_by_backend = self.backends.replaces(sample, packet.destination());
        self.reject_matching_flow_specs(sample, &packet);

        let is_defended = sample.fate == Fate::Defended;
        let flood_match = self.settings.flood_of(&packet, is_defended);
        let is_welcome = sample.reaction.is_welcome();
        let is_from_cluster = self.settings.cluster.contains(packet.source());
        // A switch does not know what the nodes drop.
        if !is_welcome && !is_from_cluster && !is_replaced_by_backend && *witness != Witness::Switches {
            add_to_tally(&mut self.tally, sample, &packet, nets, sample.dropper(flood_match.is_some()));
        }

        if let Some((position, pattern)) = flood_match
            && sample.reaction != Reaction::Wanted
        {
            let flood = &self.settings.known[position];
            let watch = &mut self.watches[position];
            if flood.sole_witness.as_ref() != Some(witness) {
                watch.add_confirmation(sample);
            }
            if !is_replaced_by_backend {
                watch.add(sample, witness, &packet, pattern);
            }
            // The samples of a known flood count towards an anomaly only until the miner has had its chance to refine the rule.
            if !watch.awaits_miner(flood.kind) {
                return;
            }
        }

        let is_dropped = sample.fate == Fate::Dropped;
        // A packet that a node drops has still used the uplink.
        let fills_uplink = self.settings.guards_uplink && *witness != Witness::Switches;
        if is_replaced_by_backend || (is_dropped && !fills_uplink) {
            return;
        }

        // A host whose address is forged resets each SYN-ACK that it gets. That is no surge.
        let is_welcome_reset = is_welcome && packet.is_reset();
        if !is_from_cluster && !is_welcome_reset {
            for net in nets.distinct() {
                self.targets.add(net, Class::of(&packet), sample, warm_at);
            }
        }
        if !is_from_cluster && !is_welcome {
            self.recent.push(RecentSample::new(now, sample, &packet, witness.clone(), warm_at.is_some()));
        }

        // The nodes spare a wanted packet that matches a rule. In the baseline, it would keep the rule from being made again.
        if is_dropped || is_defended || flood_match.is_some() {
            return;
        }
        if is_welcome {
            self.baseline.offer_wanted(packet, &mut self.random);
        } else {
            self.baseline.offer(packet, now, &mut self.random);
        }
    }

    /// If routers must not drop the packet, rejects the FlowSpec rules that match it.
    fn reject_matching_flow_specs(&mut self, sample: &Sample, packet: &Packet) {
        if self.watches.is_empty() {
            return;
        }
        if sample.reaction.is_welcome() || self.settings.is_exempt(packet.source()) {
            for (watch, flood) in self.watches.iter_mut().zip(&self.settings.known) {
                flow_spec::protect(&mut watch.flow_spec, &flood.patterns, packet);
            }
        }
    }
}

fn add_to_tally(tally: &mut Tally, sample: &Sample, packet: &Packet, nets: Nets, dropper: Option<Dropper>) {
    let group =
        PacketGroup { destination: nets.host, prefix: nets.prefix, vector: Vector::of(packet), dropper };
    let mut packets = f64::from(sample.rate);
    if sample.is_trickled {
        // The rule has dropped the other packets that the sample stands for.
        let dropped = PacketGroup { dropper: Some(Dropper::Mitigation), ..group.clone() };
        tally.add(dropped, Rate::of(packets - 1.0, sample.length));
        packets = 1.0;
    }
    tally.add(group, Rate::of(packets, sample.length));
}

/// Parses the sample, and adds the node's reaction.
fn packet_of(sample: &Sample) -> Option<Packet> {
    let packet = Packet::parse(sample.header, sample.length)?;
    let is_prevented = sample.fate == Fate::Defended && sample.reaction == Reaction::Unknown;
    let reaction = if is_prevented { Reaction::Prevented } else { sample.reaction };
    Some(packet.with_reaction(reaction).with_dns_answer(sample.no_such_name))
}
