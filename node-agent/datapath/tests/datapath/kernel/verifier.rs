//! Tests that the verifier accepts the program for all kinds of plans, within an instruction budget.

use sluice_abi::{
    Bit, EntryAction, Feature, MAX_BITS, MAX_FAILSAFE_PORTS, MAX_PATTERNS, MAX_STRAIGHT, Node, PATTERN_BYTES,
    Pattern, Straight, TREES, WORDS, dimension::*, family, features, kind, leaf, tests,
};
use sluice_datapath::ProgramLimits;
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_plan::{FailsafeEntry, LargeTables, NodePlan, Standby, StandbyDefence};

use super::balancer_node;
use super::tables::Tables;
use crate::plans;

/// The budget of verified instructions, which determine the load time.
const MAX_VERIFIED: u32 = 40_000;
/// The maximum size in bytes of a program without match programs.
const MAX_MACHINE_CODE: u32 = 64 << 10;
/// The fast path of a filter with `allowEstablished` may add this much.
const MAX_ESTABLISHED_CODE: u32 = 24 << 10;
/// With decision trees, the verifier walks one more loop iteration for each record of a leaf.
const MAX_VERIFIED_WITH_TREES: u32 = 120_000;

/// Builds a plan with a balancer, `entries` entries and `intervals` intervals in each searched dimension.
/// With `continues`, the first entry is a rate limit.
pub fn plan(entries: usize, continues: bool, intervals: u32, used: impl Fn(usize) -> bool) -> NodePlan {
    let mut actions = vec![(EntryAction::Drop, 0); entries];
    if continues {
        actions[0].0 = EntryAction::RateLimit;
    }
    let starts: Vec<(u32, &[usize])> = (0..intervals).map(|interval| (interval, &[0][..])).collect();
    let starts_mac: Vec<(u64, &[usize])> =
        (0..intervals).map(|interval| (u64::from(interval) << 16, &[0][..])).collect();
    let starts_v6: Vec<(u128, &[usize])> =
        (0..intervals).map(|interval| (u128::from(interval) << 64, &[0][..])).collect();
    let mut tables = Tables::new(&actions);
    for (index, first, length) in [
        (KIND, DIRECT_KIND, kind::KINDS),
        (PROTOCOL, DIRECT_PROTOCOL, 257),
        (TCP_FLAGS, DIRECT_TCP_FLAGS, 256),
        (HOP_LIMIT, DIRECT_HOP_LIMIT, 256),
        (TRAFFIC_CLASS, DIRECT_TRAFFIC_CLASS, 256),
        (IP_OPTIONS, DIRECT_IP_OPTIONS, 257),
        (EXTENSION_HEADERS, DIRECT_EXTENSION_HEADERS, 256),
        (PAYLOADS, payload_group(0), 512),
        (PAYLOADS + 1, payload_group(1), 512),
        (PAYLOADS + 2, payload_group(2), 512),
        (PAYLOADS + 3, payload_group(3), 512),
    ] {
        if used(index) {
            tables = tables.direct(index, (first, length), &[0], &[]).special(index, &[0], &[0]);
        }
    }
    if used(ESTABLISHED) {
        tables = tables.direct(ESTABLISHED, (DIRECT_ESTABLISHED, 2), &[], &[(1, &[0])]);
    }
    if (PAYLOADS..SOURCE_SETS).any(&used) {
        let pattern = Pattern { length: PATTERN_BYTES as u32, ..Pattern::default() };
        tables = tables.patterns(&[pattern; MAX_PATTERNS]);
    }
    for index in [SOURCE_PORT, DESTINATION_PORT, ICMP, LENGTH, OUTER_VLAN, INNER_VLAN, ETHER_TYPE] {
        if used(index) {
            tables = tables.searched(index, &starts, &[0], &[0]);
        }
    }
    for index in [SOURCE_MAC, DESTINATION_MAC] {
        if used(index) {
            tables = tables.searched_mac(index, &starts_mac, &[0]);
        }
    }
    for (v4, v6) in [(SOURCE_V4, SOURCE_V6), (DESTINATION_V4, DESTINATION_V6)] {
        if used(v4) {
            tables = tables.searched(v4, &starts, &[0], &[0]).searched_v6(v6, &starts_v6, &[0]);
        }
    }
    NodePlan { filters: tables.plan().filters, ..balancer_node::plan() }
}

fn loaded(plan: &NodePlan) -> Loaded {
    let spec = LoadSpec { samples: true, ..LoadSpec::everything(plan) };
    load(plan, &spec).unwrap_or_else(|error| panic!("{error}"))
}

fn verified(plan: &NodePlan) -> u32 {
    let facts = loaded(plan).facts().expect("facts");
    // Stay well below the agent's limits, because other kernels and CPUs may need more.
    let bounds = ProgramLimits::default();
    let tests_established = plan.filters.tables.features & features::dimension(ESTABLISHED) != 0;
    let budget = MAX_MACHINE_CODE + if tests_established { MAX_ESTABLISHED_CODE } else { 0 };
    assert!(facts.jited_size <= budget, "{} bytes", facts.jited_size);
    let verified = facts.verified_instructions;
    assert!(verified <= bounds.verified_instructions / 4, "{verified} instructions");
    facts.verified_instructions
}

/// The budgets were set on Linux 7.3. An older kernel needs more instructions and machine code, so there the plan only has to load.
fn check(plan: &NodePlan, budget: u32) {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release.split(['.', '-']).take(2).map(|number| number.trim().parse::<u32>().unwrap());
    if version.lt([7, 3]) {
        return drop(loaded(plan));
    }
    let instruction_count = verified(plan);
    assert!(instruction_count <= budget, "{instruction_count} instructions");
}

#[test]
fn plans_of_every_size_are_verified() {
    for continues in [false, true] {
        for entries in [1, 64, 65, 128, 500, MAX_BITS - 64, MAX_BITS - 1, MAX_BITS] {
            check(&plan(entries, continues, 3, |_| true), MAX_VERIFIED);
        }
        for intervals in [1, 2, 3, 7, 8, 9, 1000, 65_535] {
            check(&plan(200, continues, intervals, |_| true), MAX_VERIFIED);
        }
    }
}

#[test]
fn inlined_rules_are_verified() {
    let every = tests::APPLIES | tests::SOURCE | tests::DESTINATION | tests::PROTOCOL | tests::SOURCE_PORT;
    let every = every | tests::DESTINATION_PORT | tests::LATER | tests::MALFORMED | tests::ESTABLISHED;
    for family in [0, tests::FAMILY_V4, tests::FAMILY_V6] {
        let straight = Straight {
            source_mask: [u64::MAX; 2],
            destination_mask: [u64::MAX; 2],
            tests: every | family,
            ..Straight::default()
        };
        let mut plan = plan(MAX_STRAIGHT, false, 1, |_| false);
        plan.filters.tables.features |= Feature::Straight.bits() | features::dimension(ESTABLISHED);
        plan.filters.tables.straight = bytemuck::cast_slice(&[straight; MAX_STRAIGHT]).to_vec();
        check(&plan, MAX_VERIFIED);
    }
}

#[test]
fn plans_with_every_tree_are_verified() {
    for continues in [false, true] {
        for wide_words in [0, 1, WORDS as u32] {
            let mut plan = plan(MAX_BITS, continues, 1000, |_| true);
            let tables = &mut plan.filters.tables;
            tables.features |= Feature::Large.bits();
            tables.large = LargeTables {
                wide_words,
                bits: vec![0; MAX_BITS * size_of::<Bit>()],
                ranks: vec![0; MAX_BITS * size_of::<u32>()],
                // Node 0 in every tree of both families.
                roots: vec![0; family::COUNT * TREES * size_of::<u32>()],
                nodes: vec![0; size_of::<Node>()],
                children: leaf::EMPTY.to_ne_bytes().to_vec(),
                ..LargeTables::default()
            };
            check(&plan, MAX_VERIFIED_WITH_TREES);
        }
    }
}

/// If the compiler turns the failsafe's comparisons into branches, the verifier walks the code behind them once for each combination.
#[test]
fn failsafe_ports_and_sources_add_little_to_the_verifiers_work() {
    let mut protection = plans::protection(&["eth0"]);
    protection.standby = Some(Box::new(Standby {
        protection: protection.object.uid.clone(),
        defences: StandbyDefence::LISTED.into(),
        ..Standby::default()
    }));
    let mut plan = plans::compile(&[protection]);
    let mut verified_with_ports = |count: usize| {
        let entry = |index| FailsafeEntry {
            sources: Vec::from_iter((index % 2 == 1).then(|| format!("10.{index}.0.0/16").parse().unwrap())),
            ..FailsafeEntry::open(1000 + index as u16, 6)
        };
        plan.failsafe.ports = (0..count).map(entry).collect();
        loaded(&plan).facts().unwrap().verified_instructions
    };

    let with_one = verified_with_ports(1);
    let with_all = verified_with_ports(MAX_FAILSAFE_PORTS);
    assert!(
        with_all < with_one + with_one / 10,
        "{with_one} instructions with one port, {with_all} with all"
    );
}

/// Parsing the kernel's BTF, which has megabytes, would take longer than all other steps of a load together.
#[test]
fn a_load_does_not_read_the_kernels_btf() {
    let plan = plan(200, true, 100, |_| true);
    // The first load parses the object file and probes the kernel's features.
    verified(&plan);
    let by_load = bytes_read_by(|| _ = verified(&plan));
    let by_parser = bytes_read_by(|| _ = aya::Btf::from_sys_fs().unwrap());
    assert!(by_load < by_parser / 10, "a load read {by_load} bytes, and the BTF has {by_parser}");
}

fn bytes_read_by(work: impl FnOnce()) -> u64 {
    let total = || -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };
    let before = total();
    work();
    total() - before
}

mod slow {
    use super::*;

    #[test]
    fn plans_with_any_dimensions_are_verified() {
        for continues in [false, true] {
            // Test each dimension alone, all but that dimension, and no dimension.
            for index in (0..COUNT).filter(|index| ![SOURCE_V6, DESTINATION_V6].contains(index)) {
                verified(&plan(130, continues, 5, |other| other == index));
                verified(&plan(130, continues, 5, |other| other != index));
            }
            verified(&plan(130, continues, 5, |_| false));
        }
    }
}
