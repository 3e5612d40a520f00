//! Applies plans as an agent does: validates, self-tests, swaps in on an interface and reads back.
//!
//! Each plan replaces the previous one.

use std::sync::Arc;

use anyhow::{Context, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use sluice_address_set::AddressSet;
use sluice_datapath::{Datapath, KernelSet, LocalInterface, State};
use sluice_plan::Hash;
use sluice_problem::Reason;
use tempfile::TempDir;

use super::build::HERE;
use super::kernel::interface;
use super::node::Node;

/// An interface in the thread's private network namespace, and the pins of its programs.
pub struct AppliedPlans {
    datapath: Option<Datapath>,
    interface: LocalInterface,
    pins: TempDir,
}

impl AppliedPlans {
    pub fn open() -> anyhow::Result<AppliedPlans> {
        let interface = LocalInterface {
            name: HERE.into(),
            ifindex: interface()?,
            mtu: 1500,
            ..LocalInterface::default()
        };
        let pins = tempfile::tempdir()?;
        mount(Some("bpf"), pins.path(), Some("bpf"), MsFlags::empty(), None::<&str>)
            .context("root is needed")?;
        let datapath = Datapath::open(pins.path().join("sluice"), State::default())?;
        Ok(AppliedPlans { datapath: Some(datapath), interface, pins })
    }

    /// Fails if any policy that selects the interface is not enforced on it.
    pub fn put(&mut self, node: &Node) -> anyhow::Result<()> {
        let Node { world, plan } = node;
        let datapath = self.datapath.as_mut().context("the datapath is closed")?;
        let used = world.sets.iter().filter(|(name, _)| plan.sets.contains(name));
        let made = |(name, contents): (&String, &AddressSet)| {
            anyhow::Ok((name.clone(), Arc::new(KernelSet::make(Hash::default(), contents.clone())?)))
        };
        datapath.offer_sets(used.map(made).collect::<Result<_, _>>()?);
        let is_default = world.default_route.iter().any(|name| name == HERE);
        let is_outward = world.outward.iter().any(|name| name == HERE);
        let interface = LocalInterface { default_route: is_default, is_outward, ..self.interface.clone() };
        let applied = datapath.apply(plan, &[interface])?;
        let problems = applied.policies.iter().flat_map(|policy| &policy.problems);
        // Some policies select other interfaces.
        let problems: Vec<_> =
            problems.filter(|problem| problem.reason != Reason::InterfaceMissing).collect();
        ensure!(problems.is_empty(), "{problems:?}");
        Ok(())
    }
}

impl Drop for AppliedPlans {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.datapath.take().map(Datapath::detach_all) {
            eprintln!("cannot detach the programs: {error}");
        }
        _ = umount2(self.pins.path(), MntFlags::MNT_DETACH);
    }
}
