//! Tests that a program looks up sockets only if its filters need that.

use sluice_abi::{EntryAction::*, Feature, Straight, dimension::*, features, tests};
use sluice_datapath::load::LoadSpec;
use sluice_datapath::test_run::XdpAction;
use sluice_plan::NodePlan;

use super::frames::*;
use super::tables::Tables;
use super::{loaded_with, run};

const PASS_ESTABLISHED: usize = 0;
const CLOSED: usize = 1;

/// Returns a plan that passes established connections and drops the rest, in bitmap form and in inlined form.
fn plans() -> [NodePlan; 2] {
    let tables = || Tables::new(&[(Pass, 0), (Drop, 0)]);
    let rows =
        tables().direct(ESTABLISHED, (DIRECT_ESTABLISHED, 2), &[CLOSED], &[(1, &[PASS_ESTABLISHED, CLOSED])]);
    let mut straight = tables().plan();
    let always = Straight { tests: tests::APPLIES, ..Straight::default() };
    let connections = tests::APPLIES | tests::ESTABLISHED;
    let entries = [
        Straight { entry: PASS_ESTABLISHED as u16, action: Pass as u8, tests: connections, ..always },
        Straight { entry: CLOSED as u16, action: Drop as u8, ..always },
    ];
    straight.filters.tables.features |= Feature::Straight.bits() | features::dimension(ESTABLISHED);
    straight.filters.tables.straight = bytemuck::cast_slice(&entries).to_vec();
    [rows.plan(), straight]
}

/// The socket lookup is the most expensive one, so a program omits it unless a filter allows established
/// connections.
#[test]
fn sockets_are_looked_up_only_if_an_entry_needs_them() {
    for plan in plans() {
        for (entries, has_lookup) in [(&[PASS_ESTABLISHED, CLOSED][..], true), (&[CLOSED], false)] {
            let mut spec = LoadSpec::everything(&plan);
            spec.mask = Default::default();
            entries.iter().for_each(|entry| spec.mask[0] |= 1 << entry);
            let loaded = loaded_with(&plan, spec);
            assert_eq!(loaded.config().features & features::dimension(ESTABLISHED) != 0, has_lookup);
            // A test run has no connections.
            let outcome = run(&loaded, &V4.frame(&tcp(443, 40_000, ACK)));
            assert_eq!((outcome.trace.entry as usize, outcome.verdict), (CLOSED, XdpAction::Drop));
        }
    }
}
