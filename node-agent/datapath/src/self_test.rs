//! Self-tests a loaded program with packets derived from its plan, before the program is attached.
//!
//! For a sample of the entries, the test builds a matching frame and evaluates the tables in userspace with a naive algorithm.
//! The generated fast path and the compiled pipeline must each reach the same verdict through the same entry. Test runs
//! count only in the staged half of the counters.

mod classify;
mod first_packet;
mod inline;
mod packet;
mod payload;
mod probe;
mod row;
mod sets;
mod tables;
mod trees;

use sluice_abi::{Config, Counted, Entry, Stage, entry_flags, handover};
use sluice_plan::{Exception, NodePlan};

use crate::counter_names::entry_name;
use crate::error::{Error, Result};
use crate::load::Loaded;
use crate::sets::KernelSets;
use crate::test_run::{Outcome, XdpAction};
use classify::Expected;
use packet::Packet;
use tables::Tables;

pub use first_packet::Rules;
pub use packet::unmatched_packets;

/// The value of a trace's entry fields if no entry has matched.
const NO_ENTRY: u16 = u16::MAX;

/// The number of entries to test at each end of the list.
const TESTED_PER_END: usize = 8;

/// `slots` has the counter slot of each entry. [`Error::SelfTestFailed`] names the rule and the result of its packet.
pub fn run(
    loaded: &Loaded,
    plan: &NodePlan,
    slots: &[u32],
    sets: &KernelSets,
    interface: &str,
) -> Result<()> {
    let failed = |detail: String| Error::SelfTestFailed { interface: interface.to_owned(), detail };
    let run = |frame: &[u8]| loaded.run(frame).map_err(|error| failed(error.to_string()));
    let arp = run(&packet::arp())?;
    if arp.verdict != XdpAction::Pass && !plan.failsafe.disabled.contains(&Exception::Arp) {
        return Err(failed(format!("an ARP request gave {:?}, not Pass", arp.verdict)));
    }
    let tables = Tables::new(plan, sets, loaded.config())?;
    for entry in tested_entries(&tables) {
        let Some(packet) = packet_for(&tables, entry) else { continue };
        let expected = tables.evaluate(&packet);
        let outcome = run(&packet.frame())?;
        if is_decided_at_failsafe(plan, &tables.entries, &packet, &outcome) {
            continue;
        }
        let wrong = |difference: String| {
            failed(format!("the packet for {} {difference}", describe(plan, &tables.entries, entry)))
        };
        compare(&expected, &outcome).map_err(wrong)?;
        compare_fast_path(&expected, &outcome, slots, loaded.config()).map_err(wrong)?;
    }
    Ok(())
}

/// Returns the first and the last entries that apply on the interface.
fn tested_entries(tables: &Tables) -> Vec<usize> {
    let applying: Vec<usize> = (0..tables.entries.len()).filter(|entry| tables.applies(*entry)).collect();
    if applying.len() <= 2 * TESTED_PER_END {
        return applying;
    }
    [&applying[..TESTED_PER_END], &applying[applying.len() - TESTED_PER_END..]].concat()
}

fn packet_for(tables: &Tables, entry: usize) -> Option<Packet> {
    match tables.straight() {
        Some(comparisons) => inline::packet_for(entry, comparisons, &tables.sets),
        None => probe::packet_for(tables, entry),
    }
}

/// Whether the packet may have skipped earlier entries, because it happens to be for a failsafe port of the node.
fn is_decided_at_failsafe(plan: &NodePlan, entries: &[Entry], packet: &Packet, outcome: &Outcome) -> bool {
    let Some(ports) = &packet.ports else { return false };
    let is_failsafe = |port| plan.failsafe.port(port, packet.protocol).is_some();
    let decider = entries.get(usize::from(outcome.trace.entry));
    (is_failsafe(ports.destination) || is_failsafe(ports.source))
        && decider.is_some_and(|entry| entry.flags & entry_flags::AT_FAILSAFE != 0)
}

fn compare(expected: &Expected, outcome: &Outcome) -> std::result::Result<(), String> {
    let Outcome { verdict, trace, .. } = outcome;
    if trace.stage == Stage::Failsafe as u8 {
        // The test packet happens to match the failsafe, which overrides the rules.
        return Ok(());
    }
    let balanced = trace.stage == Stage::Balancer as u8;
    let entry = (trace.entry != NO_ENTRY).then_some(usize::from(trace.entry));
    let audited = (trace.audited != NO_ENTRY).then_some(usize::from(trace.audited));
    let dropped = *verdict == XdpAction::Drop;
    // The balancer decides on a packet that the rules let through, so only a missed drop is wrong there.
    let verdict_agrees =
        if balanced { !expected.drops } else { entry == expected.entry && dropped == expected.drops };
    if verdict_agrees && audited == expected.audited {
        return Ok(());
    }
    Err(format!("gave {verdict:?} by entry {entry:?} (audited {audited:?}), the tables say {expected:?}"))
}

/// A test run goes through the fast path too, which reports the counter that it would have used for a live packet.
fn compare_fast_path(
    expected: &Expected,
    outcome: &Outcome,
    slots: &[u32],
    config: &Config,
) -> std::result::Result<(), String> {
    let reported = outcome.trace.handover;
    let counted = if expected.drops { Counted::Drop } else { Counted::Pass };
    let counter =
        expected.entry.map_or(handover::NO_RULE, |entry| counted as u32 * config.slots + slots[entry]);
    let has_deferred = reported & handover::DECIDED == 0;
    let agrees = reported == counter | handover::DECIDED && outcome.trace.stage != Stage::Failsafe as u8;
    if agrees || has_deferred {
        return Ok(());
    }
    Err(format!(
        "gave counter {:#x} in the fast path, the tables say {expected:?}",
        reported & !handover::DECIDED
    ))
}

fn describe(plan: &NodePlan, entries: &[Entry], entry: usize) -> String {
    if let Some(part) = plan.filters.parts.get(usize::from(entries[entry].filter))
        && let Some(rule) = entry_name(part, &entries[entry])
    {
        return format!("filter {} rule {rule}", part.policy.name);
    }
    format!("entry {entry}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sluice_address_set::AddressSet;
    use sluice_plan::Hash;
    use sluice_policy::{Action, Filter, Hook, Rule};

    use super::*;
    use crate::load::{LoadSpec, Patch, load_patched};
    use crate::sets::KernelSet;

    /// Only the fast path reads a set's front, so the pipeline alone would pass this test.
    #[test]
    fn a_fault_in_generated_code_fails_the_self_test() {
        if sluice_testkit::skips_privileged() {
            return;
        }
        let filter = Filter {
            object: Default::default(),
            nodes: Default::default(),
            interfaces: Default::default(),
            attach: Default::default(),
            hook: Hook::Xdp,
            mode: Default::default(),
            priority: 0,
            default_action: Action::Next,
            malformed: Default::default(),
            allow_established: false,
            expires: None,
            rollout: None,
            steering: Vec::new(),
            upstream: None,
            standby: None,
            rules: vec![Rule { action: Action::Drop, ..Rule::allow_cluster(Hook::Xdp) }].into(),
        };
        let plan = sluice_compile::compile(&sluice_compile::ClassInput {
            filters: vec![&filter],
            ..Default::default()
        });
        let plan = plan.expect("the filter compiles");
        let contents = AddressSet::collect(["10.0.0.0/8".parse::<ipnet::IpNet>().expect("a prefix")]);
        let set = KernelSet::make(Hash::default(), contents.clone()).expect("the kernel takes the set");
        let (name, spec) = (plan.sets[0].clone(), LoadSpec::everything(&plan));
        let sets = KernelSets::from([(name.clone(), Arc::new(set))]);
        let tested = |patches: &[Patch]| {
            let loaded = load_patched(&plan, &spec, patches).expect("the program loads");
            loaded.put_sets(&plan, &[(name.clone(), contents.clone())].into()).expect("the set is installed");
            run(&loaded, &plan, &spec.entry_slots, &sets, "eth0")
        };
        tested(&[]).expect("the program is sound");
        let never_a_member = Patch { function: "fast_in_set_0", opcode: 0x57, from: 1, to: 0 };
        let error = tested(&[never_a_member]).expect_err("the fast path passes the packet").to_string();
        assert!(error.contains("in the fast path"), "{error}");
    }
}
