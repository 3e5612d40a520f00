//! Sets up a backend node: holds its VIPs on the loopback, sets the sysctls that they need, and repairs both.

mod needs;
pub mod overrides;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_client::Telemetry;
use sluice_netdev::{Netlink, SysctlValue};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::store::Store;

use overrides::StoredOverrides;

use super::NodeView;
use super::last_failure::LastFailure;
use crate::host::capabilities::boot_id;
use crate::report::drift;
use crate::storage::keys::SYSCTLS;
use needs::{Needs, SysctlNeeds};
use overrides::{Overrides, Step};

/// The interval between checks for drift.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Follows the plan until the view's channel closes. The setup stays in place when the agent exits.
pub async fn run(
    netlink: Netlink,
    store: Arc<Store>,
    mut view: watch::Receiver<Arc<NodeView>>,
    telemetry: watch::Sender<Telemetry>,
) -> anyhow::Result<()> {
    let overrides = load(&store)?;
    let mut setup = Setup {
        netlink,
        store,
        telemetry,
        held: BTreeSet::new(),
        controlled: SysctlNeeds::new(),
        stored: overrides.clone(),
        overrides,
    };
    let mut last_failure = LastFailure::default();
    let mut is_idle = false;
    loop {
        let current = view.borrow_and_update().clone();
        let needs = Needs::of(&current);
        let needs_nothing = needs == Needs::default();
        if !is_idle || !needs_nothing {
            let result = setup.converge(&needs).await;
            is_idle = needs_nothing && result.is_ok();
            last_failure.note(result);
        }
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return Ok(()) },
            () = sleep(RECHECK_INTERVAL), if !is_idle => {}
        }
    }
}

/// Removes the VIPs and placeholder addresses, and restores the sysctls. Without a store, the original values are unknown.
pub async fn undo(netlink: &Netlink, store: Option<&Store>) -> anyhow::Result<()> {
    netlink.set_vips(&BTreeSet::new()).await.context("removing the VIPs from the loopback")?;
    netlink.set_placeholders(&BTreeSet::new()).await.context("removing placeholder addresses")?;
    let Some(store) = store else { return Ok(()) };
    let overrides = load(store)?;
    for value in netlink.sysctls().await? {
        if let Some(original) = overrides.step(&value, None).write {
            netlink.set_sysctl(value.ifindex, value.sysctl, original).await.context("restoring a sysctl")?;
        }
    }
    Ok(store.remove(SYSCTLS)?)
}

fn load(store: &Store) -> anyhow::Result<Overrides> {
    Ok(store.get(SYSCTLS)?.map_or_default(|stored| stored.of_boot(&boot_id())))
}

struct Setup {
    netlink: Netlink,
    store: Arc<Store>,
    telemetry: watch::Sender<Telemetry>,
    /// The VIPs that were on the loopback after the last pass.
    held: BTreeSet<IpAddr>,
    /// The sysctls that had a suitable value after the last pass.
    controlled: SysctlNeeds,
    overrides: Overrides,
    /// The overrides on disk.
    stored: Overrides,
}

impl Setup {
    async fn converge(&mut self, needs: &Needs) -> anyhow::Result<()> {
        // The node must never answer ARP for a VIP, so VIPs are removed before the sysctls change and added afterwards.
        let addresses = self.netlink.addresses().await.context("cannot read this node's addresses")?;
        let present: BTreeSet<IpAddr> =
            addresses.iter().filter(|local| local.vip).map(|local| local.address).collect();
        if !present.is_subset(&needs.vips) {
            let still_needed = &present & &needs.vips;
            self.netlink.set_vips(&still_needed).await.context("cannot remove a VIP from the loopback")?;
        }

        let values = self.netlink.sysctls().await.context("cannot read this node's sysctls")?;
        let needed_sysctls = needs.sysctls(&addresses, sluice_netdev::loopback_is_routed());
        let sysctls = self.set_sysctls(&values, needed_sysctls).await;

        let placeholders = self.netlink.set_placeholders(&needs.addressed_interfaces(&values)).await;
        let placeholders = placeholders.context("cannot change an interface's placeholder address");

        let vips = self.hold_vips(&needs.vips, &present).await;
        vips.and(sysctls).and(placeholders)
    }

    async fn hold_vips(
        &mut self,
        wanted: &BTreeSet<IpAddr>,
        present: &BTreeSet<IpAddr>,
    ) -> anyhow::Result<()> {
        let result = self.netlink.set_vips(wanted).await;
        // A VIP can disappear between two reads of the addresses, so only the repair knows for certain what was missing.
        let missing = match &result {
            Ok(added) => added.clone(),
            Err(_) => wanted - present,
        };
        let held = match &result {
            Ok(_) => wanted.clone(),
            Err(_) => self.netlink.vips().await.context("cannot read this node's addresses")?,
        };
        for vip in self.held.intersection(&missing) {
            drift::count(&self.telemetry, drift::VIP_REMOVED, &vip.to_string(), held.contains(vip));
        }
        self.held = held;
        result.map(drop).context("cannot add a VIP to the loopback, so this backend does not serve it")
    }

    /// Sets the needed sysctls, and restores those that are no longer needed. It tries all of them, even after a failure.
    async fn set_sysctls(&mut self, values: &[SysctlValue], mut needs: SysctlNeeds) -> anyhow::Result<()> {
        let step = |value: &SysctlValue| {
            self.overrides.step(value, needs.get(&(value.ifindex, value.sysctl)).copied())
        };
        let steps: Vec<Step> = values.iter().map(step).collect();
        // The original values reach the disk before they are overwritten.
        self.overrides.extend(steps.iter().filter_map(|step| step.keep));
        // The second attempt, below, reports a failure.
        _ = self.persist();

        let mut result = Ok(());
        for (value, step) in values.iter().zip(steps) {
            let key = (value.ifindex, value.sysctl);
            if let Some(wanted) = step.write {
                let name = format!("net.ipv4.conf.{}.{}", value.interface, value.sysctl.name());
                let write_result = self.netlink.set_sysctl(value.ifindex, value.sysctl, wanted).await;
                let was_suitable =
                    self.controlled.get(&key).is_some_and(|before| needs.get(&key) == Some(before));
                if was_suitable {
                    drift::count(&self.telemetry, drift::SYSCTL_CHANGED, &name, write_result.is_ok());
                }
                if write_result.is_err() {
                    result = write_result.with_context(|| format!("cannot set {name} to {wanted}"));
                    needs.remove(&key);
                    continue;
                }
                tracing::info!(sysctl = name, from = value.own, to = wanted, "sysctl set");
            }
            if step.keep.is_none() {
                self.overrides.forget(key);
            }
        }

        self.overrides.retain_interfaces(&values.iter().map(|value| value.ifindex).collect());
        self.controlled = needs;
        result.and(self.persist())
    }

    fn persist(&mut self) -> anyhow::Result<()> {
        if self.stored != self.overrides {
            let record = StoredOverrides::new(boot_id(), &self.overrides);
            self.store.put(SYSCTLS, &record).context("cannot store the original values of sysctls")?;
            self.stored = self.overrides.clone();
        }
        Ok(())
    }
}
