//! Loads a plan as a BPF program: sets its constants, sizes its maps and fills them.
//!
//! # Expected flow
//! [`load`] returns a [`Loaded`] program that is not attached anywhere. The caller runs test packets through it with
//! [`Loaded::run`], reads back and freezes its maps, and then attaches it with a link.
//!
//! # Guarantees
//! The table maps belong to a single load. The counters and the other [shared maps](sluice_abi::SharedMap) are pinned in [`LoadSpec::pins`], so they
//! outlive the program. Without a pin directory they are private to the load.

pub(crate) mod assembler;
mod balancer_image;
pub(crate) mod ban_rules;
mod capture;
mod constants;
pub mod direct_tables;
mod elements;
mod elf_cache;
mod entry;
pub(crate) mod failsafe;
mod fast_path;
mod fingerprint;
pub(crate) mod flow_summary;
mod functions;
pub(crate) mod instruction;
mod link;
mod loaded;
mod maps;
mod match_programs;
mod metadata;
mod mutation;
mod new_map;
pub(crate) mod pins;
pub(crate) mod prog_load;
mod program_limits;
pub(crate) mod redirects;
pub(crate) mod rejects;
mod root;
mod run;
mod snippets;
mod spec;
mod specialise;
mod stack;
mod tables;
mod trie;
pub(crate) mod vlan_metadata;

use std::borrow::Cow;

use sluice_abi::Config;
use sluice_plan::{Hash, NodePlan};

pub use crate::error::LoadError;

pub use balancer_image::ImageNeeds;
pub use capture::CaptureParts;
pub(crate) use constants::{OPTIONAL_FEATURES, config_of, matches_on_field, node_config};
pub(crate) use direct_tables::{DirectTable, addressed, element_size as addressed_element};
pub(crate) use elements::entries;
pub(crate) use elements::{entries_with_slots, with_slots};
use fast_path::FastPath;
use fingerprint::fingerprint;
use instruction::{Code, MAX_JUMP};
pub(crate) use link::{
    TracePrograms, load_flow_program, load_mark_program, load_mss_clamp, load_private_mss_clamp,
    load_trace_programs,
};
pub use loaded::Loaded;
pub(crate) use maps::open_shared;
pub use mutation::Patch;
pub(crate) use pins::{COUNTER_CAPACITIES, counters_pin};
pub use prog_load::ProgramFacts;
pub(crate) use prog_load::program_facts;
pub use program_limits::ProgramLimits;
pub(crate) use root::load_root;
pub use run::Layout;
pub(crate) use run::{test_run, test_run_as, test_run_behind_metadata};
pub use spec::LoadSpec;
pub use stack::{CallChain, STACK_BUDGET};
#[cfg(feature = "bench")]
pub(crate) use {
    elf_cache::{btf as prepared_btf, parse_elf},
    link::load_one,
    new_map::new as new_map,
    prog_load::{ProgramKind, ProgramRequest, load as load_program, load_btf},
    run::live_run,
};

/// # Errors
/// [`LoadError::Plan`] and [`LoadError::Pin`] occur before any kernel object is created. After other errors,
/// all new objects are released, except newly pinned shared maps.
pub fn load(plan: &NodePlan, spec: &LoadSpec) -> Result<Loaded, LoadError> {
    load_patched(plan, spec, &[])
}

/// Like [`load`], but patches the compiled program first.
pub fn load_patched(plan: &NodePlan, spec: &LoadSpec, patches: &[Patch]) -> Result<Loaded, LoadError> {
    load_within(plan, spec, patches, ProgramLimits::default())
}

/// Like [`load_patched`]. If the program exceeds these limits or the kernel's, the armed rules are left to the pipeline.
pub fn load_within(
    plan: &NodePlan,
    spec: &LoadSpec,
    patches: &[Patch],
    limits: ProgramLimits,
) -> Result<Loaded, LoadError> {
    let with_standby = load_once(plan, spec, patches, true);
    let is_too_large = match &with_standby {
        // The error is discarded, so it needs no interface name.
        Ok(loaded) => limits.check(&loaded.facts()?, "").is_err(),
        Err(LoadError::Program { source, .. }) => source.raw_os_error() == Some(libc::E2BIG),
        Err(_) => false,
    };
    if !is_too_large || plan.standby.is_empty() {
        return with_standby;
    }
    tracing::warn!(
        "the plan is too large to have the armed rules on the fast path, so a flood will take more CPU"
    );
    load_once(plan, spec, patches, false)
}

/// With `inlines_standby`, the fast path applies the armed rules. Otherwise it leaves them to the pipeline.
fn load_once(
    plan: &NodePlan,
    spec: &LoadSpec,
    patches: &[Patch],
    inlines_standby: bool,
) -> Result<Loaded, LoadError> {
    let direct_tables = addressed(plan, spec)?;
    let config = constants::config(plan, spec, &direct_tables)?;
    let tables = tables::tables(plan, spec, direct_tables)?;
    if let Some(directory) = &spec.pins {
        pins::check(directory)?;
    }
    let mut object = elf_cache::object(spec.hook, &config)?;
    let (_, cached_snippets) = elf_cache::parts(spec.hook)?;
    let mut snippets = Cow::Borrowed(cached_snippets);
    mutation::apply(&mut object, &mut snippets, patches)?;
    let btf = elf_cache::btf(spec.hook)?;
    let maps = maps::create(&object, spec, &config, &tables, btf)?;
    let fast_path = FastPath::new(plan, spec, &config);
    let function_key =
        link::link(plan, spec, &mut object, &maps, fast_path.as_ref(), &snippets, inlines_standby)?;
    // The following limits are checked in debug builds, and so by every test that loads a program, whatever its plan and its kernel.
    let stack = CallChain::deepest(&object.functions[&function_key], &object);
    debug_assert!(stack.bytes() <= STACK_BUDGET, "a call chain exceeds the BPF stack budget: {stack}");
    debug_assert_eq!(
        maps::undeclared(&object.functions[&function_key], &maps, &config),
        [],
        "no enabled Feature lists these maps"
    );
    debug_assert!(
        Code::of(&object.functions[&function_key]).longest_jump() <= MAX_JUMP,
        "constant blinding would break a jump"
    );
    let program = link::load_linked(&object, spec)?;
    let fingerprint = fingerprint(plan, &config, fast_path.as_ref());
    let has_fast_path = fast_path.is_some();
    let loaded = Loaded { program, maps, config, fingerprint, has_fast_path, stack, hook: spec.hook };
    if spec.pins.is_none() {
        loaded.prepare_private_maps(plan, spec)?;
    }
    Ok(loaded)
}

/// Returns the [`Loaded::fingerprint`] that a load would have, without loading.
pub(crate) fn fingerprint_of(plan: &NodePlan, spec: &LoadSpec, config: &Config) -> Hash {
    fingerprint(plan, config, FastPath::new(plan, spec, config).as_ref())
}
