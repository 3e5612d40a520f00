//! The settings of one detector.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{Defence, Threshold};

use crate::detect::known::KnownFlood;
use crate::detect::rate::Rate;
use crate::mine::{Packet, Pattern};
use crate::tuning::TUNING;

/// Lengths of the prefixes that are tracked beside hosts.
pub(crate) const PREFIX_V4: u8 = 24;
pub(crate) const PREFIX_V6: u8 = 48;

#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Empty means every destination.
    pub targets: Vec<IpNet>,
    pub threshold: Threshold,
    /// Sources that are never described by a pattern.
    pub never_drop: Vec<Arc<AddressSet>>,
    /// The cluster's own addresses. Their traffic is part of the baseline, and never a flood.
    pub cluster: Arc<AddressSet>,
    pub known: Vec<KnownFlood>,
    pub disabled_defences: Vec<Defence>,
    /// Packets that nodes already drop count as floods too, because they still fill the uplink.
    pub guards_uplink: bool,
}

impl Settings {
    /// Returns the position of the known flood whose rules match the packet, and the matching pattern. Mined rules come first.
    pub(crate) fn flood_of(&self, packet: &Packet, is_defended: bool) -> Option<(usize, &Pattern)> {
        let floods = self.known.iter().enumerate();
        let matching =
            floods.filter_map(|(position, flood)| Some((position, flood.pattern_of(packet, is_defended)?)));
        let best_match = matching.min_by_key(|(position, _)| self.known[*position].kind)?;
        if self.is_exempt(packet.source()) {
            return None;
        }
        Some(best_match)
    }

    /// Whether the network overlaps the target of a known flood.
    pub(crate) fn is_attacked(&self, net: &IpNet) -> bool {
        self.known.iter().any(|flood| flood.overlaps(net))
    }

    pub(crate) fn is_exempt(&self, source: IpAddr) -> bool {
        self.cluster.contains(source) || self.never_drop.iter().any(|set| set.contains(source))
    }

    /// Returns the rates that a flood must exceed.
    pub(crate) fn floor(&self) -> Rate {
        let Threshold { packets_per_second, bits_per_second, .. } = self.threshold;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
    }

    /// Returns the rates that a flood at this network must exceed. They are lower while it is attacked.
    pub(crate) fn floor_of(&self, net: &IpNet) -> Rate {
        let share = if self.is_attacked(net) { TUNING.second_vector_share } else { 1.0 };
        self.floor().scaled(share)
    }

    /// Returns the tracked networks of a destination, from its own address to its whole entry of `targets`. They never extend beyond
    /// `targets`, and may be equal. Returns `None` if it is not protected.
    pub(crate) fn nets_of(&self, destination: IpAddr) -> Option<Nets> {
        if destination.is_multicast() {
            return None;
        }
        let tracked_length = if destination.is_ipv4() { PREFIX_V4 } else { PREFIX_V6 };
        let whole_length = if self.targets.is_empty() {
            tracked_length
        } else {
            let covering = self.targets.iter().filter(|target| target.contains(&destination));
            covering.map(IpNet::prefix_len).min()?
        };
        let prefix = IpNet::new(destination, whole_length.max(tracked_length)).ok()?.trunc();
        let whole = IpNet::new(destination, whole_length).ok()?.trunc();
        Some(Nets { host: destination.into(), prefix, whole })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Nets {
    pub host: IpNet,
    /// The host's /24 or /48, unless the entry of `targets` is smaller.
    pub prefix: IpNet,
    /// The widest entry of `targets` that contains the host.
    pub whole: IpNet,
}

impl Nets {
    pub fn distinct(self) -> impl Iterator<Item = IpNet> {
        let Nets { host, prefix, whole } = self;
        let wider_prefix = (prefix != host).then_some(prefix);
        let wider_whole = (whole != prefix).then_some(whole);
        [Some(host), wider_prefix, wider_whole].into_iter().flatten()
    }
}
