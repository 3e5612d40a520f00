//! Finds the Services whose rules kube-proxy has not written. Its health checks pass while its watch of the API server lags.
//!
//! The node sends one packet to the VIP, and asks conntrack whether the destination has changed. The packet is bound to `lo`, so it
//! reaches no other host and no pod with a network of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_datapath::receivers::{Translation, translation};
use sluice_plan::protocol::TCP;
use socket2::{Domain, Socket, Type};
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
                pending.into_iter().filter(|(_, port)| lacks_rule(*port)).map(|(uid, _)| uid).collect()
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
fn lacks_rule(port: Port) -> bool {
    probe(port).is_ok_and(|result| result == Translation::Unchanged)
}

fn probe(Port { protocol, address }: Port) -> io::Result<Translation> {
    let socket = Socket::new(Domain::IPV4, if protocol == TCP { Type::STREAM } else { Type::DGRAM }, None)?;
    socket.bind_device(Some(b"lo"))?;
    socket.set_nonblocking(true)?;
    // A TCP socket reports that its handshake is in progress.
    _ = socket.connect(&address.into());
    if protocol != TCP {
        socket.send(&[])?;
    }
    let source = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    translation(protocol, source, address)
}
