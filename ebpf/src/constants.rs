//! Access to the constants that the loader sets. Each read is volatile, or the compiler would fold the placeholder in;
//! to the verifier the values are known, so it removes the code behind a test that fails.

use core::ptr::read_volatile;

use aya_ebpf::Global;
use sluice_abi::{
    Config, Dimension, FailsafePort, FailsafeSource, Feature, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES,
    MAX_SETS, MAX_STRAIGHT, Origin, Straight, TREES, WORDS, dimension, failsafe_bit, family, table,
};

use crate::barrier::opaque;

#[unsafe(no_mangle)]
static CONFIG: Global<Config> = Global::new(Config::EMPTY);

/// Where the constants lie, hidden from the compiler.
#[inline(always)]
fn config() -> *const Config {
    (&raw const CONFIG).cast()
}

#[inline(always)]
pub fn enabled(feature: Feature) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    let word = unsafe {
        match feature.origin() {
            Origin::Plan => &raw const (*config()).features,
            Origin::Node => &raw const (*config()).node_features,
        }
    };
    has_any(word, feature.bits())
}

/// Whether the plan uses any of the dimensions, which are bits of `sluice_abi::features`.
#[inline(always)]
pub fn uses_any(dimensions: u64) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    has_any(unsafe { &raw const (*config()).features }, dimensions)
}

/// Reads only the half of the word that holds `bits`, so that one instruction tests them.
#[inline(always)]
fn has_any(word: *const u64, bits: u64) -> bool {
    const { assert!(cfg!(target_endian = "little")) };
    let (half, bits) = if bits >> 32 == 0 { (0, bits as u32) } else { (1, (bits >> 32) as u32) };
    // SAFETY: the word is a field of `CONFIG`.
    (unsafe { read_volatile(word.cast::<u32>().add(half)) }) & bits != 0
}

#[inline(always)]
pub fn words() -> u32 {
    // SAFETY: as above.
    unsafe { read_volatile(&raw const (*config()).words) }
}

/// Words of a row whose bits are entries.
#[inline(always)]
pub fn wide_words() -> u32 {
    // SAFETY: as above.
    unsafe { read_volatile(&raw const (*config()).wide_words) }
}

/// Root of a tree of a family.
#[inline(always)]
pub fn root(family: u32, tree: usize) -> u32 {
    const ROOTS: usize = family::COUNT * TREES;
    const { assert!(ROOTS.is_power_of_two()) };
    // A mask where there could be a test: the verifier does not carry it over to every copy of the number.
    let index = opaque(family as u64 * TREES as u64 + tree as u64) as usize & (ROOTS - 1);
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).roots).cast::<u32>().add(index)) }
}

#[inline(always)]
pub fn dimension<const INDEX: usize>() -> Dimension {
    const { assert!(INDEX < dimension::COUNT) };
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).dimensions).cast::<Dimension>().add(INDEX)) }
}

/// Entries of this interface; all zero behind the last word.
#[inline(always)]
pub fn mask(word: u32) -> u64 {
    if word as usize >= WORDS {
        return 0;
    }
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).mask).cast::<u64>().add(word as usize)) }
}

#[inline(always)]
pub fn image_mask() -> u64 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).image_mask) }
}

#[inline(always)]
pub fn failsafe_port(index: usize) -> FailsafePort {
    if index >= MAX_FAILSAFE_PORTS {
        return FailsafePort { port: 0, protocol: 0, reserved: 0 };
    }
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).failsafe_ports).cast::<FailsafePort>().add(index)) }
}

#[inline(always)]
pub fn failsafe_source(index: usize) -> FailsafeSource {
    if index >= MAX_FAILSAFE_SOURCES {
        return FailsafeSource { address: [0; 2], mask: [0; 2], family: 0, ports: 0 };
    }
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).failsafe_sources).cast::<FailsafeSource>().add(index)) }
}

/// Bits of the ports that are reached from everywhere.
#[inline(always)]
pub fn failsafe_open() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_open) }
}

/// Whether a built-in failsafe exception, one of the `exempt` bits, is on.
#[inline(always)]
pub fn exempts(exception: u64) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).failsafe_disabled) }) & exception == 0
}

/// Whether failsafe looks at packets to this port at all.
#[inline(always)]
pub fn may_be_failsafe(port: u32) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).failsafe_filter) }) & failsafe_bit(port) != 0
}

#[inline(always)]
pub fn straight<const INDEX: usize>() -> *const Straight {
    const { assert!(INDEX < MAX_STRAIGHT) };
    // SAFETY: the index is within the array.
    unsafe { (&raw const (*config()).straight).cast::<Straight>().add(INDEX) }
}

/// Packets per second and burst.
#[inline(always)]
pub fn failsafe_rate() -> (u32, u32) {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe {
        (
            read_volatile(&raw const (*config()).failsafe_rate),
            read_volatile(&raw const (*config()).failsafe_burst),
        )
    }
}

#[inline(always)]
pub fn limit_seed() -> u64 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).limit_seed) }
}

#[inline(always)]
pub fn multiplier<const WORD: usize>() -> u64 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).multipliers[WORD]) }
}

#[inline(always)]
pub fn tick_ns() -> u64 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).tick_ns) }
}

#[inline(always)]
pub fn sparing_entries() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).sparing_entries) }) as u32
}

/// Whether the plan may have a mitigation with a defence. Those also apply at the failsafe's open ports.
#[inline(always)]
pub fn defends_failsafe() -> bool {
    (enabled(Feature::Challenge) || enabled(Feature::Connections)) && sparing_entries() != 0
}

/// Place of a set of the plan.
#[inline(always)]
pub fn set_place(set: u32) -> u32 {
    const { assert!(MAX_SETS.is_power_of_two()) };
    let index = set as usize & (MAX_SETS - 1);
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).set_places).cast::<u32>().add(index)) }
}

/// Last index of a table.
#[inline(always)]
pub fn last<const TABLE: usize>() -> u32 {
    const { assert!(TABLE < table::COUNT) };
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).last).cast::<u32>().add(TABLE)) }
}

/// Slots of the counters.
#[inline(always)]
pub fn slots() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).slots) }
}
