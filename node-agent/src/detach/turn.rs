//! Staggers the link resets of an uninstall. The agents have exited by then, so each node waits for a fixed delay.

use std::time::Duration;

use sluice_netdev::{Netlink, XdpMode, resets_link};

use crate::args::DetachTurn;

/// The nodes are divided into this many groups, which detach one after another.
const TURNS: usize = 5;

/// Waits for this node's turn if detaching may interrupt a link.
pub async fn wait(netlink: &Netlink, turn: &DetachTurn) {
    let delay = delay(turn);
    if delay.is_zero() {
        return;
    }
    let Ok(facts) = netlink.facts().await else { return };
    let mut native = facts.nics.iter().filter(|nic| nic.xdp.is_some_and(|xdp| xdp.mode == XdpMode::Native));
    if let Some(nic) = native.find(|nic| resets_link(nic, &facts.nics)) {
        println!(
            "detaching may interrupt the link of {}: waiting {} s for this node's turn",
            nic.name,
            delay.as_secs()
        );
        tokio::time::sleep(delay).await;
    }
}

/// Returns the time until this node's turn. Neighbours in the order get different turns, because similar names suggest similar roles.
fn delay(DetachTurn { spread, order, node }: &DetachTurn) -> Duration {
    let listed_position = order.iter().position(|name| name == node);
    // A large cluster lists only some nodes. The others derive a position from their name.
    let position = listed_position.unwrap_or_else(|| node.bytes().map(usize::from).sum());
    let turn_length = *spread / TURNS as u32;
    turn_length * (position % TURNS) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_nodes_get_different_turns_within_the_time() {
        let (spread, order) = (Duration::from_secs(50), ["a", "f", "k"].map(String::from));
        let seconds =
            |node: &str| delay(&DetachTurn { spread, order: order.to_vec(), node: node.into() }).as_secs();
        assert_eq!(["a", "f", "k", "n1", "n2"].map(seconds), [0, 10, 20, 40, 0]);
    }
}
