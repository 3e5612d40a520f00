//! Snapshot of a program's constants and table elements, for comparing a plan with the kernel's state.
//!
//! One snapshot is built from the plan and another from the data that the kernel returns.

use std::collections::BTreeMap;
use std::io;
use std::sync::OnceLock;

use object::{Object, ObjectSymbol};
use sluice_abi::{Bound32, Config, RecordV4, RecordV6, Straight, table};
use sluice_plan::{Exception, FilterTables, Hook, LargeTables, NodePlan};

use crate::bpf;
use crate::error::Mismatch;
use crate::load::{
    DirectTable, LoadError, LoadSpec, OPTIONAL_FEATURES, addressed, addressed_element, entries_with_slots,
    redirects, with_slots,
};
use crate::object::RODATA;
use crate::program::{LOOKED_UP, Program};
use crate::validate::BOUNDS;

#[derive(Clone, Debug, PartialEq)]
pub struct MapSnapshot {
    pub config: Config,
    /// By map: elements in the order of their index.
    tables: BTreeMap<&'static str, Table>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Table {
    bytes: Vec<u8>,
    /// Bytes of one element.
    element: usize,
}

impl MapSnapshot {
    /// Returns the expected kernel state for this plan and these load parameters.
    pub fn expected(plan: &NodePlan, config: Config, spec: &LoadSpec) -> Result<MapSnapshot, LoadError> {
        let filters = &plan.filters.tables;
        let mut tables = BTreeMap::new();
        let mut put = |name, bytes: &[u8]| {
            let element = element_size(name);
            tables.insert(name, Table { bytes: at_least_one(bytes, element), element });
        };
        put("LIMITS", &filters.limits);
        put("MARKS", &filters.marks);
        put("REDIRECTS", &redirects::table(&filters.steering));
        put("PATTERNS", &filters.patterns);
        put("REGIONS", bytemuck::cast_slice(&spec.limit_regions));
        let addressed = addressed(plan, spec)?.into_iter();
        tables.extend(
            addressed.map(|DirectTable { name, bytes, element, .. }| (name, Table { bytes, element })),
        );
        Ok(MapSnapshot { config, tables })
    }

    /// Reads every element of every table of a program.
    pub fn read(program: &Program) -> io::Result<MapSnapshot> {
        let read = |name| bpf::array_values(program.map(name));
        let (rodata, joined) = (read(RODATA)?, read(table::MAP)?);
        let constants =
            config_offset(program.hook()).and_then(|offset| rodata.get(offset..offset + size_of::<Config>()));
        let constants = constants.ok_or_else(|| io::Error::other(".rodata is too short for CONFIG"))?;
        let (config, mut tables): (Config, _) = (bytemuck::pod_read_unaligned(constants), BTreeMap::new());
        for name in LOOKED_UP {
            tables.insert(name, Table { bytes: read(name)?, element: element_size(name) });
        }
        for (number, name) in table::NAMES.into_iter().enumerate() {
            let (start, element) = (config.table_offsets[number] as usize, element_size(name));
            let bytes = joined.get(start..start + (config.last[number] as usize + 1) * element);
            tables.insert(name, Table { bytes: bytes.unwrap_or_default().to_vec(), element });
        }
        Ok(MapSnapshot { config, tables })
    }

    /// Returns the plan with the filter tables and constants of this snapshot. The rest comes from `parts`:
    /// names, selections, the features that this interface omits, and the balancers, whose image is read back
    /// separately.
    pub fn plan(&self, parts: &NodePlan, peers: impl Fn(&sluice_plan::ControlEndpoint) -> bool) -> NodePlan {
        let mut plan = parts.clone();
        plan.filters.tables = self.filter_tables(&parts.filters.tables);
        plan.failsafe.ports = crate::load::failsafe::ports(&self.config);
        plan.failsafe.packets_per_second = self.config.failsafe_rate;
        plan.failsafe.burst = self.config.failsafe_burst;
        plan.failsafe.disabled = Exception::from_bits(self.config.failsafe_disabled);
        plan.failsafe.control_endpoints.retain(peers);
        plan
    }

    fn filter_tables(&self, old: &FilterTables) -> FilterTables {
        let mut bounds = old.bounds.clone();
        for (dimension, name, _) in BOUNDS {
            if let Some(slot) = bounds.get_mut(dimension) {
                *slot = if is_by_port(name) { self.ports(name, slot) } else { self.bytes(name, slot) };
            }
        }
        let unused = self.config.features == 0;
        let here = self.config.features | old.features & OPTIONAL_FEATURES;
        let dimensions: &[u8] = bytemuck::cast_slice(&self.config.dimensions);
        FilterTables {
            features: if unused { old.features } else { here },
            words: if old.words == 0 && self.config.words == 1 { 0 } else { self.config.words },
            dimensions: unless_absent(dimensions, &old.dimensions),
            entries: entries_with_slots(&self.bytes("ENTRIES", &old.entries), &[]),
            straight: self.straight(&old.straight),
            rows: self.bytes("ROWS", &old.rows),
            direct: self.bytes("DIRECT", &old.direct),
            bounds,
            large: self.large_tables(&old.large),
            limits: self.bytes("LIMITS", &old.limits),
            marks: self.bytes("MARKS", &old.marks),
            patterns: self.bytes("PATTERNS", &old.patterns),
            // They are instructions, which the program's tag covers.
            programs: old.programs.clone(),
            // The table holds only hashes of the names. `difference` compares it.
            steering: old.steering.clone(),
            bans: (0..)
                .zip(self.config.bans.map(|rule| rule.seconds))
                .filter(|(_, seconds)| *seconds != 0)
                .collect(),
        }
    }

    fn large_tables(&self, old: &LargeTables) -> LargeTables {
        let is_large = *old != LargeTables::default();
        LargeTables {
            wide_words: if is_large { self.config.wide_words } else { 0 },
            bits: self.bytes("BITS", &old.bits),
            ranks: self.bytes("RANKS", &old.ranks),
            roots: if is_large { bytemuck::cast_slice(&self.config.roots).to_vec() } else { Vec::new() },
            nodes: self.bytes("NODES", &old.nodes),
            children: self.bytes("CHILDREN", &old.children),
            records_v4: with_slots(&self.bytes("RECORDS4", &old.records_v4), size_of::<RecordV4>(), &[]),
            records_v6: with_slots(&self.bytes("RECORDS6", &old.records_v6), size_of::<RecordV6>(), &[]),
        }
    }

    /// The constants lack the comparisons of other interfaces, so those are taken from the plan.
    fn straight(&self, old: &[u8]) -> Vec<u8> {
        let here = self.config.straight.iter().map(|entry| Straight { slot: 0, ..*entry });
        let old = old.chunks_exact(size_of::<Straight>());
        old.zip(here)
            .flat_map(
                |(old, here)| if here.tests == 0 { old.to_vec() } else { bytemuck::bytes_of(&here).to_vec() },
            )
            .collect()
    }

    fn bytes(&self, name: &str, old: &[u8]) -> Vec<u8> {
        let found = &self.tables[name].bytes;
        // Remove the padding to a power of two, which is not part of the plan.
        let own = found.get(..old.len()).filter(|own| !own.is_empty()).unwrap_or(found);
        unless_absent(own, old)
    }

    /// Rebuilds the port intervals from the kernel's table, which has one row number per port.
    fn ports(&self, name: &str, old: &[u8]) -> Vec<u8> {
        let rows = &self.tables[name].bytes;
        let row = |port: u32| {
            rows.chunks_exact(size_of::<u32>()).nth(port as usize).map(bytemuck::pod_read_unaligned)
        };
        let found = old.chunks_exact(size_of::<Bound32>()).map(|bound| {
            let Bound32 { start, row: own } = bytemuck::pod_read_unaligned(bound);
            // The kernel's table does not cover the interval after the last port.
            Bound32 { start, row: row(start).unwrap_or(own) }
        });
        bytemuck::cast_slice(&found.collect::<Vec<_>>()).to_vec()
    }

    /// Returns the first constant or element that differs.
    pub fn difference(&self, expected: &MapSnapshot) -> Option<Mismatch> {
        let differs = |(name, table): (&&'static str, _)| table_difference(name, &self.tables[name], table);
        config_difference(&self.config, &expected.config).or_else(|| expected.tables.iter().find_map(differs))
    }
}

/// The kernel does not allow empty arrays, so an empty table has one zeroed element.
fn at_least_one(bytes: &[u8], element: usize) -> Vec<u8> {
    if bytes.is_empty() { vec![0; element] } else { bytes.to_vec() }
}

fn unless_absent(found: &[u8], old: &[u8]) -> Vec<u8> {
    if old.is_empty() && found.iter().all(|byte| *byte == 0) { Vec::new() } else { found.to_vec() }
}

fn is_by_port(name: &str) -> bool {
    [table::SPORT, table::DPORT].iter().any(|number| table::NAMES[*number] == name)
}

fn element_size(name: &str) -> usize {
    if let Some(number) = table::NAMES.iter().position(|table| *table == name) {
        return addressed_element(number);
    }
    match name {
        "LIMITS" => size_of::<sluice_abi::Limit>(),
        "MARKS" => size_of::<sluice_abi::Mark>(),
        "REDIRECTS" => size_of::<sluice_abi::Redirect>(),
        "PATTERNS" => size_of::<sluice_abi::Pattern>(),
        _ => size_of::<u32>(),
    }
}

fn table_difference(name: &'static str, found: &Table, expected: &Table) -> Option<Mismatch> {
    let elements = |table: &Table| table.bytes.len() / table.element;
    let differing = found
        .bytes
        .chunks(found.element)
        .zip(expected.bytes.chunks(expected.element))
        .enumerate()
        .find(|(_, (found, expected))| found != expected);
    if let Some((index, (found, expected))) = differing {
        return Some(Mismatch::Element {
            table: name,
            index,
            found: hex::encode(found),
            expected: hex::encode(expected),
        });
    }
    let (found, expected) = (elements(found), elements(expected));
    (found != expected).then_some(Mismatch::Length { table: name, found, expected })
}

fn config_difference(found: &Config, expected: &Config) -> Option<Mismatch> {
    macro_rules! compare {
        ($($field:ident)*) => {{
            // Without `..`, so that a new constant cannot be forgotten here.
            let Config { $($field),* } = expected;
            [$((stringify!($field), found.$field == *$field)),*]
        }};
    }
    let same = compare!(
        features node_features words dimensions mask image_mask failsafe_ports failsafe_sources failsafe_open failsafe_filter
        failsafe_disabled straight failsafe_rate failsafe_burst slots wide_words roots limit_seed multipliers sparing_entries
        has_counter_shards tick_ns set_places last table_offsets bans never_banned established_entry
    );
    same.into_iter().find(|(_, same)| !same).map(|(field, _)| Mismatch::Constant { field })
}

/// Returns the offset of `CONFIG` in `.rodata`.
fn config_offset(hook: Hook) -> Option<usize> {
    static OFFSETS: [OnceLock<Option<usize>>; 2] = [const { OnceLock::new() }; 2];
    *OFFSETS[usize::from(hook != Hook::Xdp)].get_or_init(|| {
        let file = object::File::parse(crate::object::object(hook)).ok()?;
        let symbol = file.symbols().find(|symbol| symbol.name() == Ok("CONFIG"))?;
        usize::try_from(symbol.address()).ok()
    })
}
