//! Counts the connections that remain on this node while it drains or is out of service, so that a user knows when to switch it off.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_datapath::receivers;
use sluice_plan::BalancerPart;
use sluice_plan::protocol::TCP;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::ServiceProxy;
use crate::balancer::NodeView;
use crate::balancer::last_failure::LastFailure;
use crate::watched::send_if_changed;

/// Each new count causes a status write.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause is at least this multiple of a count's time, which bounds the cost of a large conntrack table.
const PAUSE_FACTOR: u32 = 200;

/// By load balancer uid.
pub type Counts = BTreeMap<String, u32>;

/// Publishes the counts, until a channel closes.
pub async fn watch(
    mut view: watch::Receiver<Arc<NodeView>>,
    proxy: watch::Receiver<ServiceProxy>,
    counts: watch::Sender<Counts>,
) -> anyhow::Result<()> {
    let mut failure = LastFailure::default();
    loop {
        let current = view.borrow_and_update().clone();
        // Conntrack lacks the connections that a CNI's program forwards.
        let counts_services = *proxy.borrow() != ServiceProxy::Cni;
        let is_counted = move |view: &NodeView, part: &BalancerPart| {
            (counts_services || !part.settings.is_service) && is_emptying(view, part)
        };
        let counted_uids = move |view: &NodeView| {
            let parts = view.plan.balancers.parts.iter().filter(|part| is_counted(view, part));
            BTreeSet::from_iter(parts.map(|part| part.policy.uid.clone()))
        };
        let uids = counted_uids(&current);

        let started = Instant::now();
        let mut result = Counts::new();
        if !uids.is_empty() {
            let uids = uids.clone();
            let counted = spawn_blocking(move || count(&current, &uids)).await?;
            failure.note(counted.map(|counts| result = counts).context("cannot count the open connections"));
        }
        send_if_changed(&counts, result);

        let pause = INTERVAL.max(started.elapsed() * PAUSE_FACTOR);
        tokio::select! {
            is_open = async { view.wait_for(|view| counted_uids(view) != uids).await.is_ok() } => {
                if !is_open {
                    return Ok(());
                }
            }
            () = sleep(pause), if !uids.is_empty() => {}
        }
    }
}

/// Whether this node is a backend that drains or is out of service. A node that does not balance has no list of the drains.
fn is_emptying(view: &NodeView, part: &BalancerPart) -> bool {
    let is_own = |backend: IpAddr| view.facts.addresses.iter().any(|local| local.address == backend);
    let Some(target) = part.targets.iter().find(|target| is_own(target.backend)) else { return false };
    let is_draining =
        !part.balances || part.settings.drains.iter().any(|drain| drain.previous.contains(&target.backend));
    part.maintenance.is_out_of_service || (!target.healthy && is_draining)
}

/// Counts a Service's connections in conntrack, and those of a static backend by its sockets. The UDP sessions of the latter leave
/// no trace, so it has no count if it has a UDP port.
fn count(view: &NodeView, uids: &BTreeSet<String>) -> io::Result<Counts> {
    let parts = view.plan.balancers.parts.iter().filter(|part| uids.contains(&part.policy.uid));
    let (services, others): (Vec<_>, Vec<_>) = parts.partition(|part| part.settings.is_service);
    let mut counts = Counts::new();
    if !services.is_empty() {
        let mut tally = Tally::of(services);
        receivers::visit_tracked(|protocol, server| tally.add(protocol, server))?;
        counts.append(&mut tally.counts);
    }
    if !others.is_empty() {
        let mut tally =
            Tally::of(others.into_iter().filter(|part| part.vips.iter().all(|vip| vip.protocol == TCP)));
        for server in receivers::accepted_servers()? {
            tally.add(TCP, server);
        }
        counts.append(&mut tally.counts);
    }
    Ok(counts)
}

#[derive(Default)]
struct Tally<'a> {
    parts: BTreeMap<IpAddr, Vec<&'a BalancerPart>>,
    counts: Counts,
}

impl<'a> Tally<'a> {
    fn of(parts: impl IntoIterator<Item = &'a BalancerPart>) -> Tally<'a> {
        let mut tally = Tally::default();
        for part in parts {
            tally.counts.insert(part.policy.uid.clone(), 0);
            for address in part.addresses() {
                tally.parts.entry(address).or_default().push(part);
            }
        }
        tally
    }

    fn add(&mut self, protocol: u8, server: SocketAddr) {
        let mut parts = self.parts.get(&server.ip()).into_iter().flatten();
        if let Some(part) = parts.find(|part| part.serves(server.ip(), protocol, server.port()))
            && let Some(count) = self.counts.get_mut(&part.policy.uid)
        {
            *count += 1;
        }
    }
}
