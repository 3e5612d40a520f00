//! Watches for network changes. A multicast notification triggers a dump, which is compared with the previous
//! one.
//!
//! Dumps stay correct if the socket has dropped notifications. Attaching or detaching an XDP program through a bpf_link sends no
//! notification, so it shows only with the next one.

mod pods;

use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc::UnboundedReceiver;
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::sys::SocketAddr;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use crate::nexthops::{self, Notifications};
use crate::uplinks::has_default_prefix;
use crate::{Event, NetdevError, Netlink, Nic, Snapshot, VipRoute};

/// Notifications come in bursts; a new interface causes ten. A pause of this length ends a batch.
const BATCH_PAUSE: Duration = Duration::from_millis(20);
const MAX_BATCH_TIME: Duration = Duration::from_millis(100);
/// The wait after a failed dump.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const QUEUED_BATCHES: usize = 16;

const GROUPS: [MulticastGroup; 6] = [
    MulticastGroup::Link,
    MulticastGroup::Ipv4Ifaddr,
    MulticastGroup::Ipv6Ifaddr,
    MulticastGroup::Ipv4Route,
    MulticastGroup::Ipv6Route,
    MulticastGroup::Neigh,
];

/// A batch of events and the resulting state.
#[derive(Clone, Debug)]
pub struct Changes {
    pub events: Vec<Event>,
    pub now: Snapshot,
    /// The changed interfaces if all may belong to pods, and otherwise empty.
    pub pods: Vec<Nic>,
}

/// Watches for changes until the receiver is dropped.
///
/// # Guarantees
/// Every lasting change that the kernel announces is reported within half a second.
///
/// # Errors
/// The sockets cannot be opened, or the first dump fails.
pub async fn watch() -> Result<(Snapshot, mpsc::Receiver<Changes>), NetdevError> {
    let (connection, _, messages) = rtnetlink::new_multicast_connection(&GROUPS)?;
    let connection = tokio::spawn(connection).abort_handle();
    let (nexthop_task, nexthops) = nexthops::subscribe()?;
    let netlink = Netlink::open()?;
    let initial = netlink.snapshot().await?;
    let (sender, receiver) = mpsc::channel(QUEUED_BATCHES);
    let state = initial.clone();
    tokio::spawn(async move {
        follow(netlink, messages, nexthops, state, sender).await;
        nexthop_task.abort();
        connection.abort();
    });
    Ok((initial, receiver))
}

type Messages = UnboundedReceiver<(NetlinkMessage<RouteNetlinkMessage>, SocketAddr)>;

async fn follow(
    netlink: Netlink,
    mut messages: Messages,
    mut nexthops: Notifications,
    mut state: Snapshot,
    sender: mpsc::Sender<Changes>,
) {
    let mut batch = Batch { now: state.clone(), ..Batch::default() };
    loop {
        tokio::select! {
            message = messages.next() => match message {
                Some((first, _)) => {
                    batch.add(&first);
                    collect_batch(&mut messages, &mut batch).await;
                }
                None => return,
            },
            Some(_) = nexthops.next() => {
                // A routing daemon changes many nexthops at once; one dump covers them all.
                let end = Instant::now() + MAX_BATCH_TIME;
                while let Ok(Some(_)) = timeout_at(end, nexthops.next()).await {}
                batch.needs_dump = true;
                batch.have_paths_changed = true;
            }
            () = sleep(RETRY_DELAY), if batch.needs_dump => {}
            () = sender.closed() => return,
        }

        if batch.needs_dump {
            // An interface may be removed during the dump.
            match netlink.snapshot().await {
                Ok(snapshot) => batch.now = snapshot,
                Err(error) => {
                    tracing::debug!(%error, "cannot read the interfaces");
                    continue;
                }
            }
            batch.pods.clear();
            batch.needs_dump = false;
        }

        let mut events = batch.now.since(&state);
        if batch.have_paths_changed {
            batch.have_paths_changed = false;
            events.push(Event::PathsChanged);
        }
        state.clone_from(&batch.now);
        let pods = std::mem::take(&mut batch.pods);
        if !events.is_empty() && sender.send(Changes { events, now: state.clone(), pods }).await.is_err() {
            return;
        }
    }
}

/// Collects further notifications until they pause or the batch times out.
async fn collect_batch(messages: &mut Messages, batch: &mut Batch) {
    let end = Instant::now() + MAX_BATCH_TIME;
    while let Ok(Some((message, _))) =
        timeout_at(end.min(Instant::now() + BATCH_PAUSE), messages.next()).await
    {
        batch.add(&message);
    }
}

/// The effect of a batch of notifications.
#[derive(Default)]
struct Batch {
    /// The last snapshot, updated with the changes of the interfaces in `pods`.
    now: Snapshot,
    pods: Vec<Nic>,
    /// The snapshot must be read again. Neighbours and ordinary routes do not set this, because on a router they change
    /// constantly and the routing table is large.
    needs_dump: bool,
    /// Next hops may have changed.
    have_paths_changed: bool,
}

impl Batch {
    fn add(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        use RouteNetlinkMessage::{DelNeighbour, DelRoute, NewNeighbour, NewRoute};
        match &message.payload {
            // The routes of VIPs do not affect forwarding.
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route))
                if VipRoute::parse(route).is_some() => {}
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route)) => {
                self.have_paths_changed = true;
                if has_default_prefix(route) {
                    self.needs_dump = true;
                }
            }
            NetlinkPayload::InnerMessage(NewNeighbour(_) | DelNeighbour(_)) => self.have_paths_changed = true,
            // A link or address change can remove routes without a notification.
            NetlinkPayload::InnerMessage(other) => {
                self.have_paths_changed = true;
                match pods::apply(&mut self.now, other) {
                    Some(pod) => self.pods.push(pod),
                    None => self.needs_dump = true,
                }
            }
            // After a socket overrun, anything may have changed.
            _ => {
                self.needs_dump = true;
                self.have_paths_changed = true;
            }
        }
    }
}
