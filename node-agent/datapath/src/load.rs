//! Loads a plan as a BPF program: sets its constants, sizes its maps and fills them.
//!
//! # Expected flow
//! [`load`] returns a [`Loaded`] program that is not attached anywhere. The caller runs test packets through it with
//! [`Loaded::run`], reads back and freezes its maps, and then attaches it with a link.
//!
//! # Guarantees
//! The table maps belong to a single load. The counters and the other [shared maps](SharedMap) are pinned in [`LoadSpec::pins`], so they
//! outlive the program. Without a pin directory they are private to the load.

mod assembler;
mod balancer_image;
mod capture;
mod constants;
pub mod direct_tables;
mod elf_cache;
pub(crate) mod failsafe;
mod fast_path;
mod instruction;
mod maps;
mod match_programs;
mod metadata;
mod mutation;
mod new_map;
pub(crate) mod pins;
mod prog_load;
pub(crate) mod redirects;
mod run;
mod specialise;
mod tables;
mod trie;
pub(crate) mod vlan_metadata;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use aya::maps::MapData;
use sluice_abi::{BALANCER_WORDS, Config, Counted, Counter, SET_PLACES, SharedMap, VERDICTS, WORDS};
use sluice_address_set::AddressSet;
use sluice_plan::{Hash, Hook, NodePlan};

use crate::error::Error;
pub use crate::error::LoadError;
use crate::sets::{KernelSet, KernelSets};
use crate::slots::SlotTable;
use crate::{bpf, sets};

pub use balancer_image::ImageNeeds;
pub use capture::CaptureParts;
pub(crate) use constants::{OPTIONAL_FEATURES, config_of, matches_on_field};
pub(crate) use direct_tables::{DirectTable, addressed, element_size as addressed_element};
pub(crate) use elf_cache::btf as prepared_btf;
pub(crate) use elf_cache::{TracePrograms, load_mark_program, load_one, load_trace_programs};
use fast_path::FastPath;
pub(crate) use maps::open_shared;
pub use mutation::Patch;
pub(crate) use new_map::new as new_map;
pub(crate) use pins::{COUNTER_CAPACITIES, counters_pin};
pub use prog_load::ProgramFacts;
pub(crate) use prog_load::{ProgramKind, ProgramRequest, load as load_program, load_btf, program_facts};
pub use run::Layout;
pub(crate) use run::{live_run, test_run, test_run_as, test_run_behind_metadata};
pub(crate) use tables::{entries_with_slots, with_slots};

/// What the plan leaves to the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadSpec {
    /// Where the program is to run.
    pub hook: Hook,
    /// Bits of the rows that belong to the filters that select this interface ([`crate::mask`]).
    pub mask: [u64; WORDS],
    /// Balancers of the plan that balance on this interface.
    pub balancers: [u64; BALANCER_WORDS],
    /// Counter slot of each entry.
    pub entry_slots: Vec<u32>,
    /// Set if the interface balances, or receives tunnels for a backend on this node.
    pub image: Option<ImageNeeds>,
    /// Where each limit of the plan keeps its buckets.
    pub limit_regions: Vec<u32>,
    /// Where each address set of the plan is.
    pub set_places: Vec<u32>,
    /// See [`Config::limit_seed`].
    pub limit_seed: u64,
    /// Binds the program to this interface, so that it can read stripped VLAN tags. The kernel runs such a program only there, in
    /// native mode, and never on test frames.
    pub bound_to: Option<u32>,
    /// Runs the flow sampler.
    pub samples: bool,
    /// Adds the code of this packet capture.
    pub capture: Option<Arc<CaptureParts>>,
    /// Directory on bpffs with the pins of the [shared maps](SharedMap); they are made if missing. `None`: private maps.
    pub pins: Option<PathBuf>,
}

impl LoadSpec {
    /// Returns the spec for test packets at XDP. Every filter and balancer applies, and the shared maps are private. Counter slots
    /// are numbered from 0: entries, VIPs, targets, VIP addresses.
    pub fn everything(plan: &NodePlan) -> LoadSpec {
        let count = constants::Counts::of(plan);
        LoadSpec {
            hook: Hook::Xdp,
            mask: [u64::MAX; WORDS],
            balancers: [u64::MAX; BALANCER_WORDS],
            entry_slots: (0..count.entries as u32).collect(),
            image: ImageNeeds::for_tests(plan),
            limit_regions: (0..count.limits as u32).collect(),
            set_places: (0..count.sets as u32).collect(),
            ..LoadSpec::default()
        }
    }
}

/// A program in the kernel with its maps.
#[derive(Debug)]
pub struct Loaded {
    program: OwnedFd,
    maps: BTreeMap<String, MapData>,
    config: Config,
    fingerprint: Hash,
    has_fast_path: bool,
    hook: Hook,
}

/// # Errors
/// [`LoadError::Plan`] and [`LoadError::Pin`] before anything is made in the kernel; what the kernel made is gone with
/// the error, except pins that were missing.
pub fn load(plan: &NodePlan, spec: &LoadSpec) -> Result<Loaded, LoadError> {
    load_patched(plan, spec, &[])
}

/// [`load`] with a program that is not as it was built.
pub fn load_patched(plan: &NodePlan, spec: &LoadSpec, patches: &[Patch]) -> Result<Loaded, LoadError> {
    let addressed = addressed(plan, spec)?;
    let config = constants::config(plan, spec, &addressed)?;
    let tables = tables::tables(plan, spec, addressed)?;
    if let Some(directory) = &spec.pins {
        pins::check(directory)?;
    }
    let mut object = elf_cache::object(spec.hook, &config)?;
    mutation::apply(&mut object, patches)?;
    let btf = elf_cache::btf(spec.hook)?;
    let maps = maps::create(&object, spec, &config, &tables, btf)?;
    let fast_path = FastPath::new(plan, spec, &config);
    let program = elf_cache::load_program(plan, spec, &mut object, &maps, btf, fast_path.as_ref())?;
    let (fingerprint, has_fast_path) = (fingerprint(plan, &config, fast_path.as_ref()), fast_path.is_some());
    let loaded = Loaded { program, maps, config, fingerprint, has_fast_path, hook: spec.hook };
    if spec.pins.is_none() && config.image_mask != 0 {
        loaded.put_balancers(plan, spec, &balancer_image::test_site(plan))?;
    }
    Ok(loaded)
}

/// Returns the [`Loaded::fingerprint`] that a load would have, without loading.
pub(crate) fn fingerprint_of(plan: &NodePlan, spec: &LoadSpec, config: &Config) -> Hash {
    fingerprint(plan, config, FastPath::new(plan, spec, config).as_ref())
}

fn fingerprint(plan: &NodePlan, config: &Config, fast_path: Option<&FastPath>) -> Hash {
    let fast_path = fast_path.map(FastPath::unlinked_code).unwrap_or_default();
    Hash::of(
        &[bytemuck::bytes_of(config), &fast_path, &sluice_plan::encode(&plan.filters.tables.programs)]
            .concat(),
    )
}

impl Loaded {
    pub fn program_fd(&self) -> BorrowedFd<'_> {
        self.program.as_fd()
    }

    /// Id, tag and sizes of the program, asked by its descriptor (no CAP_SYS_ADMIN).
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

    /// Puts what is in the plan's address sets where this program looks them up. Only for private maps.
    pub fn put_sets(&self, plan: &NodePlan, contents: &BTreeMap<String, AddressSet>) -> Result<(), Error> {
        let mut made = KernelSets::new();
        for (name, contents) in contents {
            made.insert(name.clone(), Arc::new(KernelSet::make(Hash::default(), contents.clone())?));
        }
        let mut places = SlotTable::default();
        let keys = plan.sets.iter().map(|name| sets::key(name)).collect();
        // They are sorted, and so are the keys: every set gets the place that it was loaded with.
        let given = places.allocate(&keys, SET_PLACES);
        given.map_err(|wanted| Error::SetPlacesExhausted { wanted })?;
        sets::SetSlots(self.shared(SharedMap::Sets)?).put(&sets::of_plan(plan, &made)?, &places)
    }

    /// What test runs have counted in a slot, over all CPUs.
    pub fn staged_counter(&self, slot: u32, counted: Counted) -> Result<Counter, LoadError> {
        self.counter((VERDICTS + counted as u32) * self.config.slots + slot)
    }

    /// The same of live packets, which test runs on an interface are, too ([`Loaded::repeat`]).
    pub fn live_counter(&self, slot: u32, counted: Counted) -> Result<Counter, LoadError> {
        self.counter(counted as u32 * self.config.slots + slot)
    }

    fn counter(&self, index: u32) -> Result<Counter, LoadError> {
        let per_cpu: Vec<Counter> = self.per_cpu(SharedMap::Counters, index)?;
        Ok(per_cpu.iter().fold(Counter::default(), |sum, one| Counter {
            packets: sum.packets + one.packets,
            bytes: sum.bytes + one.bytes,
        }))
    }

    /// What test runs have counted in a statistic, over all CPUs.
    pub fn staged_stat(&self, stat: sluice_abi::Stat) -> Result<u64, LoadError> {
        Ok(self.per_cpu::<u64>(SharedMap::Statistics, sluice_abi::STATS + stat as u32)?.iter().sum())
    }

    /// `T` is the map's value and a multiple of 8 bytes long, which is the kernel's stride.
    fn per_cpu<T: bytemuck::Pod>(&self, map: SharedMap, index: u32) -> Result<Vec<T>, LoadError> {
        let name = map.name();
        const { assert!(size_of::<T>().is_multiple_of(8)) };
        let failed = |source| LoadError::Map { name: name.into(), action: "read", source };
        let cpus = aya::util::nr_cpus().map_err(|(_, error)| failed(error))?;
        let elements = bpf::per_cpu_elements(self.map_fd(name)?, index, 1, cpus).map_err(failed)?;
        let values = elements.iter().flat_map(|element| element.chunks_exact(size_of::<T>()));
        Ok(values.map(bytemuck::pod_read_unaligned).collect())
    }
}
