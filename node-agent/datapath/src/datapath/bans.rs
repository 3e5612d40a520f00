//! Gives access to the bans of the active plan.

use std::io;
use std::os::fd::AsFd;

use sluice_abi::SharedMap;

use super::Datapath;
use crate::bans::BanTable;
use crate::error::{Context, Result};
use crate::tap::drops::since_boot;

impl Datapath {
    /// Returns the default if no rule has ever had `banFor` on this node.
    pub fn with_bans<T: Default>(&self, work: impl FnOnce(BanTable) -> io::Result<T>) -> Result<T> {
        let Some((current, map)) = self.current.as_ref().zip(self.pinned.on_demand(SharedMap::Bans)) else {
            return Ok(T::default());
        };
        work(BanTable::new(map.as_fd(), &current.plan, since_boot()?))
            .context(|| "accessing the table of bans".into())
    }
}
