//! Programs Linux traffic control: flower filters for offloaded rules, and an HTB qdisc for shaping.
//!
//! The kernel holds the only state. Each call reads it and changes what differs, so a call also repairs drift and works
//! after a restart. Qdiscs and filters of other owners are never changed.

mod api;
mod error;
mod flower;
mod qdisc;
mod reply;
mod request;
mod shaping;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use sluice_netlink::{NETLINK_ROUTE, Socket};
use sluice_plan::flower::FlowerFilter;

pub use api::{Counters, HANDLE, MIN_QUEUE_BYTES, Placement, ShapeClass};
pub use error::Error;

/// A connection to the traffic control of the network namespace in which it was opened.
#[derive(Clone)]
pub struct Tc {
    socket: Arc<Mutex<Socket>>,
}

impl Tc {
    /// # Errors
    /// The netlink socket cannot be opened.
    pub fn open() -> Result<Tc, Error> {
        Ok(Tc { socket: Arc::new(Mutex::new(Socket::open(NETLINK_ROUTE)?)) })
    }

    /// Makes `filters` Sluice's ingress filters on the interface. An empty list removes them.
    ///
    /// New filters are added before old ones are removed. A filter that stays keeps its counters, even if its `rule`
    /// changes. The call adds a clsact qdisc if necessary, and never removes it, because other programs can share it.
    ///
    /// # Errors
    /// The kernel or the driver refuses a filter. The previous filters then stay in place.
    pub async fn set_flower(
        &self,
        ifindex: u32,
        filters: &[FlowerFilter],
        placement: Placement,
    ) -> Result<(), Error> {
        let filters = filters.to_vec();
        self.run(move |socket| flower::set(socket, ifindex, &filters, placement)).await
    }

    /// Returns the counters for each position in `filters`. A filter that is not installed, or that repeats an earlier
    /// one, has zeros.
    ///
    /// # Errors
    /// The filters cannot be read.
    pub async fn flower_counters(
        &self,
        ifindex: u32,
        filters: &[FlowerFilter],
    ) -> Result<Vec<Counters>, Error> {
        let filters = filters.to_vec();
        self.run(move |socket| flower::counters(socket, ifindex, &filters)).await
    }

    /// Makes `classes` the shaping classes of the interface. An empty list restores the default qdisc.
    ///
    /// A class that stays keeps its queued packets. Packets that select no class are sent at once.
    ///
    /// # Errors
    /// The interface has [another owner's qdisc](Error::ForeignQdisc), a class is invalid, or the kernel refuses a change.
    pub async fn set_shaping(&self, ifindex: u32, classes: &[ShapeClass]) -> Result<(), Error> {
        let classes = classes.to_vec();
        self.run(move |socket| shaping::set(socket, ifindex, &classes)).await
    }

    /// Returns the interfaces that have Sluice's qdisc or filters.
    ///
    /// # Errors
    /// The qdiscs or filters cannot be read.
    pub async fn owned(&self) -> Result<BTreeSet<u32>, Error> {
        self.run(|socket| {
            let mut owned = BTreeSet::new();
            for qdisc in qdisc::all(socket)? {
                if qdisc.is_own_root() || (qdisc.is_ingress() && flower::has_any(socket, qdisc.ifindex)?) {
                    owned.insert(qdisc.ifindex);
                }
            }
            Ok(owned)
        })
        .await
    }

    /// Runs on a blocking thread, because the kernel handles a request inside `send` and may wait for the NIC's firmware.
    /// The work also finishes if the caller drops the future.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Socket) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let socket = Arc::clone(&self.socket);
        let task = tokio::task::spawn_blocking(move || {
            work(&mut socket.lock().unwrap_or_else(PoisonError::into_inner))
        });
        task.await.map_err(std::io::Error::other)?
    }
}
