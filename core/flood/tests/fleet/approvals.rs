//! Tests the moment between an approval and the nodes' first defended samples.

use serde_json::json;
use sluice_flood::detect::Reaction::Answered;
use sluice_flood::mitigation::MitigationPhase::{Enforced, Unmitigated};

use super::{FLOOD, Fleet, NOTHING, imitation};

#[test]
fn an_approved_challenge_has_no_unmitigated_record_beside_it() {
    for waited in [3_000, 4_000] {
        let mut fleet = Fleet::with_baseline(1, json!({"mode": "Approve"}));
        fleet.run(waited, FLOOD, imitation(0, Answered));
        let proposal = fleet.ledger.records().iter().find(|record| record.is_standby()).unwrap().name.clone();
        assert_eq!(fleet.ledger.decide(&proposal, true), Ok(Enforced));
        fleet.run(10_000, FLOOD, imitation(0, Answered));
        assert_eq!(fleet.vectors(Unmitigated), NOTHING, "approved after {waited} ms");
    }
}
