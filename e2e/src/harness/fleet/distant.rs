//! Adds a host that reaches the hub over a long path.

use sluice_testkit::delay_line::{DelayLine, Path};
use sluice_testkit::netns::{End, Netns};

use super::Fleet;

/// A host with the addresses 10.81.0.2 and fd81::2, whose default routes lead to the hub.
pub struct DistantHost {
    pub netns: Netns,
    _line: DelayLine,
}

impl Fleet {
    /// A fleet can have one such host. It reaches the edges after [`Fleet::route_between_edges`].
    pub fn distant_host(&self, path: Path) -> anyhow::Result<DistantHost> {
        let netns = Netns::create(&format!("{}-distant", self.options.prefix))?;
        let line = DelayLine::connect(
            End { netns: &netns, interface: "line", addresses: &["10.81.0.2/24", "fd81::2/64"] },
            End { netns: &self.hub, interface: "line", addresses: &["10.81.0.1/24", "fd81::1/64"] },
            path,
        )?;
        for hub in ["10.81.0.1", "fd81::1"] {
            netns.ip(&["route", "add", "default", "via", hub])?;
        }
        self.hub.wait_for_link_local("line")?;
        Ok(DistantHost { netns, _line: line })
    }
}
