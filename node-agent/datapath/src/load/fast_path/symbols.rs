//! Finds the maps and functions that the fast path shares with the compiled program.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd, RawFd};

use aya::maps::MapData;
use aya_obj::Function;
use aya_obj::btf::Btf;
use sluice_abi::SharedMap;

use crate::balancer::IMAGE;
use crate::error::LoadError;
use crate::load::functions::{starts, type_of};
use crate::load::instruction::Instruction;
use crate::load::match_programs::Positions;
use crate::load::stack::frame_size;
use crate::object::SNIPPETS;

/// Functions are given by their positions, and are `None` if specialisation has removed them.
#[derive(Default)]
pub struct Symbols {
    shared: BTreeMap<SharedMap, RawFd>,
    pub image: RawFd,
    /// For IPv4 and IPv6.
    pub set_lookups: [Option<usize>; 2],
    pub is_captured: Option<usize>,
    pub is_over_limit: Option<usize>,
    pub is_wanted_flow: Option<usize>,
    pub sample_drop: Option<usize>,
    /// The instructions of `ebpf/src/balance/fast.rs`.
    pub balancer: Vec<Instruction>,
    /// The instructions of `ebpf/src/sets/front.rs`.
    pub set_front: Vec<Instruction>,
    /// The instructions of `sluice_limit` in `ebpf/src/classify/limit.rs`.
    pub limit: Vec<Instruction>,
    /// The instructions of `sluice_choose_drop` in `ebpf/src/tap/drops.rs`.
    pub choose_drop: Vec<Instruction>,
    /// The instructions of `sluice_connection` in `ebpf/src/flow_table/unknown.rs`.
    pub connection: Vec<Instruction>,
    /// The instructions of `ebpf/src/challenge/fast.rs`, for IPv4 and IPv6.
    pub challenges: [Vec<Instruction>; 2],
    pub truncations: [Vec<Instruction>; 2],
    /// The instructions of `ebpf/src/standby/fast.rs`, in its order. All are empty if the program has no room for them.
    pub armed: [Vec<Instruction>; 6],
    /// `None` for code that will not be loaded.
    programs: Option<Positions>,
}

impl Symbols {
    /// Takes a program that is linked and specialised.
    pub fn of(
        program: &Function,
        btf: Option<&Btf>,
        maps: &BTreeMap<String, MapData>,
        snippets: [Vec<Instruction>; SNIPPETS.len()],
        programs: Positions,
    ) -> Result<Symbols, LoadError> {
        let [balancer, set_front, limit, choose_drop, connection, defences @ ..] = snippets;
        let [challenge_v4, challenge_v6, truncate_v4, truncate_v6, armed @ ..] = defences;
        let map = |name: &str| {
            let map = maps.get(name).ok_or_else(|| LoadError::Object(format!("no map {name}")))?;
            Ok::<_, LoadError>(map.fd().as_fd().as_raw_fd())
        };
        let shared = SharedMap::ALL.iter().map(|shared| Ok((*shared, map(shared.name())?)));
        let function = |name| starts(program, type_of(btf, name)?).next();
        Ok(Symbols {
            shared: shared.collect::<Result<_, LoadError>>()?,
            image: map(IMAGE)?,
            set_lookups: ["is_in_v4", "is_in_v6"].map(function),
            is_captured: function("is_captured"),
            is_over_limit: function("is_over_limit"),
            is_wanted_flow: function("is_wanted_flow"),
            sample_drop: function("sample_drop"),
            balancer,
            set_front,
            limit,
            choose_drop,
            connection,
            challenges: [challenge_v4, challenge_v6],
            truncations: [truncate_v4, truncate_v6],
            armed,
            programs: Some(programs),
        })
    }

    /// Returns symbols that are all zero, for code that is only hashed.
    pub fn unlinked() -> Symbols {
        let zero = Some(0);
        Symbols {
            set_lookups: [zero; 2],
            is_captured: zero,
            is_over_limit: zero,
            is_wanted_flow: zero,
            sample_drop: zero,
            ..Symbols::default()
        }
    }

    /// Returns the stack that the largest snippet needs.
    pub fn snippet_frame(&self) -> u32 {
        let snippets = [&self.balancer, &self.set_front, &self.limit, &self.choose_drop, &self.connection];
        let defences = self.challenges.iter().chain(&self.truncations).chain(&self.armed);
        defences.chain(snippets).map(|one| frame_size(one)).fold(0, u32::max)
    }

    pub fn map(&self, map: SharedMap) -> RawFd {
        self.shared.get(&map).copied().unwrap_or(0)
    }

    pub fn program(&self, number: u16) -> Option<usize> {
        self.programs.as_ref().map_or(Some(0), |positions| positions.get(&number).copied())
    }
}
