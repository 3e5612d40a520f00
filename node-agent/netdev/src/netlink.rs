//! The netlink sockets that this crate's queries share.

use std::sync::Mutex;

use ethtool::EthtoolHandle;
use genetlink::GenetlinkHandle;
use rtnetlink::Handle;
use rtnetlink::proto::ConnectionHandle;
use tokio::task::AbortHandle;

use crate::NetdevError;
use crate::error_history::ErrorHistory;
use crate::nexthops::{self, Nexthop};

/// Netlink sockets, bound to the network namespace in which they were opened. Dropping this value closes
/// them.
pub struct Netlink {
    pub(crate) route: Handle,
    pub(crate) nexthop: ConnectionHandle<Nexthop>,
    /// `None` if the generic netlink socket could not be opened.
    pub(crate) ethtool: Option<EthtoolHandle>,
    pub(crate) generic: Option<GenetlinkHandle>,
    /// Spans the readings made through these sockets.
    pub(crate) error_history: Mutex<ErrorHistory>,
    tasks: Vec<AbortHandle>,
}

impl Netlink {
    /// Must be called in a tokio runtime, which then drives the sockets.
    ///
    /// # Errors
    /// A route socket cannot be opened. The ethtool and generic netlink sockets are optional.
    pub fn open() -> Result<Netlink, NetdevError> {
        let (connection, route, _) = rtnetlink::new_connection()?;
        let (nexthop_task, nexthop) = nexthops::open()?;
        let mut tasks = vec![tokio::spawn(connection).abort_handle(), nexthop_task];

        let mut ethtool = None;
        if let Ok((connection, handle, _)) = ethtool::new_connection() {
            tasks.push(tokio::spawn(connection).abort_handle());
            ethtool = Some(handle);
        }
        let mut generic = None;
        if let Ok((connection, handle, _)) = genetlink::new_connection() {
            tasks.push(tokio::spawn(connection).abort_handle());
            generic = Some(handle);
        }
        Ok(Netlink { route, nexthop, ethtool, generic, error_history: Mutex::default(), tasks })
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}
