//! Brings a driver's table to the wanted filters, or back to the previous ones.

use std::collections::BTreeSet;
use std::io;

use sluice_plan::QueueRule;

use super::driver::{ANY_LOCATION, Driver, Table};
use super::error::{Cause, Failure, NtupleError};
use super::filter::Filter;
use super::placement::{self, Changes, Owned};

/// A filter with the rule that it implements.
type Wanted<'a> = (&'a QueueRule, Filter);

pub(super) fn reconcile(
    driver: &mut impl Driver,
    interface: &str,
    rules: &[QueueRule],
    installed: &[u32],
) -> Result<Vec<u32>, NtupleError> {
    let mut locations = installed.iter().copied().collect();
    let outcome = update(driver, rules, &mut locations);
    let installed = locations.into_iter().collect();
    match outcome {
        Ok(()) => Ok(installed),
        Err(failure) => Err(NtupleError {
            interface: interface.to_owned(),
            driver: driver.name().ok(),
            ntuple: driver.ntuple().ok(),
            failure,
            installed,
        }),
    }
}

/// Installs the rules' filters. Afterwards `locations` has the locations that Sluice owns, even after a failure.
fn update(
    driver: &mut impl Driver,
    rules: &[QueueRule],
    locations: &mut BTreeSet<u32>,
) -> Result<(), Box<Failure>> {
    let wanted = encode(rules)?;
    let unreadable = |answer| Cause::Read(answer).of(rules.first().map(|rule| rule.name.as_str()));
    let table = match driver.table() {
        // The filters were deleted with the device, or when ntuple was turned off.
        Err(answer) if matches!(answer.raw_os_error(), Some(libc::ENODEV | libc::EOPNOTSUPP)) => {
            locations.clear();
            return if rules.is_empty() { Ok(()) } else { Err(unreadable(answer)) };
        }
        table => table.map_err(unreadable)?,
    };
    let owned = read_owned(driver, &table, locations).map_err(unreadable)?;
    *locations = owned.keys().copied().collect();

    check_queues(driver, &wanted)?;
    let filters: Vec<Filter> = wanted.iter().map(|(_, filter)| *filter).collect();
    let changes = placement::changes(&table, &owned, &filters)
        .map_err(|room| Cause::Full { wanted: wanted.len(), room }.of(Some(&wanted[room].0.name)))?;
    if !changes.insert.is_empty() {
        check_conflicts(driver, &table, &owned, &wanted)?;
    }

    let mut current = owned.clone();
    let mut outcome = apply(driver, &changes, &wanted, &mut current);
    if let Err(failure) = &mut outcome {
        failure.rollback = restore(driver, &table, &owned, &mut current).err();
    }
    *locations = current.into_keys().collect();
    outcome
}

/// Encodes the rules, and omits one that repeats an earlier match. It could never apply, and drivers reject it or let it
/// replace the earlier one.
fn encode(rules: &[QueueRule]) -> Result<Vec<Wanted<'_>>, Box<Failure>> {
    let mut wanted: Vec<Wanted<'_>> = Vec::new();
    for rule in rules {
        let filter = Filter::encode(rule).map_err(|reason| Cause::Invalid(reason).of(Some(&rule.name)))?;
        if !wanted.iter().any(|(_, earlier)| earlier.has_same_match(&filter)) {
            wanted.push((rule, filter));
        }
    }
    Ok(wanted)
}

/// Reads a filter with the masks that it was written with.
fn read(driver: &impl Driver, location: u32) -> io::Result<Filter> {
    let filter = driver.read(location)?;
    Ok(if driver.name().is_ok_and(|name| name == "i40e") {
        filter.with_i40e_masks_restored()
    } else {
        filter
    })
}

/// Reads Sluice's filters. It gives up a location that is empty, or that holds a kind of filter that Sluice never writes.
fn read_owned(driver: &impl Driver, table: &Table, locations: &BTreeSet<u32>) -> io::Result<Owned> {
    let mut owned = Owned::new();
    for &location in locations.intersection(&table.used) {
        if let Some(filter) = read(driver, location)?.normalized() {
            owned.insert(location, filter);
        }
    }
    Ok(owned)
}

fn check_queues(driver: &impl Driver, wanted: &[Wanted<'_>]) -> Result<(), Box<Failure>> {
    // A driver that does not report its queues still checks the queue of each new filter.
    let Ok(queues) = driver.queues() else { return Ok(()) };
    match wanted.iter().find(|(rule, _)| u64::from(rule.queue) >= queues) {
        Some((rule, _)) => Err(Cause::NoQueue { queue: rule.queue, queues }.of(Some(&rule.name))),
        None => Ok(()),
    }
}

/// Protects other owners' filters: a driver may replace a filter when it gets another one with the same match.
fn check_conflicts(
    driver: &impl Driver,
    table: &Table,
    owned: &Owned,
    wanted: &[Wanted<'_>],
) -> Result<(), Box<Failure>> {
    for &location in table.used.iter().filter(|location| !owned.contains_key(location)) {
        // The filters of accelerated RFS expire at any time.
        let Ok(foreign) = read(driver, location) else { continue };
        if let Some((rule, _)) = wanted.iter().find(|(_, filter)| filter.has_same_match(&foreign)) {
            return Err(Cause::Conflict { location }.of(Some(&rule.name)));
        }
    }
    Ok(())
}

fn apply(
    driver: &mut impl Driver,
    changes: &Changes,
    wanted: &[Wanted<'_>],
    current: &mut Owned,
) -> Result<(), Box<Failure>> {
    for &location in &changes.remove {
        driver.remove(location).map_err(|answer| Cause::Remove { answer, location }.of(None))?;
        current.remove(&location);
    }
    for &(index, location) in &changes.insert {
        let (rule, filter) = wanted[index];
        let location = driver.insert(filter.at(location)).map_err(|answer| {
            Cause::Insert { answer, has_partial_mask: filter.has_partial_mask() }.of(Some(&rule.name))
        })?;
        current.insert(location, filter);
    }
    Ok(())
}

/// Undoes a partial [`apply`].
fn restore(driver: &mut impl Driver, table: &Table, previous: &Owned, current: &mut Owned) -> io::Result<()> {
    let added = difference(current, previous);
    let removed = difference(previous, current);
    for location in added.into_keys() {
        driver.remove(location)?;
        current.remove(&location);
    }
    for (location, filter) in removed {
        let location = if table.driver_chooses { ANY_LOCATION } else { location };
        current.insert(driver.insert(filter.at(location))?, filter);
    }
    Ok(())
}

fn difference(all: &Owned, without: &Owned) -> Owned {
    let mut rest = all.clone();
    rest.retain(|location, filter| without.get(location) != Some(&*filter));
    rest
}
