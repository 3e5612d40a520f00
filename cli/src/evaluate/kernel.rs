//! Decisions by the program that nodes load, run by the kernel on test packets.

use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow};
use sluice_abi::{DEFAULT_ENTRY, ESTABLISHED_ENTRY, Entry, MALFORMED_ENTRY, NO_TARGET, Stage};
use sluice_datapath::load::{Layout, LoadError, LoadSpec, Loaded, load};
use sluice_datapath::test_run::{Outcome, XdpAction};
use sluice_interpret::packet::Packet;
use sluice_interpret::{Connection, DEFAULT_NAME, ESTABLISHED_NAME, MALFORMED_NAME};
use sluice_plan::{NodePlan, VipRef};

use super::decision::{Decider, Decision};
use super::interpreted::decider;
use crate::args::NodeArgs;
use crate::compile;
use crate::policies::Policies;

pub struct Kernel {
    plan: NodePlan,
    loaded: Loaded,
}

impl Kernel {
    pub fn load(policies: &Policies, place: &NodeArgs) -> anyhow::Result<Kernel> {
        let mut plan = compile::plan(policies)?;
        // A capture runs faster than it was recorded: a rate would say nothing of the node.
        plan.failsafe.packets_per_second = 1_000_000_000;
        plan.failsafe.burst = u32::MAX;
        let loaded = load(&plan, &LoadSpec { hook: place.hook.into(), ..LoadSpec::everything(&plan) });
        let loaded = loaded.map_err(refused)?;
        loaded
            .set_surroundings(&plan, &place.node_address)
            .context("addresses and next hops of the simulated node")?;
        loaded.put_sets(&plan, &policies.sets).context("loading the address sets into the kernel")?;
        Ok(Kernel { plan, loaded })
    }

    /// Returns `None` for a frame that this kernel cannot run as a test frame.
    pub fn decide_at(&self, packet: &Packet<'_>, time: Duration) -> anyhow::Result<Option<Decision>> {
        let layout = if packet.merged { Layout::Merged } else { Layout::Plain };
        match self.loaded.run_at(packet.frame, time, layout) {
            Ok(outcome) => Ok(Some(self.decision(&outcome, packet.frame))),
            Err(error) if error.is_frame_rejected() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn decision(&self, outcome: &Outcome, frame: &[u8]) -> Decision {
        let verdict = match outcome.verdict {
            XdpAction::Aborted => "Aborted",
            XdpAction::Drop => "Drop",
            XdpAction::Pass => "Pass",
            XdpAction::Tx | XdpAction::Redirect => "Tx",
        };
        let trace = outcome.trace;
        if trace.stage == Stage::Failsafe as u8 {
            return Decision { verdict, stage: "Failsafe", ..Decision::default() };
        }
        if trace.stage == Stage::Balancer as u8 {
            return self.balanced(verdict, trace.target, frame);
        }
        let decided = (trace.stage == Stage::Filter as u8).then(|| self.entry(trace.entry)).flatten();
        Decision::of_filters(verdict, decided, self.entry(trace.audited), trace.malformed != 0)
    }

    fn entry(&self, index: u16) -> Option<Decider> {
        let entries: &[Entry] = bytemuck::try_cast_slice(&self.plan.filters.tables.entries).ok()?;
        let entry = entries.get(usize::from(index))?;
        let part = self.plan.filters.parts.get(usize::from(entry.filter))?;
        let name = match entry.rule {
            DEFAULT_ENTRY => DEFAULT_NAME,
            MALFORMED_ENTRY => MALFORMED_NAME,
            ESTABLISHED_ENTRY => ESTABLISHED_NAME,
            rule => part.rules.get(usize::from(rule))?,
        };
        Some(decider(&part.policy.name, name))
    }

    fn balanced(&self, verdict: &'static str, target: u32, frame: &[u8]) -> Decision {
        let mut targets = self.plan.balancers.parts.iter().flat_map(|part| &part.targets);
        let chosen = (target != NO_TARGET).then(|| targets.nth(target as usize)).flatten();
        Decision {
            verdict,
            stage: "LoadBalancer",
            policy: self.balancer(frame),
            mode: Some("Enforce"),
            backend: chosen.filter(|_| verdict == "Tx").map(|target| target.backend.to_string()),
            ..Decision::default()
        }
    }

    /// Also of a packet for which there was no backend: the program leaves no more than the stage then.
    fn balancer(&self, frame: &[u8]) -> Option<String> {
        let Connection { protocol, local, .. } = Connection::named_by(&Packet::parse(frame))?;
        let is_for =
            |vip: &VipRef| (vip.address, vip.port, vip.protocol) == (local.ip(), local.port(), protocol);
        let part = self.plan.balancers.parts.iter().find(|part| part.vips.iter().any(is_for))?;
        Some(part.policy.name.clone())
    }
}

fn refused(error: LoadError) -> anyhow::Error {
    let denied = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    if anyhow::Chain::new(&error).any(denied) {
        return anyhow!(
            "no permission to load the eBPF program: run this as root (or with CAP_BPF, CAP_NET_ADMIN and \
             CAP_PERFMON), or add --interpret, which needs no privileges"
        );
    }
    anyhow::Error::new(error).context("the kernel rejected the eBPF program (--interpret does not need it)")
}
