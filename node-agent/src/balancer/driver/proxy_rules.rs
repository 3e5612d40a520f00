//! Finds the Services whose rules kube-proxy has not written. Its health checks pass while its watch of the API server lags.
//!
//! The node sends one packet to the VIP over `lo`, so that it reaches no other host and no pod with a network of its own. If the packet
//! comes back with the same destination, no rule has translated it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_plan::protocol::TCP;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::ServiceProxy;
use crate::balancer::NodeView;
use crate::watched::send_if_changed;

/// The pause between two attempts doubles between these limits.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LAST_PAUSE: Duration = Duration::from_secs(1);
/// The pause is at least this multiple of an attempt's time, which bounds the cost of many Services.
const PAUSE_FACTOR: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Port {
    protocol: u8,
    address: SocketAddr,
}

/// Publishes the uids of those Services, until a channel closes.
pub async fn watch(
    mut view: watch::Receiver<Arc<NodeView>>,
    mut proxy: watch::Receiver<ServiceProxy>,
    untranslated: watch::Sender<BTreeSet<String>>,
) -> anyhow::Result<()> {
    let mut loaded = BTreeMap::new();
    let mut pause = FIRST_PAUSE;
    loop {
        let can_tell = *proxy.borrow_and_update() == ServiceProxy::KubeProxy;
        let current = view.borrow_and_update().clone();
        let wanted = if can_tell { ports(&current) } else { BTreeMap::new() };
        let mut pending = wanted.clone();
        pending.retain(|uid, port| loaded.get(uid) != Some(port));

        let started = Instant::now();
        let mut missing = BTreeSet::new();
        if !pending.is_empty() {
            let probes = move || {
                pending
                    .into_iter()
                    .filter(|(_, port)| lacks_rule(*port).unwrap_or(false))
                    .map(|(uid, _)| uid)
                    .collect()
            };
            missing = spawn_blocking(probes).await?;
        }
        loaded = wanted;
        loaded.retain(|uid, _| !missing.contains(uid));
        let is_waiting = !missing.is_empty();
        send_if_changed(&untranslated, missing);

        sleep(started.elapsed() * PAUSE_FACTOR).await;
        let changed = tokio::select! {
            changed = view.changed() => changed,
            changed = proxy.changed() => changed,
            () = sleep(pause), if is_waiting => Ok(()),
        };
        if changed.is_err() {
            return Ok(());
        }
        pause = if is_waiting { LAST_PAUSE.min(pause * 2) } else { FIRST_PAUSE };
    }
}

/// Returns one port of each Service with a pod, by uid. IPv6 has no route over `lo`.
fn ports(view: &NodeView) -> BTreeMap<String, Port> {
    // In its IPVS mode, kube-proxy gives each VIP to the node.
    let own_addresses = BTreeSet::from_iter(view.facts.addresses.iter().map(|local| local.address));
    let mut ports = BTreeMap::new();
    for part in
        view.plan.balancers.parts.iter().filter(|part| part.settings.is_service && !part.service.is_empty)
    {
        let vips =
            part.vips.iter().filter(|vip| vip.address.is_ipv4() && !own_addresses.contains(&vip.address));
        if let Some(vip) = vips.min_by_key(|vip| vip.protocol != TCP) {
            let address = SocketAddr::new(vip.address, vip.port);
            ports.insert(part.policy.uid.clone(), Port { protocol: vip.protocol, address });
        }
    }
    ports
}

/// Only an unchanged destination counts. A packet that a rule has dropped, as for `loadBalancerSourceRanges`, proves nothing.
fn lacks_rule(Port { protocol, address }: Port) -> io::Result<bool> {
    // A raw socket gets a copy of each packet to its address.
    let mut witness = on_loopback(Type::RAW, protocol)?;
    witness.set_freebind_v4(true)?;
    witness.bind(&address.into())?;

    let sender = on_loopback(if protocol == TCP { Type::STREAM } else { Type::DGRAM }, protocol)?;
    // A TCP socket reports that its handshake is in progress.
    _ = sender.connect(&address.into());
    if protocol != TCP {
        sender.send(&[])?;
    }
    // The kernel has delivered the packet before the call returns.
    Ok(witness.read(&mut [0]).is_ok())
}

fn on_loopback(kind: Type, protocol: u8) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind, Some(Protocol::from(i32::from(protocol))))?;
    socket.bind_device(Some(b"lo"))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use sluice_plan::protocol::UDP;
    use sluice_testkit::netns::Netns;

    use super::*;

    #[test]
    fn only_a_port_that_no_rule_translates_or_drops_lacks_its_rule() {
        let node = Netns::unnamed().unwrap();
        for command in ["link set lo up", "link add eth0 up type veth", "address add 192.0.2.11/24 dev eth0"]
        {
            node.ip(&Vec::from_iter(command.split(' '))).unwrap();
        }
        let rules = "table ip proxy { chain output { type nat hook output priority -100; \
            meta l4proto { tcp, udp } th dport 80 dnat to 10.244.1.2:8080; th dport 81 drop; }; }";
        node.run("nft", &[rules]).unwrap();

        for protocol in [TCP, UDP] {
            let lacks = |port: u16| {
                let address = SocketAddr::from(([192, 0, 2, 200], port));
                node.inside(|| Ok(lacks_rule(Port { protocol, address }).unwrap_or(false))).unwrap()
            };
            assert_eq!([80, 81, 82].map(lacks), [false, false, true], "{protocol}");
        }
    }
}
