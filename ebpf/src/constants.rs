//! Access to the constants that the loader sets. Reads are volatile, so that the compiler does not fold in
//! the placeholder values. The verifier knows the real values and removes the dead branches.

use core::ptr::read_volatile;

use aya_ebpf::Global;
use sluice_abi::ban::{self, BanRule};
use sluice_abi::{
    Config, Dimension, FailsafePort, FailsafeSource, Feature, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES,
    MAX_SETS, MAX_STRAIGHT, Origin, Straight, TREES, WORDS, dimension, failsafe_bit, family, features, table,
};

use crate::barrier::opaque;

#[unsafe(no_mangle)]
static CONFIG: Global<Config> = Global::new(Config::EMPTY);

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

/// Whether the program runs at tc egress.
#[inline(always)]
pub fn is_egress() -> bool {
    cfg!(feature = "tc") && enabled(Feature::Egress)
}

/// Whether the interface's packets have no Ethernet header of their own.
#[inline(always)]
pub fn lacks_ethernet() -> bool {
    cfg!(feature = "tc") && enabled(Feature::WithoutEthernet)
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

/// Returns the number of words of a row that the plan uses.
#[inline(always)]
pub fn words() -> u32 {
    // SAFETY: as above.
    unsafe { read_volatile(&raw const (*config()).words) }
}

/// Returns the number of words of a row that hold wide entries.
#[inline(always)]
pub fn wide_words() -> u32 {
    // SAFETY: as above.
    unsafe { read_volatile(&raw const (*config()).wide_words) }
}

/// Returns the root of one of a family's decision trees.
#[inline(always)]
pub fn root(family: u32, tree: usize) -> u32 {
    const ROOTS: usize = family::COUNT * TREES;
    const { assert!(ROOTS.is_power_of_two()) };
    // This uses a mask, because the verifier does not propagate a comparison to every copy of a value.
    let index = opaque(family as u64 * TREES as u64 + tree as u64) as usize & (ROOTS - 1);
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).roots).cast::<u32>().add(index)) }
}

/// Whether the plan uses the dimension.
#[inline(always)]
pub fn used<const DIMENSION: usize>() -> bool {
    uses_any(features::dimension(DIMENSION))
}

#[inline(always)]
pub fn dimension<const INDEX: usize>() -> Dimension {
    const { assert!(INDEX < dimension::COUNT) };
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).dimensions).cast::<Dimension>().add(INDEX)) }
}

/// Returns one word of the bitmap of entries that apply on this interface, or 0 past the last word.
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

/// Returns a bitmask of the failsafe ports that are open to all sources.
#[inline(always)]
pub fn failsafe_open() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_open) }
}

/// Returns a bitmask of the failsafe ports that are open only to the cluster and the administrators.
#[inline(always)]
pub fn failsafe_restricted() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_restricted) }
}

/// Returns a bitmask of the restricted ports that are also open to the nodes' subnets.
#[inline(always)]
pub fn failsafe_subnet_ports() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_subnet_ports) }
}

/// Returns the map slot of the set of the nodes' subnets.
#[inline(always)]
pub fn node_subnets() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).node_subnets) }
}

/// Whether the entry belongs to the block list.
#[inline(always)]
pub fn is_block_entry(entry: u32) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    let first = unsafe { read_volatile(&raw const (*config()).block_entries[0]) };
    // SAFETY: as above.
    let end = unsafe { read_volatile(&raw const (*config()).block_entries[1]) };
    entry >= first as u32 && entry < end as u32
}

/// Whether a built-in failsafe exception, one of the `exempt` bits, is on.
#[inline(always)]
pub fn exempts(exception: u64) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).failsafe_disabled) }) & exception == 0
}

/// Returns false if the port is certainly not one that the failsafe inspects.
#[inline(always)]
pub fn may_be_failsafe(port: u32) -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).failsafe_filter) }) & failsafe_bit(port) != 0
}

/// Returns one comparison of the inlined rules.
#[inline(always)]
pub fn straight<const INDEX: usize>() -> *const Straight {
    const { assert!(INDEX < MAX_STRAIGHT) };
    // SAFETY: the index is within the array.
    unsafe { (&raw const (*config()).straight).cast::<Straight>().add(INDEX) }
}

/// Returns the failsafe's limit for each source, in packets per second.
#[inline(always)]
pub fn failsafe_rate() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_rate) }
}

/// Returns the packets that a source's bucket of the failsafe holds.
#[inline(always)]
pub fn failsafe_burst() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).failsafe_burst) }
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

/// Returns the number of leading entries that belong to mitigations, and spare wanted flows.
#[inline(always)]
pub fn sparing_entries() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).sparing_entries) }) as u32
}

pub const NO_ESTABLISHED_ENTRY: u32 = u32::MAX;

/// Returns [`Config::established_entry`], or [`NO_ESTABLISHED_ENTRY`].
#[inline(always)]
pub fn established_entry() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).established_entry) }) as u32
}

/// Whether the plan may have a mitigation with a defence. Those also apply at the failsafe's open ports.
#[inline(always)]
pub fn defends_failsafe() -> bool {
    (enabled(Feature::Challenge) || enabled(Feature::Connections)) && sparing_entries() != 0
}

/// Returns the map slot of one of the plan's sets.
#[inline(always)]
pub fn set_place(set: u32) -> u32 {
    const { assert!(MAX_SETS.is_power_of_two()) };
    let index = set as usize & (MAX_SETS - 1);
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).set_places).cast::<u32>().add(index)) }
}

#[inline(always)]
pub fn ban_rule(limit: u32) -> BanRule {
    let index = opaque(limit.into()) as usize % ban::MAX_RULES;
    // SAFETY: the index is within the array.
    unsafe {
        let rule = (&raw const (*config()).bans).cast::<BanRule>().add(index);
        BanRule {
            id: read_volatile(&raw const (*rule).id),
            seconds: read_volatile(&raw const (*rule).seconds),
        }
    }
}

/// Returns the map slot of the set of the cluster and the administrators.
#[inline(always)]
pub fn never_banned() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    (unsafe { read_volatile(&raw const (*config()).never_banned) }) as u32
}

/// Returns a table's last index, which is also its index mask.
#[inline(always)]
pub fn last<const TABLE: usize>() -> u32 {
    const { assert!(TABLE < table::COUNT) };
    // SAFETY: the index is within the array.
    unsafe { read_volatile((&raw const (*config()).last).cast::<u32>().add(TABLE)) }
}

#[inline(always)]
pub fn table_offset<const TABLE: usize>() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).table_offsets[TABLE]) }
}

/// Returns the number of counter slots.
#[inline(always)]
pub fn slots() -> u32 {
    // SAFETY: `CONFIG` holds a `Config`.
    unsafe { read_volatile(&raw const (*config()).slots) }
}

/// Whether a rule of the plan or an armed rule may challenge SYNs.
#[inline(always)]
pub fn may_challenge() -> bool {
    enabled(Feature::Challenge) || enabled(Feature::Standby)
}

/// Whether a rule of the plan or an armed rule may ask if a packet's flow is known.
#[inline(always)]
pub fn may_test_connection() -> bool {
    enabled(Feature::Connections) || enabled(Feature::Standby)
}

/// Whether any rule may apply the retry test.
#[inline(always)]
pub fn tests_retries() -> bool {
    may_challenge() || enabled(Feature::Connections)
}

#[inline(always)]
pub fn has_counter_shards() -> bool {
    // SAFETY: `CONFIG` holds a `Config`.
    has_any(unsafe { &raw const (*config()).has_counter_shards }, 1)
}
