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
    redirects, rejects, with_slots,
};
use crate::object::RODATA;
use crate::program::{LOOKED_UP, Program};
use crate::records::records;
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
        for DirectTable { name, bytes, element, .. } in addressed(plan, spec)? {
            tables.insert(name, Table { bytes, element });
        }
        Ok(MapSnapshot { config, tables })
    }

    /// Reads every element of every table of a program.
    pub fn read(program: &Program) -> io::Result<MapSnapshot> {
        let read = |name| bpf::array_values(program.map(name));
        let rodata = read(RODATA)?;
        let direct_tables = read(table::MAP)?;
        let constants =
            config_offset(program.hook()).and_then(|offset| rodata.get(offset..offset + size_of::<Config>()));
        let constants = constants.ok_or_else(|| io::Error::other(".rodata is too short for CONFIG"))?;
        let config: Config = bytemuck::pod_read_unaligned(constants);

        let mut tables = BTreeMap::new();
        for name in LOOKED_UP {
            tables.insert(name, Table { bytes: read(name)?, element: element_size(name) });
        }
        for (number, name) in table::NAMES.into_iter().enumerate() {
            let start = config.table_offsets[number] as usize;
            let element = element_size(name);
            let length = (config.last[number] as usize + 1) * element;
            let bytes = direct_tables.get(start..start + length);
            tables.insert(name, Table { bytes: bytes.unwrap_or_default().to_vec(), element });
        }
        Ok(MapSnapshot { config, tables })
    }

    /// Returns the plan with the filter tables and constants of this snapshot. The rest comes from `planned`:
    /// names, selections, the features that this interface omits, and the balancers, whose image is read back
    /// separately.
    pub fn plan(
        &self,
        planned: &NodePlan,
        is_control_peer: impl Fn(&sluice_plan::ControlEndpoint) -> bool,
    ) -> NodePlan {
        let mut plan = planned.clone();
        plan.filters.tables = self.filter_tables(&planned.filters.tables);
        plan.failsafe.ports = crate::load::failsafe::ports(&self.config);
        plan.failsafe.packets_per_second = self.config.failsafe_rate;
        plan.failsafe.burst = self.config.failsafe_burst;
        plan.failsafe.disabled = Exception::from_bits(self.config.failsafe_disabled);
        plan.failsafe.control_endpoints.retain(is_control_peer);
        plan
    }

    fn filter_tables(&self, planned: &FilterTables) -> FilterTables {
        let mut bounds = planned.bounds.clone();
        for (dimension, name, _) in BOUNDS {
            if let Some(intervals) = bounds.get_mut(dimension) {
                *intervals =
                    if is_by_port(name) { self.ports(name, intervals) } else { self.bytes(name, intervals) };
            }
        }
        // An interface without any entry gets no features, and the others omit the optional ones that they do not need.
        let has_no_features = self.config.features == 0;
        let features = self.config.features | planned.features & OPTIONAL_FEATURES;
        let dimensions: &[u8] = bytemuck::cast_slice(&self.config.dimensions);
        let (entries, rejects) = rejects::unmarked(&self.bytes("ENTRIES", &planned.entries));
        FilterTables {
            features: if has_no_features { planned.features } else { features },
            // The loader gives a row at least one word, even if the plan has none.
            words: if planned.words == 0 && self.config.words == 1 { 0 } else { self.config.words },
            dimensions: unless_absent(dimensions, &planned.dimensions),
            entries: entries_with_slots(&entries, &[]),
            straight: self.straight(&planned.straight),
            rows: self.bytes("ROWS", &planned.rows),
            direct: self.bytes("DIRECT", &planned.direct),
            bounds,
            large: self.large_tables(&planned.large),
            limits: self.bytes("LIMITS", &planned.limits),
            marks: self.bytes("MARKS", &planned.marks),
            patterns: self.bytes("PATTERNS", &planned.patterns),
            // They are instructions, which the program's tag covers.
            programs: planned.programs.clone(),
            // The table holds only hashes of the names. `difference` compares it.
            steering: planned.steering.clone(),
            bans: self.bans(),
            rejects,
        }
    }

    /// Returns the number of each rate limit that bans, with the ban's seconds.
    fn bans(&self) -> Vec<(u16, u32)> {
        let seconds = self.config.bans.map(|rule| rule.seconds);
        (0..).zip(seconds).filter(|(_, seconds)| *seconds != 0).collect()
    }

    fn large_tables(&self, planned: &LargeTables) -> LargeTables {
        let is_large = *planned != LargeTables::default();
        LargeTables {
            wide_words: if is_large { self.config.wide_words } else { 0 },
            bits: self.bytes("BITS", &planned.bits),
            ranks: self.bytes("RANKS", &planned.ranks),
            roots: if is_large { bytemuck::cast_slice(&self.config.roots).to_vec() } else { Vec::new() },
            nodes: self.bytes("NODES", &planned.nodes),
            children: self.bytes("CHILDREN", &planned.children),
            records_v4: with_slots(&self.bytes("RECORDS4", &planned.records_v4), size_of::<RecordV4>(), &[]),
            records_v6: with_slots(&self.bytes("RECORDS6", &planned.records_v6), size_of::<RecordV6>(), &[]),
        }
    }

    /// Returns the inlined comparisons without their counter slots.
    ///
    /// The constants lack the comparisons of other interfaces, so those are taken from the plan.
    fn straight(&self, planned: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (planned, loaded) in
            planned.as_chunks::<{ size_of::<Straight>() }>().0.iter().zip(&self.config.straight)
        {
            let is_left_out = loaded.tests == 0;
            if is_left_out {
                bytes.extend_from_slice(planned);
            } else {
                bytes.extend_from_slice(bytemuck::bytes_of(&Straight { slot: 0, ..*loaded }));
            }
        }
        bytes
    }

    /// Returns the kernel's bytes of a table, cut to the length of the planned table.
    fn bytes(&self, name: &str, planned: &[u8]) -> Vec<u8> {
        let padded = &self.tables[name].bytes[..];
        if planned.is_empty() {
            return unless_absent(padded, planned);
        }
        // Remove the padding to a power of two, which is not part of the plan.
        padded.get(..planned.len()).unwrap_or(padded).to_vec()
    }

    /// Rebuilds the port intervals from the kernel's table, which has one row number per port.
    fn ports(&self, name: &str, planned: &[u8]) -> Vec<u8> {
        let rows = &self.tables[name].bytes;
        let row = |port: u32| rows.as_chunks::<4>().0.get(port as usize).copied().map(u32::from_ne_bytes);
        let intervals = records(planned).map(|Bound32 { start, row: planned_row }| {
            // The kernel's table does not cover the interval after the last port.
            Bound32 { start, row: row(start).unwrap_or(planned_row) }
        });
        bytemuck::cast_slice(&intervals.collect::<Vec<_>>()).to_vec()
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

/// Returns nothing for a table that the plan lacks and that holds only zeros in the kernel.
fn unless_absent(loaded: &[u8], planned: &[u8]) -> Vec<u8> {
    if planned.is_empty() && loaded.iter().all(|byte| *byte == 0) { Vec::new() } else { loaded.to_vec() }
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

fn table_difference(name: &'static str, loaded: &Table, expected: &Table) -> Option<Mismatch> {
    let pairs = loaded.bytes.chunks(loaded.element).zip(expected.bytes.chunks(expected.element));
    for (index, (loaded, expected)) in pairs.enumerate() {
        if loaded != expected {
            return Some(Mismatch::Element {
                table: name,
                index,
                actual: hex::encode(loaded),
                expected: hex::encode(expected),
            });
        }
    }

    let loaded_length = loaded.bytes.len() / loaded.element;
    let expected_length = expected.bytes.len() / expected.element;
    if loaded_length != expected_length {
        return Some(Mismatch::Length { table: name, actual: loaded_length, expected: expected_length });
    }
    None
}

fn config_difference(loaded: &Config, expected: &Config) -> Option<Mismatch> {
    macro_rules! compare {
        ($($field:ident)*) => {{
            // Without `..`, so that a new constant cannot be forgotten here.
            let Config { $($field),* } = expected;
            [$((stringify!($field), loaded.$field == *$field)),*]
        }};
    }
    let fields = compare!(
        features node_features words dimensions mask image_mask failsafe_ports failsafe_sources failsafe_open failsafe_filter
        failsafe_restricted failsafe_subnet_ports node_subnets block_entries
        failsafe_disabled straight failsafe_rate failsafe_burst slots wide_words roots limit_seed multipliers sparing_entries
        has_counter_shards tick_ns set_places last table_offsets bans never_banned established_entry
    );
    fields.into_iter().find(|(_, is_equal)| !is_equal).map(|(field, _)| Mismatch::Constant { field })
}

/// Returns the offset of `CONFIG` in `.rodata`.
fn config_offset(hook: Hook) -> Option<usize> {
    static XDP_OFFSET: OnceLock<Option<usize>> = OnceLock::new();
    static TC_OFFSET: OnceLock<Option<usize>> = OnceLock::new();
    let offset = if hook == Hook::Xdp { &XDP_OFFSET } else { &TC_OFFSET };
    *offset.get_or_init(|| {
        let file = object::File::parse(crate::object::object(hook)).ok()?;
        let symbol = file.symbols().find(|symbol| symbol.name() == Ok("CONFIG"))?;
        usize::try_from(symbol.address()).ok()
    })
}
