//! Prints the nodes' BGP sessions.

use comfy_table::Cell;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{BgpSession, PolicyStatus};

use crate::output::{Head, Tone, print_line, print_table, table, toned};

pub fn print_sessions(policies: &[PolicyStatus]) -> anyhow::Result<()> {
    let mut rows =
        table(&[Head::Text("BGP PEER"), Head::Text("NODE"), Head::Text("SESSION"), Head::Number("VIPS")]);
    for peer in policies {
        for session in &peer.sessions {
            let state = if session.is_established {
                toned("Established", Tone::Good)
            } else {
                toned("Down", Tone::Bad)
            };
            let [peer, node] = [&peer.name, &session.node].map(|name| Cell::new(printable(name)));
            rows.add_row([peer, node, state, Cell::new(session.announced)]);
        }
    }
    if !rows.is_empty() {
        print_line("")?;
        print_table(&rows)?;
    }
    Ok(())
}

pub fn structured(session: &BgpSession) -> Value {
    json!({
        "node": session.node, "established": session.is_established, "announced": session.announced,
        "unannounced": session.unannounced, "drops": session.drops, "message": session.failure,
    })
}
