//! The settings of one detector.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{Defence, Threshold};

use crate::detect::known::KnownFlood;
use crate::detect::rate::Rate;
use crate::mine::{Packet, Pattern};

/// Lengths of the prefixes that are tracked beside hosts.
const PREFIX_V4: u8 = 24;
const PREFIX_V6: u8 = 48;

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
        let known = self.known.iter().enumerate();
        let matching = known.filter_map(|(at, flood)| Some((at, flood.pattern_of(packet, is_defended)?)));
        let found = matching.min_by_key(|(at, _)| self.known[*at].kind)?;
        (!self.is_exempt(packet.source())).then_some(found)
    }

    pub(crate) fn is_exempt(&self, source: IpAddr) -> bool {
        self.cluster.contains(source) || self.never_drop.iter().any(|set| set.contains(source))
    }

    /// Returns the rates that a flood must exceed.
    pub(crate) fn floor(&self) -> Rate {
        let Threshold { packets_per_second, bits_per_second, .. } = self.threshold;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
    }

    /// Returns the tracked networks of a destination, from its own address to its whole entry of `targets`. They never extend beyond
    /// `targets`, and may be equal. Returns `None` if it is not protected.
    pub(crate) fn nets_of(&self, destination: IpAddr) -> Option<Nets> {
        if destination.is_multicast() {
            return None;
        }
        let covering =
            self.targets.iter().filter(|target| target.contains(&destination)).map(IpNet::prefix_len).min();
        let widest = covering.or(self.targets.is_empty().then_some(0))?;
        let length = widest.max(if destination.is_ipv4() { PREFIX_V4 } else { PREFIX_V6 });
        let net = |length| IpNet::new(destination, length).ok().map(|net| net.trunc());
        Some(Nets { host: destination.into(), prefix: net(length)?, whole: net(covering.unwrap_or(length))? })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Nets {
    pub host: IpNet,
    pub prefix: IpNet,
    pub whole: IpNet,
}

impl Nets {
    pub fn distinct(self) -> impl Iterator<Item = IpNet> {
        let Nets { host, prefix, whole } = self;
        [Some(host), (prefix != host).then_some(prefix), (whole != prefix).then_some(whole)]
            .into_iter()
            .flatten()
    }
}
