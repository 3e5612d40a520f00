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
const SETTLE: Duration = Duration::from_millis(20);
const MAX_BATCH_TIME: Duration = Duration::from_millis(100);
/// The wait after a failed dump.
const RETRY: Duration = Duration::from_millis(500);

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
    let first = netlink.snapshot().await?;
    let (sender, receiver) = mpsc::channel(16);
    let state = first.clone();
    tokio::spawn(async move {
        follow(netlink, messages, nexthops, state, sender).await;
        nexthop_task.abort();
        connection.abort();
    });
    Ok((first, receiver))
}

type Messages = UnboundedReceiver<(NetlinkMessage<RouteNetlinkMessage>, SocketAddr)>;

async fn follow(
    netlink: Netlink,
    mut messages: Messages,
    mut nexthops: Notifications,
    mut state: Snapshot,
    sender: mpsc::Sender<Changes>,
) {
    let mut touched = Touched { now: state.clone(), ..Touched::default() };
    loop {
        tokio::select! {
            message = messages.next() => match message {
                Some((first, _)) => {
                    touched.add(&first);
                    settle(&mut messages, &mut touched).await;
                }
                None => return,
            },
            Some(_) = nexthops.next() => {
                // A routing daemon changes many nexthops at once; one dump covers them all.
                let end = Instant::now() + MAX_BATCH_TIME;
                while let Ok(Some(_)) = timeout_at(end, nexthops.next()).await {}
                (touched.needs_dump, touched.paths) = (true, true);
            }
            () = sleep(RETRY), if touched.needs_dump => {}
            () = sender.closed() => return,
        }
        if touched.needs_dump {
            // An interface may be removed during the dump.
            let read = netlink
                .snapshot()
                .await
                .inspect_err(|error| tracing::debug!(%error, "cannot read the interfaces"));
            let Ok(now) = read else { continue };
            (touched.now, touched.pods, touched.needs_dump) = (now, Vec::new(), false);
        }
        let mut events = touched.now.since(&state);
        events.extend(std::mem::take(&mut touched.paths).then_some(Event::PathsChanged));
        state.clone_from(&touched.now);
        let pods = std::mem::take(&mut touched.pods);
        if !events.is_empty() && sender.send(Changes { events, now: state.clone(), pods }).await.is_err() {
            return;
        }
    }
}

/// Collects further notifications until they pause or the batch times out.
async fn settle(messages: &mut Messages, touched: &mut Touched) {
    let end = Instant::now() + MAX_BATCH_TIME;
    while let Ok(Some((message, _))) = timeout_at(end.min(Instant::now() + SETTLE), messages.next()).await {
        touched.add(&message);
    }
}

/// The effect of a batch of notifications.
#[derive(Default)]
struct Touched {
    /// The last snapshot, with the changes of these pods' interfaces.
    now: Snapshot,
    pods: Vec<Nic>,
    /// On a router, neighbours and routes change constantly and the routing table is large, so they need no dump.
    needs_dump: bool,
    /// Next hops may have changed.
    paths: bool,
}

impl Touched {
    fn add(&mut self, message: &NetlinkMessage<RouteNetlinkMessage>) {
        use RouteNetlinkMessage::{DelNeighbour, DelRoute, NewNeighbour, NewRoute};
        match &message.payload {
            // The routes of VIPs do not affect forwarding.
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route))
                if VipRoute::parse(route).is_some() => {}
            NetlinkPayload::InnerMessage(NewRoute(route) | DelRoute(route)) => {
                self.paths = true;
                self.needs_dump |= has_default_prefix(route);
            }
            NetlinkPayload::InnerMessage(NewNeighbour(_) | DelNeighbour(_)) => self.paths = true,
            // A link or address change can remove routes without a notification.
            NetlinkPayload::InnerMessage(other) => {
                let pod = pods::apply(&mut self.now, other);
                (self.needs_dump, self.paths) = (self.needs_dump || pod.is_none(), true);
                self.pods.extend(pod);
            }
            // After a socket overrun, anything may have changed.
            _ => (self.needs_dump, self.paths) = (true, true),
        }
    }
}
