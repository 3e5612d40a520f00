//! Holds a loaded program with its maps, and fills the private maps of a program that only runs test packets.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use aya::maps::MapData;
use sluice_abi::{Config, Counted, Counter, Feature, SET_PLACES, SharedMap, VERDICTS};
use sluice_address_set::AddressSet;
use sluice_plan::{Hash, Hook, NodePlan};

use super::balancer_image::{numbered_slots, test_site};
use super::flow_summary;
use super::link::load_flow_program;
use super::prog_load::{self, ProgramFacts};
use super::run::test_run;
use super::spec::LoadSpec;
use super::stack::CallChain;
use crate::balancer::{IMAGE, Image, KernelImage, Site};
use crate::error::{Error, LoadError};
use crate::object::{FLOW_RECORDER, FLOW_SUMMARISER};
use crate::rate_limits::Buckets;
use crate::sets::{KernelSet, KernelSets};
use crate::slots::SlotTable;
use crate::{bpf, sets};

/// A program in the kernel with its maps.
#[derive(Debug)]
pub struct Loaded {
    pub(super) program: OwnedFd,
    pub(super) maps: BTreeMap<String, MapData>,
    pub(super) config: Config,
    pub(super) fingerprint: Hash,
    pub(super) has_fast_path: bool,
    pub(super) stack: CallChain,
    pub(super) hook: Hook,
}

impl Loaded {
    pub fn program_fd(&self) -> BorrowedFd<'_> {
        self.program.as_fd()
    }

    /// Returns the program's id, tag and sizes. This does not need `CAP_SYS_ADMIN`.
    pub fn facts(&self) -> Result<ProgramFacts, LoadError> {
        let failed =
            |source| LoadError::Map { name: "program".into(), action: "query its properties", source };
        prog_load::program_facts(self.program_fd()).map_err(failed)
    }

    pub fn hook(&self) -> Hook {
        self.hook
    }

    /// The constants that the program was specialised by.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// A hash of the constants and the generated code. With the object file, they determine the program's instructions.
    pub fn fingerprint(&self) -> Hash {
        self.fingerprint
    }

    /// Whether generated code decides common packets before the compiled program runs.
    pub fn has_fast_path(&self) -> bool {
        self.has_fast_path
    }

    /// Returns the call chain that takes the most BPF stack.
    pub fn deepest_chain(&self) -> &CallChain {
        &self.stack
    }

    /// Every map by its name in the object (`ROWS`, `.rodata`, …).
    pub fn maps(&self) -> &BTreeMap<String, MapData> {
        &self.maps
    }

    pub fn map_fd(&self, name: &str) -> Result<BorrowedFd<'_>, LoadError> {
        let missing = || LoadError::Map {
            name: name.into(),
            action: "look up",
            source: io::Error::from(io::ErrorKind::NotFound),
        };
        Ok(self.maps.get(name).ok_or_else(missing)?.fd().as_fd())
    }

    pub fn shared(&self, map: SharedMap) -> Result<BorrowedFd<'_>, LoadError> {
        self.map_fd(map.name())
    }

    /// Loads a flow recorder that writes to this program's flow table.
    pub fn flow_recorder(&self) -> Result<OwnedFd, LoadError> {
        self.flow_program(FLOW_RECORDER)
    }

    fn flow_program(&self, name: &str) -> Result<OwnedFd, LoadError> {
        let maps = Vec::from_iter(self.maps.iter().map(|(name, map)| (name.as_str(), map.fd().as_fd())));
        load_flow_program(name, &maps, &self.config)
    }

    /// Records frames in the flow table as if the node had sent them, and then completes the table as an agent would.
    pub fn record_sent(&self, frames: &[Vec<u8>]) -> Result<(), LoadError> {
        let recorder = self.flow_recorder()?;
        let failed = |source| LoadError::Map { name: SharedMap::Flows.name().into(), action: "fill", source };
        for frame in frames {
            test_run(recorder.as_fd(), frame, &mut [], 1, None).map_err(failed)?;
        }
        flow_summary::rebuild(self.flow_program(FLOW_SUMMARISER)?.as_fd()).map_err(failed)?;
        let flow_readers =
            [Feature::Connections, Feature::Standby, Feature::Bans, Feature::Balancer, Feature::Established];
        if !flow_readers.into_iter().any(|feature| self.config.has(feature)) {
            return Ok(());
        }
        let words = self.shared(SharedMap::Defence)?;
        bpf::update(words, &sluice_abi::defence_word::FLOWS_COMPLETE.to_ne_bytes(), &1u64.to_ne_bytes())
            .map_err(failed)
    }

    /// Adds the rate limit buckets and the balancer image, which the agent would otherwise provide.
    pub(super) fn prepare_private_maps(&self, plan: &NodePlan, spec: &LoadSpec) -> Result<(), LoadError> {
        let tokens = self.shared(SharedMap::Tokens)?;
        let tables = self.shared(SharedMap::LimitTables)?;
        let failed =
            |source| LoadError::Map { name: SharedMap::LimitTables.name().into(), action: "fill", source };
        Buckets { tokens, tables }.add_tables(plan, &spec.limit_regions).map_err(failed)?;
        let has_balancer = self.config.image_mask != 0;
        if has_balancer { self.put_balancers(plan, spec, &test_site(plan)) } else { Ok(()) }
    }

    /// Installs the plan's address sets. The program must have private maps.
    pub fn put_sets(&self, plan: &NodePlan, contents: &BTreeMap<String, AddressSet>) -> Result<(), Error> {
        let mut kernel_sets = KernelSets::new();
        for (name, contents) in contents {
            kernel_sets.insert(name.clone(), Arc::new(KernelSet::make(Hash::default(), contents.clone())?));
        }
        let mut places = SlotTable::default();
        let keys = plan.sets.iter().map(|name| sets::key(name)).collect();
        // The sets and the keys are both sorted, so each set gets the index that the program was loaded with.
        places.allocate(&keys, SET_PLACES).map_err(|wanted| Error::SetPlacesExhausted { wanted })?;
        let blocks = self.shared(SharedMap::Sets)?;
        let fronts = self.shared(SharedMap::SetFronts)?;
        let large_fronts = self.shared(SharedMap::SetLargeFronts)?;
        sets::SetSlots { blocks, fronts, large_fronts }.put(&sets::of_plan(plan, &kernel_sets)?, &places)
    }

    /// Replaces the image of a program with private maps. In the initial image, every backend has a next hop
    /// without an MTU limit.
    pub fn put_balancers(&self, plan: &NodePlan, spec: &LoadSpec, site: &Site) -> Result<(), LoadError> {
        let slots = numbered_slots(plan);
        let bytes = Image::build(&plan.balancers, &spec.balancers, &slots, site, 0);
        let outer = self.map_fd(IMAGE)?;
        let installed = KernelImage::new(&bytes, slots, self.config()).and_then(|image| image.install(outer));
        installed.map_err(|source| LoadError::Map { name: IMAGE.into(), action: "write", source })
    }

    /// Returns a slot's counter for test runs, summed over all CPUs.
    pub fn staged_counter(&self, slot: u32, counted: Counted) -> Result<Counter, LoadError> {
        self.counter((VERDICTS + counted as u32) * self.config.slots + slot)
    }

    /// Returns a slot's counter for live packets, which include test runs on an interface
    /// ([`Loaded::repeat`]).
    pub fn live_counter(&self, slot: u32, counted: Counted) -> Result<Counter, LoadError> {
        self.counter(counted as u32 * self.config.slots + slot)
    }

    fn counter(&self, index: u32) -> Result<Counter, LoadError> {
        let per_cpu: Vec<Counter> = self.per_cpu(SharedMap::Counters, index)?;
        Ok(per_cpu.iter().fold(Counter::default(), |sum, counter| Counter {
            packets: sum.packets + counter.packets,
            bytes: sum.bytes + counter.bytes,
        }))
    }

    /// Returns a statistic for test runs, summed over all CPUs.
    pub fn staged_stat(&self, stat: sluice_abi::Stat) -> Result<u64, LoadError> {
        Ok(self.per_cpu::<u64>(SharedMap::Statistics, sluice_abi::STATS + stat as u32)?.iter().sum())
    }

    /// Returns a statistic of live packets, over all CPUs.
    pub fn live_stat(&self, stat: sluice_abi::Stat) -> Result<u64, LoadError> {
        Ok(self.per_cpu::<u64>(SharedMap::Statistics, stat as u32)?.iter().sum())
    }

    /// Returns an element's value on each CPU. `T` is the map's value and a multiple of 8 bytes long, which is the kernel's stride.
    fn per_cpu<T: bytemuck::Pod>(&self, map: SharedMap, index: u32) -> Result<Vec<T>, LoadError> {
        let name = map.name();
        const { assert!(size_of::<T>().is_multiple_of(8)) };
        let failed = |source| LoadError::Map { name: name.into(), action: "read", source };
        let cpus = aya::util::nr_cpus().map_err(|(_, error)| failed(error))?.get() as usize;
        let elements = bpf::per_cpu_elements(self.map_fd(name)?, index, 1, cpus).map_err(failed)?;
        let values = elements.iter().flat_map(|element| element.chunks_exact(size_of::<T>()));
        Ok(values.map(bytemuck::pod_read_unaligned).collect())
    }
}
