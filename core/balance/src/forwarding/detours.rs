//! A node's local changes to the planned rings, which bypass the backends that fail its health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_abi::MAX_PREVIOUS;
use sluice_plan::standby;

/// The detours of one load balancer. The agent stores them by field position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detours {
    pub backends: BTreeMap<IpAddr, Detour>,
    /// The node's own kube-proxy stands in if no backend can.
    pub may_hand_off: bool,
    /// The backends that answer no ping, and so cannot return the packets of other backends' connections.
    #[serde(skip)]
    pub silent: BTreeSet<IpAddr>,
    /// By backend, each set of backends from which its standbys were chosen. A later plan may have other ones.
    #[serde(skip)]
    pub standby_sets: BTreeMap<IpAddr, Vec<Vec<IpAddr>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detour {
    /// The backend works again. It gets its new connections back, and the standby keeps those that it has.
    pub is_over: bool,
    /// The backend may have connections from before the detour. They stay, in case the check is wrong.
    pub has_connections: bool,
}

/// The receiver of a slot's packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    Backend(IpAddr),
    /// The kube-proxy of this node, if the node is not a backend.
    ThisNode,
}

/// The backends of a port.
pub struct Backends {
    pub all: Vec<IpAddr>,
    /// Those that have slots and pass this node's checks.
    pub usable: Vec<IpAddr>,
    /// Those of a Service that have slots or drain.
    pub in_use: Vec<IpAddr>,
    /// The one that is this node.
    pub own: Option<IpAddr>,
}

impl Detours {
    /// Whether the backend may stand in for another.
    pub fn allows(&self, backend: IpAddr) -> bool {
        self.backends.get(&backend).is_none_or(|detour| detour.is_over)
    }

    /// Returns the receivers of a slot in the order in which they are asked. `planned` has the owner and the draining backends.
    pub fn receivers(
        &self,
        slot: u32,
        planned: &[IpAddr],
        backends: &Backends,
        is_udp: bool,
    ) -> Vec<Receiver> {
        let (mut receivers, mut earlier) = (Vec::new(), Vec::new());
        // Under two names, this node would take the place of a backend that has connections.
        let this_node = backends.own.map_or(Receiver::ThisNode, Receiver::Backend);
        for (position, &backend) in planned.iter().enumerate() {
            let own = Receiver::Backend(backend);
            let Some(detour) = self.backends.get(&backend) else {
                receivers.push(own);
                continue;
            };
            let among = |candidates: &Vec<IpAddr>| {
                let other = standby(slot, candidates.iter().copied().filter(|other| *other != backend));
                other.map(Receiver::Backend).or(self.may_hand_off.then_some(this_node))
            };
            let sets =
                self.standby_sets.get(&backend).map_or(std::slice::from_ref(&backends.usable), Vec::as_slice);
            earlier.extend(sets.iter().filter_map(among));
            match (among(&backends.usable), detour.is_over, detour.has_connections, position) {
                (Some(other), false, false, _) => receivers.push(other),
                (Some(other), false, true, 0) => receivers.extend([other, own]),
                _ => receivers.push(own),
            }
        }
        if is_udp {
            receivers.truncate(1);
            return receivers;
        }
        earlier.extend(self.possible_holders(&backends.in_use).map(Receiver::Backend));
        earlier.retain(|standby| !matches!(standby, Receiver::Backend(gone) if !backends.all.contains(gone)));
        for standby in earlier {
            if receivers.contains(&standby) {
                continue;
            }
            // The last receiver stays last, because it takes the connections that no receiver has recorded.
            let mut extended = receivers.clone();
            extended.extend((receivers.len() == 1).then(|| receivers[0]));
            extended.insert(extended.len() - 1, standby);
            if self.compacted(extended.clone()).len() <= 1 + MAX_PREVIOUS {
                receivers = extended;
            }
        }
        let mut receivers = self.compacted(receivers);
        if receivers.len() > 1 + MAX_PREVIOUS {
            receivers.drain(MAX_PREVIOUS..receivers.len() - 1);
        } else if let ([only], Some(owner)) = (&receivers[..], planned.first())
            && *only != Receiver::Backend(*owner)
            && self.backends.get(owner).is_some_and(|detour| !detour.has_connections)
        {
            // A standby records its connections only if it is asked, and it needs the records once the owner answers.
            receivers.push(*only);
        }
        receivers
    }

    /// Returns every backend that answers, if a slot can ask them all.
    ///
    /// With so few backends, a failure can leave the VIP to a node with an outdated plan. That node may have chosen any of them.
    fn possible_holders(&self, in_use: &[IpAddr]) -> impl Iterator<Item = IpAddr> {
        let answers = |backend: &IpAddr| {
            !self.silent.contains(backend)
                && self.backends.get(backend).is_none_or(|detour| detour.has_connections)
        };
        in_use.iter().copied().filter(|_| in_use.len() <= 1 + MAX_PREVIOUS).filter(answers)
    }

    /// Removes the receivers that a TCP slot must not ask: silent ones, and those that it has asked already.
    fn compacted(&self, mut receivers: Vec<Receiver>) -> Vec<Receiver> {
        self.bypass_silent(&mut receivers);
        // A returned packet continues behind the sender's first entry, so a second request to that backend would loop.
        let last = receivers.pop();
        let mut asked = Vec::new();
        receivers.retain(|receiver| {
            let is_new = !asked.contains(receiver);
            asked.push(*receiver);
            is_new
        });
        receivers.extend(last);
        receivers.dedup();
        receivers
    }

    /// Asks all other receivers before the first silent one. It then gets only packets that nobody else has a connection for.
    fn bypass_silent(&self, receivers: &mut Vec<Receiver>) {
        let is_silent = |receiver: &Receiver| matches!(receiver, Receiver::Backend(backend) if self.silent.contains(backend));
        let (Some(first), false) =
            (receivers.iter().copied().find(is_silent), receivers.iter().all(is_silent))
        else {
            return;
        };
        receivers.retain(|receiver| !is_silent(receiver));
        receivers.push(first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standbys(usable: &[IpAddr]) -> Backends {
        Backends { all: usable.to_vec(), usable: usable.to_vec(), in_use: Vec::new(), own: None }
    }

    /// Backends are letters, and `.` is this node's kube-proxy. The detour concerns `A`.
    fn receivers(
        is_over: bool,
        has_connections: bool,
        planned: &str,
        usable: &str,
        may_hand_off: bool,
    ) -> String {
        let addresses = |letters: &str| {
            letters.bytes().map(|letter| IpAddr::from([10, 0, 0, letter])).collect::<Vec<_>>()
        };
        let backends = [(addresses("A")[0], Detour { is_over, has_connections })].into();
        let found = Detours { backends, may_hand_off, ..Detours::default() }.receivers(
            7,
            &addresses(planned),
            &standbys(&addresses(usable)),
            false,
        );
        let letter = |receiver: Receiver| match receiver {
            Receiver::Backend(IpAddr::V4(address)) => char::from(address.octets()[3]),
            _ => '.',
        };
        found.into_iter().map(letter).collect()
    }

    #[test]
    fn connections_stay_where_they_are_before_during_and_after_a_detour() {
        assert_eq!(receivers(false, true, "A", "B", false), "BA");
        assert_eq!(receivers(true, true, "A", "AB", false), "ABA");
        assert_eq!(receivers(false, true, "CA", "C", false), "CA");
        assert_eq!(receivers(false, true, "CA", "BC", false), "CBA");
        assert_eq!(receivers(false, true, "ACDE", "B", false), "BACE");
    }

    #[test]
    fn a_backend_that_was_never_reached_is_replaced_in_every_position() {
        assert_eq!(receivers(false, false, "A", "", true), "..");
        assert_eq!(receivers(false, false, "BA", "B", true), "B");
    }

    #[test]
    fn a_backend_that_answers_late_keeps_the_connections_that_other_nodes_gave_it() {
        assert_eq!(receivers(false, false, "A", "B", false), "BB");
        assert_eq!(receivers(true, false, "A", "AB", false), "ABA");
        assert_eq!(receivers(true, false, "CA", "AC", false), "CA");
        assert_eq!(receivers(true, false, "CA", "ABC", false), "CBA");
    }

    #[test]
    fn a_standby_keeps_its_connections_when_the_plan_changes() {
        let [a, b, c, gone] = [1, 2, 3, 4].map(|host| IpAddr::from([10, 0, 0, host]));
        let detours = Detours {
            backends: [(a, Detour { is_over: true, has_connections: true })].into(),
            standby_sets: [(a, vec![vec![b], vec![gone]])].into(),
            ..Detours::default()
        };
        for (planned, usable, expected) in [
            (vec![c, a], vec![c], [c, b, a]),
            (vec![a], vec![a], [a, b, a]),
            (vec![a], vec![a, b, c], [a, b, a]),
        ] {
            let backends = Backends { all: vec![a, b, c], usable, in_use: Vec::new(), own: None };
            for slot in 0..16 {
                assert_eq!(
                    detours.receivers(slot, &planned, &backends, false),
                    expected.map(Receiver::Backend)
                );
            }
        }
    }

    #[test]
    fn a_standby_keeps_its_connections_when_one_of_two_failed_backends_recovers() {
        let all @ [failed, live, silent] = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        let chain = |is_over: bool, slot: u32, planned: &[IpAddr]| {
            let usable = if is_over { vec![failed, live] } else { vec![live] };
            let detours = Detours {
                backends: [(failed, is_over), (silent, false)]
                    .map(|(backend, is_over)| (backend, Detour { is_over, has_connections: true }))
                    .into(),
                silent: [silent].into(),
                standby_sets: [(failed, vec![vec![live]]), (silent, vec![usable.clone(), vec![live]])].into(),
                ..Detours::default()
            };
            detours.receivers(
                slot,
                planned,
                &Backends { all: all.to_vec(), usable, in_use: all.to_vec(), own: None },
                false,
            )
        };
        // Each number stands for one list of backends, in base 3.
        for (length, number) in (1..=4).flat_map(|length| (0..3_usize.pow(length)).map(move |n| (length, n)))
        {
            let planned = Vec::from_iter((0..length).map(|digit| all[number / 3_usize.pow(digit) % 3]));
            for slot in 0..8 {
                let (during, after) = (chain(false, slot, &planned), chain(true, slot, &planned));
                assert!(after.contains(&during[0]), "{planned:?}: {during:?} became {after:?}");
            }
        }
    }

    #[test]
    fn a_detour_of_a_small_service_asks_every_backend_that_answers() {
        let all @ [owner, standby, draining, other, _] =
            [1, 2, 3, 4, 5].map(|host| IpAddr::from([10, 0, 0, host]));
        let chain = |is_over: bool, silent: &[IpAddr], count: usize| {
            let detours = Detours {
                backends: [(owner, Detour { is_over, has_connections: true })].into(),
                silent: silent.iter().copied().collect(),
                ..Detours::default()
            };
            let backends = Backends {
                all: all.to_vec(),
                usable: vec![standby],
                in_use: all[..count].to_vec(),
                own: None,
            };
            detours.receivers(0, &[owner], &backends, false)
        };
        assert_eq!(chain(false, &[owner], 3), [standby, draining, owner].map(Receiver::Backend));
        assert_eq!(chain(true, &[], 3), [owner, standby, draining, owner].map(Receiver::Backend));
        assert_eq!(chain(false, &[owner, draining], 4), [standby, other, owner].map(Receiver::Backend));
        assert_eq!(chain(false, &[owner], 5), [standby, owner].map(Receiver::Backend));
    }

    #[test]
    fn a_backend_that_hands_off_to_itself_displaces_no_other() {
        let all @ [avoided, second, third] = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        let backends = [(avoided, Detour { is_over: false, has_connections: true })].into();
        let detours = Detours { backends, may_hand_off: true, ..Detours::default() };
        for own in all {
            let backends =
                Backends { all: all.to_vec(), usable: vec![], in_use: all.to_vec(), own: Some(own) };
            let chain = detours.receivers(0, &[avoided, second, third, avoided], &backends, false);
            assert!(all.iter().all(|backend| chain.contains(&Receiver::Backend(*backend))), "{chain:?}");
            assert_eq!([chain[0], chain[3]], [own, avoided].map(Receiver::Backend));
        }
    }

    #[test]
    fn without_a_standby_the_plan_stays() {
        assert_eq!(receivers(false, true, "A", "", false), "A");
    }

    #[test]
    fn a_silent_backend_is_never_asked() {
        let [silent, live] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        let backends = BTreeMap::from([(silent, Detour { is_over: false, has_connections: true })]);
        let detours = Detours { backends, silent: [silent].into(), ..Detours::default() };
        for planned in [vec![silent], vec![silent, live], vec![live, silent, live]] {
            let expected = [live, silent].map(Receiver::Backend);
            assert_eq!(detours.receivers(0, &planned, &standbys(&[live]), false), expected, "{planned:?}");
        }
    }

    #[test]
    fn no_backend_is_asked_twice() {
        let [a, b, c] = [1, 2, 3].map(|host| IpAddr::from([10, 0, 0, host]));
        let recovered = Detour { is_over: true, has_connections: true };
        let detours = Detours { backends: [(a, recovered)].into(), ..Detours::default() };
        assert_eq!(
            detours.receivers(0, &[a, b, a], &standbys(&[a, c]), false),
            [a, b, c, a].map(Receiver::Backend)
        );
    }
}
