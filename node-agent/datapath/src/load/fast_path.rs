//! Generates the fast path: straight-line BPF code that handles common packets before the compiled pipeline runs.
//!
//! A common packet is well-formed IP without options, behind at most one VLAN tag. Its [shape](shape::Shape) fixes the offsets of
//! its fields, so each rule becomes a few comparisons with the frame's bytes.
//!
//! The code applies the rules in order. Wherever it cannot go on, it defers: it falls through to the pipeline, and tells it the
//! first entry that it has not applied (`sluice_abi::handover`). `stages.rs` says what the code does for each stage.

mod challenge;
mod compare;
mod emitter;
mod ending;
mod from_entry;
mod from_inline;
mod from_tables;
mod headers;
mod registers;
mod rule;
mod rules;
mod select;
mod sets;
mod shape;
mod stages;
mod standby;
mod symbols;

use sluice_abi::Config;
use sluice_plan::{Hook, NodePlan};

use super::instruction::Instruction;
use super::spec::LoadSpec;
use crate::error::LoadError;
use emitter::Emitter;
use rule::Rule;
use shape::Shape;
use stages::Stages;

pub use symbols::Symbols;

/// The rules of one interface for each shape of packet.
pub struct FastPath {
    stages: Stages,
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
        let stages = Stages::of(config)?;
        let rules = |shape| Some((shape, select::rules(plan, spec, config, &stages, shape)?));
        let shapes: Vec<_> = Shape::all().filter_map(rules).collect();
        (!shapes.is_empty()).then_some(FastPath { stages, slots: config.slots, shapes })
    }

    pub fn has_standby(&self) -> bool {
        self.stages.has_standby
    }

    /// Returns the code without references and without the compiled snippets, which is the same for every load.
    pub fn unlinked_code(&self) -> Vec<u8> {
        let code = self.code(&Symbols::unlinked()).unwrap_or_default();
        code.into_iter().flat_map(Instruction::to_bytes).collect()
    }

    /// Returns the code that goes in front of the pipeline.
    pub fn code(&self, symbols: &Symbols) -> Result<Vec<Instruction>, LoadError> {
        self.emit(Emitter::new(&self.stages, symbols, self.slots))
            .ok_or_else(|| LoadError::Object("the fast path cannot be linked to the program".into()))
    }

    fn emit(&self, mut emitter: Emitter) -> Option<Vec<Instruction>> {
        headers::defer_observed(&mut emitter)?;
        for (is_v6, start) in headers::find_family(&mut emitter) {
            emitter.code.bind(start);
            headers::check_version(&mut emitter, is_v6);
            for (shape, rules) in self.shapes.iter().filter(|(shape, _)| shape.is_v6 == is_v6) {
                let other_shape = emitter.code.label();
                headers::check_shape(&mut emitter, *shape, other_shape);
                rules::emit(&mut emitter, *shape, rules)?;
                ending::leave_filters(&mut emitter, *shape);
                emitter.code.bind(other_shape);
            }
            emitter.code.jump(emitter.exits.defer);
        }
        ending::emit(&mut emitter)?;
        emitter.code.finish()
    }
}
