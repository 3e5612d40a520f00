//! Programs steering rules into a NIC as ntuple filters.
//!
//! `filter` and `placement` are pure. `reconcile` applies their result to a `driver`, which `ioctl` implements for a real NIC.

mod driver;
mod error;
mod filter;
mod ioctl;
mod placement;
mod reconcile;
#[cfg(test)]
mod tests;

use sluice_plan::QueueRule;

pub use error::NtupleError;

/// Returns the name of the interface's driver, as `ethtool -i` prints it.
pub fn driver_name(interface: &str) -> Option<String> {
    driver::Driver::name(&ioctl::Nic::open(interface).ok()?).ok()
}

/// Makes `rules` the ntuple filters that Sluice owns on `interface`, and returns their locations in ascending order.
///
/// `installed` is the previous result. Filters at other locations belong to other owners and stay as they are. An empty list of
/// rules removes Sluice's filters. Earlier rules take precedence, unless the driver chooses the locations. A call that changes
/// nothing only reads.
///
/// # Errors
/// The previous filters are restored. [`NtupleError::installed`] returns their locations.
pub fn set(interface: &str, rules: &[QueueRule], installed: &[u32]) -> Result<Vec<u32>, NtupleError> {
    if rules.is_empty() && installed.is_empty() {
        return Ok(Vec::new());
    }
    let mut nic = ioctl::Nic::open(interface).map_err(|answer| NtupleError {
        interface: interface.to_owned(),
        driver: None,
        ntuple: None,
        failure: error::Cause::Read(answer).of(rules.first().map(|rule| rule.name.as_str())),
        installed: installed.to_vec(),
    })?;
    reconcile::reconcile(&mut nic, interface, rules, installed)
}
