//! Reports the state of this node's kube-proxy, and the draining ring slots in which the node has no connection left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_client::Telemetry;
use sluice_compile::balance::Flow;
use sluice_datapath::{ActiveSlot, ActiveSlots, TrackedConnection};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, NodePlan, SlotSet};
use sluice_proto::v1::{ServiceState, ServiceStates, StandbySet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::assessment::{Assessment, BackendState, BalancerState, Proxy};
use super::last_failure::LastFailure;
use super::scan_pause::with_pause;
use crate::datapath_thread::DatapathHandle;

/// Conntrack is read this often while a slot drains from this node.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Without conntrack, a slot is busy for this long after a packet. Cilium forgets an idle TCP connection after 8,000 s.
const TCP_IDLE_TIME: Duration = Duration::from_secs(8_192);
/// Conntrack's default for a UDP session.
const UDP_IDLE_TIME: Duration = Duration::from_secs(120);

/// By balancer uid, the idle slots of all ports, and those of the UDP ports.
type Idle = BTreeMap<String, [SlotSet; 2]>;

/// Runs until a channel closes.
pub async fn run(
    kernel: DatapathHandle,
    plan: watch::Receiver<Arc<NodePlan>>,
    mut assessment: watch::Receiver<Arc<Assessment>>,
    telemetry: watch::Sender<Telemetry>,
) -> anyhow::Result<()> {
    let (mut idle, mut scan_at, mut last_failure) = (BTreeMap::new(), Instant::now(), LastFailure::default());
    loop {
        let states = assessment.borrow_and_update().clone();
        if Instant::now() >= scan_at {
            let (begun, plan, states) = (Instant::now(), plan.borrow().clone(), states.clone());
            let active = kernel.call(|datapath| datapath.active_slots()).await?;
            let paced = move || with_pause(SCAN_INTERVAL, || scan(&plan, &states, active.as_ref()));
            let (scanned, pause) = tokio::task::spawn_blocking(paced).await?;
            idle = scanned.as_ref().cloned().unwrap_or_default();
            last_failure.note(scanned.map(drop));
            scan_at = begun + pause;
        }
        let has_kube_proxy = states.values().any(|state| state.has_kube_proxy);
        let has_cilium = states.values().any(|state| state.has_cilium);
        let report = ServiceStates { services: report(&states, &idle), has_kube_proxy, has_cilium };
        telemetry.send_if_modified(|telemetry| {
            std::mem::replace(&mut telemetry.services, report) != telemetry.services
        });
        tokio::select! {
            changed = assessment.changed() => if changed.is_err() { return Ok(()) },
            () = sleep_until(scan_at) => {}
        }
    }
}

fn report(states: &Assessment, idle: &Idle) -> Vec<ServiceState> {
    let reports = states.iter().map(|(uid, state)| ServiceState {
        policy_uid: uid.clone(),
        proxy_failure: match &state.proxy {
            Proxy::Closed(reason) | Proxy::Absent(reason) if state.own_backend.is_some() => reason.clone(),
            _ => String::new(),
        },
        proxy_is_absent: matches!(state.proxy, Proxy::Absent(_)),
        idle_slots: idle.get(uid).map(|[all, _]| all.0.clone()).unwrap_or_default(),
        idle_udp_slots: idle.get(uid).map(|[_, udp]| udp.0.clone()).unwrap_or_default(),
        is_checking: state.backends.values().any(|backend| *backend == BackendState::Unknown),
        silent_backends: state.silent.iter().map(IpAddr::to_string).collect(),
        recovered_backends: state.recovered.keys().map(IpAddr::to_string).collect(),
        standby_sets: state
            .recovered
            .iter()
            .flat_map(|(backend, sets)| standby_sets(*backend, sets))
            .collect(),
    });
    reports
        .filter(|report| {
            report.is_checking
                || !report.proxy_failure.is_empty()
                || !report.idle_slots.is_empty()
                || !report.idle_udp_slots.is_empty()
                || !report.recovered_backends.is_empty()
                || !report.silent_backends.is_empty()
        })
        .collect()
}

fn standby_sets(backend: IpAddr, sets: &[Vec<IpAddr>]) -> impl Iterator<Item = StandbySet> {
    let texts = sets.iter().map(|set| set.iter().map(IpAddr::to_string).collect());
    texts.map(move |standbys| StandbySet { backend: backend.to_string(), standbys })
}

/// Returns the idle slots by balancer uid. A slot is busy if conntrack or the program's own record shows activity in it.
fn scan(plan: &NodePlan, states: &Assessment, active: Option<&ActiveSlots>) -> anyhow::Result<Idle> {
    let mut draining = DrainingSlots::of(plan, states);
    if draining.is_empty() {
        return Ok(BTreeMap::new());
    }
    let tracked = sluice_datapath::tracked_connections(|connection| draining.note(&connection));
    match active {
        // A node that records its active slots may lack conntrack.
        Some(active) => {
            let slots = active
                .read()
                .context("cannot read the active slots, so the drains of Services do not end")?;
            slots.iter().for_each(|slot| draining.note_activity(slot));
        }
        None => tracked.map_err(|error| {
            anyhow::anyhow!("cannot read conntrack, so the drains of Services do not end: {error}")
        })?,
    }
    Ok(draining.idle())
}

pub fn flow_of(&TrackedConnection { client, server, protocol }: &TrackedConnection) -> Flow {
    let (source_port, destination_port) = (client.port(), server.port());
    Flow { source: client.ip(), source_port, destination: server.ip(), destination_port, protocol }
}

/// The slots that drain from this node.
#[derive(Default)]
pub struct DrainingSlots<'a> {
    /// By VIP, protocol and first port.
    ports: BTreeMap<(IpAddr, u8, u16), Port<'a>>,
    /// The balancer uid, the slot and the protocol of each connection in one of them.
    busy: BTreeSet<(&'a str, u32, u8)>,
}

struct Port<'a> {
    part: &'a BalancerPart,
    last: u16,
    /// The ring's size.
    size: u32,
    slots: BTreeSet<u32>,
}

impl<'a> DrainingSlots<'a> {
    pub fn of(plan: &'a NodePlan, states: &Assessment) -> DrainingSlots<'a> {
        DrainingSlots::select(plan, states, |_| false)
    }

    /// Returns the slots in which this node may be asked for its connections. While a backend is silent, that can be any slot.
    pub fn asked(plan: &'a NodePlan, states: &Assessment) -> DrainingSlots<'a> {
        DrainingSlots::select(plan, states, |state| !state.silent.is_empty())
    }

    /// Returns every slot of the Services that have this node as a backend.
    pub fn all(plan: &'a NodePlan, states: &Assessment) -> DrainingSlots<'a> {
        DrainingSlots::select(plan, states, |_| true)
    }

    fn select(
        plan: &'a NodePlan,
        states: &Assessment,
        wants_all: fn(&BalancerState) -> bool,
    ) -> DrainingSlots<'a> {
        let rings = sluice_datapath::vips(plan).unwrap_or_default();
        let sizes: BTreeMap<u32, u32> =
            rings.into_iter().map(|(_, vip)| (vip.balancer, vip.mask + 1)).collect();
        let mut draining = DrainingSlots::default();
        for (position, part) in (0..).zip(&plan.balancers.parts).filter(|(_, part)| part.settings.is_service)
        {
            let size = sizes.get(&position).copied().unwrap_or(part.service.slots);
            let Some(state) = states.get(&part.policy.uid).filter(|_| size > 0) else { continue };
            let Some(own) = state.own_backend else { continue };
            for drain in part.settings.drains.iter().filter(|drain| drain.previous.contains(&own)) {
                draining.add(part, drain.vip, size, drain.slots.iter().copied());
            }
            // The plan does not list the draining UDP slots. A report covers all ports, so it must then consider all of
            // their slots.
            let needs_all = part.service.drains_udp || wants_all(state);
            for position in (0..part.vips.len() as u32).filter(|_| needs_all) {
                draining.add(part, position, size, 0..size);
            }
        }
        draining
    }

    fn add(&mut self, part: &'a BalancerPart, position: u32, size: u32, slots: impl Iterator<Item = u32>) {
        let Some(vip) = part.vips.get(position as usize) else { return };
        let last = part.settings.end_port(position).unwrap_or(vip.port);
        let port = Port { part, last, size, slots: BTreeSet::new() };
        self.ports.entry((vip.address, vip.protocol, vip.port)).or_insert(port).slots.extend(slots);
    }

    pub fn is_empty(&self) -> bool {
        self.ports.is_empty()
    }

    /// Returns the balancer uid and the slot of a connection in one of these slots.
    pub fn slot_of(&self, connection: &TrackedConnection) -> Option<(&'a str, u32)> {
        let flow @ Flow { destination: vip, destination_port, protocol, .. } = flow_of(connection);
        let before = self.ports.range((vip, protocol, 0)..=(vip, protocol, destination_port)).next_back();
        let (_, port) = before.filter(|(_, port)| destination_port <= port.last)?;
        let hashed = if port.part.settings.has_client_affinity { flow.with_client_affinity() } else { flow };
        let slot = hashed.slot(port.size);
        port.slots.contains(&slot).then_some((&port.part.policy.uid, slot))
    }

    fn note(&mut self, connection: &TrackedConnection) {
        self.busy.extend(self.slot_of(connection).map(|(uid, slot)| (uid, slot, connection.protocol)));
    }

    fn note_activity(&mut self, active: &ActiveSlot) {
        let idle_time = if active.protocol == TCP { TCP_IDLE_TIME } else { UDP_IDLE_TIME };
        let Some(port) = self.ports.get(&(active.vip, active.protocol, active.port)) else { return };
        if active.quiet_for < idle_time && port.slots.contains(&active.slot) {
            self.busy.insert((&port.part.policy.uid, active.slot, active.protocol));
        }
    }

    fn idle(&self) -> Idle {
        let mut idle = BTreeMap::<&str, [Vec<u32>; 2]>::new();
        for ((_, protocol, _), port) in &self.ports {
            let uid = port.part.policy.uid.as_str();
            let [all, udp] = idle.entry(uid).or_default();
            let without_udp = port.slots.iter().filter(|slot| !self.busy.contains(&(uid, **slot, UDP)));
            all.extend(without_udp.clone().filter(|slot| !self.busy.contains(&(uid, **slot, TCP))));
            udp.extend(without_udp.filter(|_| *protocol == UDP));
        }
        idle.into_iter().map(|(uid, lists)| (uid.to_owned(), lists.map(SlotSet::from_iter))).collect()
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::Drain;

    use super::*;
    use crate::balancer::node_view::fixtures::{BACKEND, VIP, ip, view};

    #[test]
    fn only_the_slots_of_open_connections_to_the_vip_are_busy() {
        let view = view(|part| {
            (part.settings.is_service, part.service.slots) = (true, 256);
            part.settings.drains =
                vec![Drain { vip: 0, previous: vec![ip(BACKEND)], slots: (0..256).collect() }];
        });
        let states =
            [(String::new(), BalancerState { own_backend: Some(ip(BACKEND)), ..BalancerState::default() })];
        let mut draining = DrainingSlots::of(&view.plan, &states.into());
        let source = ip("198.51.100.2");
        for (server, port) in [(VIP, 80), (VIP, 81), (BACKEND, 80)] {
            draining.note(&TrackedConnection {
                client: (source, 5000).into(),
                server: (ip(server), port).into(),
                protocol: 6,
            });
        }
        let flow =
            Flow { source, source_port: 5000, destination: ip(VIP), destination_port: 80, protocol: 6 };
        let idle = &draining.idle()[""][0];
        assert_eq!((0..256).filter(|slot| !idle.contains(*slot)).collect::<Vec<_>>(), [flow.slot(256)]);
    }

    #[test]
    fn a_slot_that_conntrack_does_not_know_is_busy_until_it_has_been_quiet_for_long() {
        let view = view(|part| {
            (part.settings.is_service, part.service.slots) = (true, 256);
            part.settings.drains =
                vec![Drain { vip: 0, previous: vec![ip(BACKEND)], slots: (0..4).collect() }];
        });
        let state = BalancerState { own_backend: Some(ip(BACKEND)), ..BalancerState::default() };
        let mut draining = DrainingSlots::of(&view.plan, &[(String::new(), state)].into());
        for (slot, port, quiet_for) in
            [(0, 80, Duration::from_secs(3_600)), (1, 80, TCP_IDLE_TIME), (2, 81, Duration::ZERO)]
        {
            draining.note_activity(&ActiveSlot { vip: ip(VIP), protocol: TCP, port, slot, quiet_for });
        }
        assert_eq!(draining.idle()[""][0], (1..4).collect());
    }

    #[test]
    fn a_node_may_be_asked_in_any_slot_while_a_backend_is_silent() {
        let view = view(|part| (part.settings.is_service, part.service.slots) = (true, 256));
        for silent in [vec![], vec![ip("192.0.2.8")]] {
            let expected = silent.is_empty();
            let state = BalancerState { own_backend: Some(ip(BACKEND)), silent, ..BalancerState::default() };
            let states = [(String::new(), state)].into();
            assert_eq!(DrainingSlots::asked(&view.plan, &states).is_empty(), expected);
            assert!(DrainingSlots::of(&view.plan, &states).is_empty());
        }
    }

    #[test]
    fn tcp_traffic_does_not_keep_a_slot_busy_for_udp() {
        let view = view(|part| {
            (part.settings.is_service, part.service.slots, part.service.drains_udp) = (true, 256, true);
            part.vips.push(sluice_plan::VipRef { protocol: UDP, ..part.vips[0].clone() });
        });
        let state = BalancerState { own_backend: Some(ip(BACKEND)), ..BalancerState::default() };
        let mut draining = DrainingSlots::of(&view.plan, &[(String::new(), state)].into());
        draining.note_activity(&ActiveSlot {
            vip: ip(VIP),
            protocol: TCP,
            port: 80,
            slot: 0,
            quiet_for: Duration::ZERO,
        });
        assert_eq!(draining.idle()[""], [(1..256).collect(), (0..256).collect()]);
    }

    #[test]
    fn a_udp_session_keeps_its_slot_busy() {
        let view = view(|part| {
            (part.settings.is_service, part.service.slots) = (true, 256);
            (part.vips[0].protocol, part.service.drains_udp) = (17, true);
        });
        let state = BalancerState { own_backend: Some(ip(BACKEND)), ..BalancerState::default() };
        let mut draining = DrainingSlots::of(&view.plan, &[(String::new(), state)].into());
        let (client, server) = ((ip("198.51.100.2"), 5000).into(), (ip(VIP), 80).into());
        let [tcp, udp] = [6, 17].map(|protocol| TrackedConnection { client, server, protocol });
        [&tcp, &udp].into_iter().for_each(|connection| draining.note(connection));
        let idle = &draining.idle()[""][0];
        assert_eq!(Vec::from_iter((0..256).filter(|slot| !idle.contains(*slot))), [flow_of(&udp).slot(256)]);
    }
}
