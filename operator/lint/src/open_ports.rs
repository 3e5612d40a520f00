//! Names the ports that stay open to everybody although a filter drops by default.

use sluice_plan::{FailsafeEntry, Fleet};
use sluice_policy::{AttachMode, Filter, Hook, Mode};

use crate::failsafe::ssh_note;

/// Returns the facts about the failsafe that the author of these filters may not expect. They are no warnings, because the
/// defaults cause them.
pub fn failsafe_notes(filters: &[&Filter], fleet: &Fleet) -> Vec<String> {
    let ssh = ssh_note(filters.iter().copied(), &fleet.failsafe).map(str::to_owned);
    ssh.into_iter().chain(open_ports_note(filters, fleet)).collect()
}

fn open_ports_note(filters: &[&Filter], fleet: &Fleet) -> Option<String> {
    let is_allow_list = |filter: &&Filter| {
        filter.default_action.drops() && filter.mode == Mode::Enforce && filter.hook != Hook::TcEgress
    };
    let open: Vec<_> = fleet.failsafe.ports.iter().filter(|entry| entry.sources.is_empty()).collect();
    if open.is_empty() || !filters.iter().any(is_allow_list) {
        return None;
    }
    let fix = if fleet.restrict_failsafe_ports {
        if !filters.iter().any(|filter| filter.attach == AttachMode::Offload) {
            return None;
        }
        "restrictFailsafePorts does not apply to nodes with an offloaded filter, so give each port its sources"
    } else if open.iter().all(|entry| entry.is_ssh()) {
        "to limit it, set adminNetworks in the fleet configuration"
    } else {
        "to limit them, set adminNetworks and restrictFailsafePorts: true in the fleet configuration"
    };
    let names: Vec<String> = open.into_iter().map(FailsafeEntry::name).collect();
    Some(format!(
        "the failsafe keeps {} open to everybody, despite defaultAction Drop: {fix}",
        names.join(", ")
    ))
}
