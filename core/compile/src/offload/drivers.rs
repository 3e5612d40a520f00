//! Refuses filters that a driver would accept but not run in order.

use sluice_plan::flower::{FlowerFilter, Verdict};

/// Drivers that ignore tc priorities. A drop filter could win over the failsafe's pass filter there.
const WITHOUT_PRIORITIES: [&str; 1] = ["bnxt_en"];

/// Checks that a NIC with this driver would run the pass filters among `filters` before the drop filters.
///
/// # Errors
/// The problem, then the fix.
pub fn check_driver(driver: &str, filters: &[FlowerFilter]) -> Result<(), String> {
    if WITHOUT_PRIORITIES.contains(&driver) && filters.iter().any(|filter| filter.verdict == Verdict::Pass) {
        return Err(format!(
            "cannot offload the rules: they overlap the failsafe, and the driver {driver} ignores tc priorities, so the NIC \
             could drop failsafe traffic; narrow the rules, or use another attach.mode"
        ));
    }
    Ok(())
}
