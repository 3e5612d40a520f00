//! Resolves host names for `--fetch`, with the resolver of this machine.

use std::net::ToSocketAddrs;

use sluice_index::HostState;
use sluice_plan::Fleet;

pub fn resolve(name: &str) -> HostState {
    // The final dot turns the search domains off, as in the operator.
    let absolute_name = format!("{name}.");
    let any_port: u16 = 0;
    match (absolute_name, any_port).to_socket_addrs() {
        Ok(sockets) => {
            HostState { addresses: sockets.map(|socket| socket.ip()).collect(), ..HostState::default() }
        }
        Err(error) => HostState { error: Some(error.to_string()), ..HostState::default() },
    }
}

/// Adds the addresses of the names in `adminNetworks`, and prints a note for each name that has none.
pub fn with_admin_addresses(fleet: Fleet, fetch: bool) -> Fleet {
    let mut addresses = Vec::new();
    for name in fleet.admin_hosts() {
        let state = if fetch { resolve(name) } else { HostState::default() };
        if state.addresses.is_empty() {
            let cause = state.error.as_deref().unwrap_or("pass --fetch to resolve it");
            eprintln!("note: {name} of adminNetworks has no address here: {cause}");
        }
        addresses.extend(state.addresses);
    }
    fleet.with_admin_addresses(addresses)
}
