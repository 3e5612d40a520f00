//! Tests that the deepest call chains stay within the BPF stack of Linux 6.1. Debug builds also check this in every load.

use sluice_abi::{Bit, Entry, Feature, MAX_BITS, Node, TREES, entry_flags, family, leaf};
use sluice_datapath::load::{LoadSpec, STACK_BUDGET};
use sluice_datapath::{Capture, CaptureOptions};
use sluice_plan::match_program::{Instruction, Program, VARIABLES, Var};
use sluice_plan::{Check, EntryChecks, Hook, LargeTables, MatchProgram, NodePlan, ProgramKind};

use super::{loaded_with, verifier};
use crate::plans::{compile, mitigation, protection};

/// Uses every variable, and therefore the largest frame.
fn largest_program() -> Program {
    let load = |number| Instruction::Load { to: Var(number as u8), bytes: 8, base: None, offset: 0 };
    Program { instructions: (0..VARIABLES).map(load).chain([Instruction::Return(1.into())]).collect() }
}

/// Has every dimension, a rate limit, a match program, a Reject rule, a mitigation, standby defences and a balancer.
fn plan(has_trees: bool) -> NodePlan {
    let mut plan = verifier::plan(if has_trees { MAX_BITS } else { 20 }, true, 3, |_| true);
    plan.filters.parts = compile(&[mitigation(Vec::new()), protection(&["eth0"])]).filters.parts;
    plan.standby = vec![Default::default()];
    let tables = &mut plan.filters.tables;
    tables.features |= [Feature::Checks, Feature::Marks, Feature::Steering, Feature::Sets]
        .map(Feature::bits)
        .iter()
        .sum::<u64>();
    tables.entries[std::mem::offset_of!(Entry, flags)] |= entry_flags::CHECKED | entry_flags::UNKNOWN;
    tables.entries[std::mem::offset_of!(Entry, action)] = sluice_abi::EntryAction::Challenge as u8;
    tables.rejects = vec![1];
    tables.programs.programs = vec![MatchProgram { kind: ProgramKind::Pcap, code: largest_program() }];
    tables.programs.entries = vec![EntryChecks { entry: 0, checks: vec![Check { program: 0, bits: 1 }] }];
    if has_trees {
        tables.features |= Feature::Large.bits();
        tables.large = LargeTables {
            wide_words: 1,
            bits: vec![0; MAX_BITS * size_of::<Bit>()],
            ranks: vec![0; MAX_BITS * size_of::<u32>()],
            roots: vec![0; family::COUNT * TREES * size_of::<u32>()],
            nodes: vec![0; size_of::<Node>()],
            children: leaf::EMPTY.to_ne_bytes().to_vec(),
            ..LargeTables::default()
        };
    }
    plan
}

#[test]
fn programs_with_every_stage_fit_the_stack_budget() {
    let capture =
        Capture::new(CaptureOptions { expression: Some(largest_program()), ..CaptureOptions::default() })
            .unwrap();
    for plan in [false, true].map(plan) {
        for hook in [Hook::Xdp, Hook::TcIngress, Hook::TcEgress] {
            let (capture, samples) = (Some(capture.parts()), hook == Hook::Xdp);
            let loaded =
                loaded_with(&plan, LoadSpec { hook, capture, samples, ..LoadSpec::everything(&plan) });
            let chain = loaded.deepest_chain();
            println!("{hook:?}: {chain}");
            assert!((256..=STACK_BUDGET).contains(&chain.bytes()), "{hook:?}: {chain}");
        }
    }
}
