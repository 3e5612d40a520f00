//! Tracks the sysctls that the agent has changed, and decides when to set or restore one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sluice_netdev::{Sysctl, SysctlValue};

/// `rp_filter`: the route back to the source must use the receiving interface.
const STRICT: i32 = 1;
/// `arp_ignore`: answer for the addresses of all interfaces.
const IGNORE_NOTHING: i32 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Override {
    ifindex: u32,
    sysctl: Sysctl,
    original: i32,
    applied: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides(BTreeMap<(u32, Sysctl), Override>);

/// The action for a sysctl.
#[derive(Debug, PartialEq, Eq)]
pub struct Step {
    pub write: Option<i32>,
    /// The override that is in effect afterwards.
    pub keep: Option<Override>,
}

impl Overrides {
    /// Decides on one sysctl. A suitable value that an administrator chose is never changed.
    pub fn step(&self, value: &SysctlValue, needed: Option<i32>) -> Step {
        let &SysctlValue { ifindex, sysctl, own: current, all, .. } = value;
        let original = match self.0.get(&(ifindex, sysctl)) {
            Some(recorded) if recorded.applied == current => recorded.original,
            _ => current,
        };

        // The kernel uses the larger of the interface's value and the one under `all`.
        let effective = original.max(all);
        let applied = match needed {
            Some(needed) if is_unsuitable(sysctl, effective, needed) => Some(needed),
            _ => None,
        };

        let wanted = applied.unwrap_or(original);
        Step {
            write: if wanted == current { None } else { Some(wanted) },
            keep: applied.map(|applied| Override { ifindex, sysctl, original, applied }),
        }
    }

    pub fn extend(&mut self, overrides: impl IntoIterator<Item = Override>) {
        for change in overrides {
            self.0.insert((change.ifindex, change.sysctl), change);
        }
    }

    pub fn forget(&mut self, key: (u32, Sysctl)) {
        self.0.remove(&key);
    }

    pub fn retain_interfaces(&mut self, existing: &BTreeSet<u32>) {
        self.0.retain(|(ifindex, _), _| existing.contains(ifindex));
    }
}

fn is_unsuitable(sysctl: Sysctl, effective: i32, needed: i32) -> bool {
    match sysctl {
        Sysctl::ArpIgnore => effective == IGNORE_NOTHING,
        Sysctl::ArpAnnounce => effective < needed,
        Sysctl::RpFilter => effective == STRICT,
    }
}

/// The record on disk.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredOverrides {
    boot_id: String,
    overrides: Vec<Override>,
}

impl StoredOverrides {
    pub fn new(boot_id: String, overrides: &Overrides) -> StoredOverrides {
        StoredOverrides { boot_id, overrides: overrides.0.values().copied().collect() }
    }

    /// Returns no overrides after a reboot, which resets sysctls and may renumber interfaces.
    pub fn of_boot(self, boot_id: &str) -> Overrides {
        let mut overrides = Overrides::default();
        if self.boot_id == boot_id {
            overrides.extend(self.overrides);
        }
        overrides
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(sysctl: Sysctl, own: i32, all: i32) -> SysctlValue {
        SysctlValue { ifindex: 2, interface: "eth0".into(), sysctl, own, all }
    }

    #[test]
    fn only_an_unsuitable_effective_value_is_changed() {
        use Sysctl::{ArpAnnounce, ArpIgnore, RpFilter};
        for (sysctl, own, all, needed, write) in [
            (ArpIgnore, 0, 0, 3, Some(3)),
            (ArpIgnore, 0, 1, 3, None),
            (ArpIgnore, 2, 0, 3, None),
            (ArpAnnounce, 1, 0, 2, Some(2)),
            (ArpAnnounce, 0, 2, 2, None),
            (RpFilter, 0, 0, 2, None),
            (RpFilter, 0, 1, 2, Some(2)),
            (RpFilter, 1, 2, 2, None),
        ] {
            let value = value(sysctl, own, all);
            assert_eq!(Overrides::default().step(&value, Some(needed)).write, write, "{value:?}");
        }
    }

    #[test]
    fn the_original_is_restored_only_over_our_value_and_in_the_same_boot() {
        let ignore = |own| value(Sysctl::ArpIgnore, own, 0);
        let mut overrides = Overrides::default();
        for (own, needed) in [(0, 3), (3, 1)] {
            let step = overrides.step(&ignore(own), Some(needed));
            assert_eq!(step.write, Some(needed));
            overrides.extend(step.keep);
        }
        let loaded = |boot| StoredOverrides::new("a".into(), &overrides).of_boot(boot);
        assert_eq!(loaded("a").step(&ignore(1), None), Step { write: Some(0), keep: None });
        assert_eq!(loaded("a").step(&ignore(2), None), Step { write: None, keep: None });
        assert_eq!(loaded("b").step(&ignore(1), None), Step { write: None, keep: None });
    }
}
