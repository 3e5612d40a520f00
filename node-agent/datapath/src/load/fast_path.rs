//! Builds the fast path, which handles common packets before the pipeline runs.
//!
//! A common packet is well-formed IP without options, behind at most one VLAN tag. Its [`Shape`] fixes the offsets of its fields, so
//! each rule becomes a few comparisons with the frame's bytes. Only those are generated. The stages around them are compiled from
//! `ebpf/src/fast_path.rs`.
//!
//! The code applies the rules in order. Wherever it cannot go on, it defers: it falls through to the pipeline, and tells it the
//! first entry that it has not applied (`sluice_abi::handover`).

mod compare;
mod emitter;
mod from_entry;
mod from_inline;
mod from_tables;
mod rule;
mod rules;
mod select;
mod taken;

use sluice_abi::Config;
use sluice_abi::fast_path::Stage;
use sluice_abi::shape::Shape;
use sluice_plan::{Hook, NodePlan};

use super::instruction::{Instruction, argument};
use super::snippets::Host;
use super::spec::LoadSpec;
use crate::error::LoadError;
use emitter::{CONTEXT, Emitter};
use rule::Rule;
use taken::Taken;

/// The rules of one interface for each shape of packet. All its fields are part of a program's fingerprint.
#[derive(Debug, Hash)]
pub struct FastPath {
    /// The capacity of the counter array.
    slots: u32,
    shapes: Vec<(Shape, Vec<Rule>)>,
}

impl FastPath {
    /// Returns `None` if a stage rules the fast path out, or if it would defer every packet.
    pub fn new(plan: &NodePlan, spec: &LoadSpec, config: &Config) -> Option<FastPath> {
        if spec.hook != Hook::Xdp || spec.without_fast_path {
            return None;
        }
        let taken = Taken::of(config)?;
        let rules = |shape| Some((shape, select::rules(plan, spec, config, &taken, shape)?));
        let shapes: Vec<_> = Shape::all().filter_map(rules).collect();
        if shapes.is_empty() {
            return None;
        }
        Some(FastPath { slots: config.slots, shapes })
    }

    /// Returns the code that goes in front of the pipeline.
    pub fn code(&self, host: &Host) -> Result<Vec<Instruction>, LoadError> {
        self.emit(Emitter::new(host, self.slots), host.inlines_standby)
            .ok_or_else(|| LoadError::Object("the fast path cannot be linked to the program".into()))
    }

    fn emit(&self, mut emitter: Emitter, inlines_standby: bool) -> Option<Vec<Instruction>> {
        emitter.copy("enter", None)?;
        for (shape, rules) in &self.shapes {
            let start = emitter.label_of(Stage::Rules, *shape);
            emitter.code.bind(start);
            rules::emit(&mut emitter, *shape, rules)?;
            emitter.stage(Stage::Passed, *shape, "passed")?;
            if inlines_standby {
                emitter.stage(Stage::Armed, *shape, "armed")?;
            }
            emitter.stage(Stage::Reply, *shape, "reply")?;
        }
        // The stages Drop and Resume are the same for all shapes, and exist only under the number of the first.
        let any_shape = Shape::numbered(0);
        for family in Shape::all().filter(|shape| *shape == shape.family()) {
            emitter.stage(Stage::Balance, family, "balance")?;
        }
        emitter.stage(Stage::Drop, any_shape, "drop")?;
        // A stage without code leaves its packets to the pipeline.
        emitter.bind_missing(Stage::Armed);
        emitter.stage(Stage::Resume, any_shape, "resume")?;
        emitter.bind_missing(Stage::Rules);
        emitter.code.copy(CONTEXT, argument::FIRST);
        emitter.code.bind(emitter.defer);
        emitter.code.set(argument::SECOND, 0);
        emitter.code.bind(emitter.hand_over);
        emitter.code.copy(argument::FIRST, CONTEXT);
        emitter.bind_missing(Stage::Pipeline);
        emitter.code.finish()
    }
}
