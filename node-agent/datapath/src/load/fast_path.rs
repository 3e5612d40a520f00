//! Generates the fast path: straight-line BPF code that passes or drops common packets before the compiled XDP program runs.
//!
//! A common packet is untagged, unfragmented and well-formed TCP or UDP, without IP options or extension headers. Its header
//! offsets are constants, so each rule becomes a few comparisons with the frame's bytes.
//!
//! The code finds the first matching rule. It counts the packet and returns if that rule is a plain Pass or Drop. With a load
//! balancer, a packet that passes first goes through `ebpf/src/balance/fast.rs`. In every other case the code defers:
//! it falls through to the compiled program, having changed nothing. Deferring is therefore always correct.

mod compare;
mod emit;
mod from_inline;
mod from_tables;
mod rule;
mod select;
mod sets;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd};

use aya::maps::MapData;
use aya_obj::Function;
use aya_obj::btf::Btf;
use aya_obj::generated::bpf_insn;
use sluice_abi::{Config, FastPathRole, SharedMap};
use sluice_plan::{Hook, NodePlan};

use super::functions::{starts, type_of};
use super::instruction::Instruction;
use super::match_programs::Positions;
use super::spec::LoadSpec;
use crate::error::LoadError;
use rule::{Rule, Shape};

/// The rules of one interface for each shape of packet.
pub struct FastPath {
    config: Config,
    shapes: Vec<(Shape, Vec<Rule>)>,
}

impl FastPath {
    /// Returns `None` if the fast path would defer every packet.
    pub fn new(plan: &NodePlan, spec: &LoadSpec, config: &Config) -> Option<FastPath> {
        let is_disabled = config.enabled().any(|feature| feature.fast_path() == FastPathRole::Disables);
        if spec.hook != Hook::Xdp || is_disabled || config.has_unknown_features() {
            return None;
        }
        let rules = |shape| Some((shape, select::rules(plan, spec, config, shape)?));
        let shapes: Vec<_> = Shape::ALL.into_iter().filter_map(rules).collect();
        (!shapes.is_empty()).then_some(FastPath { config: *config, shapes })
    }

    /// Returns the code without references and without the balancer's compiled part, which is the same for every load.
    pub fn unlinked_code(&self) -> Vec<u8> {
        let symbols = emit::Symbols {
            counters: 0,
            statistics: 0,
            sampling: 0,
            peer_ports: 0,
            sets: 0,
            set_lookups: [Some(0); 2],
            balancer: Vec::new(),
            programs: None,
            capture: None,
        };
        let code = emit::code(&self.shapes, &self.config, &symbols).unwrap_or_default();
        code.into_iter().flat_map(Instruction::to_bytes).collect()
    }

    /// Inserts the code at the start of a program whose maps and calls are relocated.
    pub fn prepend(
        &self,
        program: &mut Function,
        maps: &BTreeMap<String, MapData>,
        btf: Option<&Btf>,
        balancer: &[bpf_insn],
        programs: Positions,
    ) -> Result<(), LoadError> {
        let map = |map: SharedMap| {
            let name = map.name();
            let map = maps.get(name).ok_or_else(|| LoadError::Object(format!("no map {name}")))?;
            Ok::<_, LoadError>(map.fd().as_fd().as_raw_fd())
        };
        let function = |name| starts(program, type_of(btf, name)?).next();
        let symbols = emit::Symbols {
            counters: map(SharedMap::Counters)?,
            statistics: map(SharedMap::Statistics)?,
            sampling: map(SharedMap::Sampling)?,
            peer_ports: map(SharedMap::PeerPorts)?,
            sets: map(SharedMap::Sets)?,
            set_lookups: [function("is_in_v4"), function("is_in_v6")],
            balancer: balancer.iter().map(Instruction::from).collect(),
            programs: Some(programs),
            capture: function("is_captured"),
        };
        let code = emit::code(&self.shapes, &self.config, &symbols)
            .ok_or_else(|| LoadError::Object("the fast path cannot be linked to the program".into()))?;
        for function in program.func_info.func_info.iter_mut().filter(|function| function.insn_off != 0) {
            function.insn_off += code.len() as u32;
        }
        program.instructions.splice(..0, code.into_iter().map(Into::into));
        Ok(())
    }
}
