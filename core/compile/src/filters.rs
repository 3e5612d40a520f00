//! Compiles the filter part of a plan.

use sluice_abi::MAX_BITS;
use sluice_plan::{FilterTables, Filters, LargeTables};
use sluice_policy::Filter;

use crate::action_params::{Settings, settings};
use crate::encode::{Tables, bytes};
use crate::error::CompileError;
use crate::flatten::{Flat, flatten, ordered};
use crate::inline::straight;
use crate::programs::programs;
use crate::sets::Split;
use crate::steering::steering;
use crate::{addresses, direct, extended, icmp, macs, payload, ports, sets, tree};

/// Returns the filters in evaluation order with their tables, and the number of entries.
pub fn filters(filters: &[&Filter]) -> Result<(Filters, usize), CompileError> {
    let filters = ordered(filters);
    let split: Vec<Split> = filters.iter().copied().map(Split::new).collect();
    let mut flat = flatten(&split)?;
    let Settings { limits, marks } = settings(&mut flat);
    let steering = steering(&mut flat, &filters)?;
    let programs = programs(&flat)?;
    let tables = match straight(&flat) {
        Some(straight) => Tables::straight(&flat.entries, &straight),
        None if flat.entries.len() <= MAX_BITS => rows(&flat),
        None => tree::tables(&flat)?,
    };
    let tables = FilterTables { limits: bytes(&limits), marks: bytes(&marks), programs, steering, ..tables };
    Ok((Filters { parts: flat.parts, tables }, flat.entries.len()))
}

fn rows(flat: &Flat) -> FilterTables {
    look_ups(flat).encode(&flat.entries, flat.entries.len(), LargeTables::default())
}

/// Builds the bitmap tables of all dimensions, with one bit per entry.
pub fn look_ups(flat: &Flat) -> Tables {
    let mut tables = Tables::new();
    direct::kinds(flat, &mut tables);
    direct::protocols(flat, &mut tables);
    addresses::sources(flat, &mut tables);
    addresses::destinations(flat, &mut tables);
    ports::source_ports(flat, &mut tables);
    ports::destination_ports(flat, &mut tables);
    direct::tcp_flags(flat, &mut tables);
    icmp::icmp(flat, &mut tables);
    extended::hop_limits(flat, &mut tables);
    extended::traffic_classes(flat, &mut tables);
    extended::lengths(flat, &mut tables);
    macs::macs(flat, &mut tables);
    extended::vlans(flat, &mut tables);
    extended::ether_types(flat, &mut tables);
    extended::ip_options(flat, &mut tables);
    extended::extension_headers(flat, &mut tables);
    payload::payloads(flat, &mut tables);
    sets::sources(flat, &mut tables);
    sets::destinations(flat, &mut tables);
    direct::established(flat, &mut tables);
    tables
}
