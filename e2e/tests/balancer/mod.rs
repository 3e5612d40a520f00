//! Tests a balancer with real clients and web servers in network namespaces.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod backends;
mod bgp;
mod bgp_peers;
mod challenge;
mod claims;
mod default_networks;
mod defaults;
mod echo;
mod filters;
mod fixture;
mod health;
mod lan;
mod layer2;
mod no_resets;
mod packets;
mod protection;
mod provider;
mod routers;
mod security_group;
mod simulate;
mod traffic;
mod traffic_check;
mod tunnels;

use sluice_e2e::harness::scenarios::Scenarios;

use fixture::Shop;

/// The steps share one fleet, and each depends on the state that the previous one leaves.
#[test]
fn a_balancer_follows_its_spec_from_creation_to_deletion() {
    let mut shop = Shop::open();
    let mut scenarios = Scenarios::from_env();
    scenarios.run("both-families", || {
        traffic::clients_of_both_families_reach_every_backend_through_tunnels(&shop)
    });
    scenarios.run("weights", || traffic::shares_follow_the_weights_and_counters_are_exact(&shop));
    scenarios.run("other-addresses", || traffic::packets_to_other_addresses_arrive_unchanged(&shop));
    scenarios.run("filters", || filters::a_pass_reaches_the_balancer_and_a_drop_does_not(&shop));
    scenarios.run("oversize", || tunnels::oversize_packets_are_dropped_and_counted(&shop));
    scenarios.run("decapsulation", || tunnels::a_backend_decapsulates_only_packets_from_its_balancers(&shop));
    scenarios.run("killed-backend", || {
        health::a_killed_backend_is_removed_in_time_and_affects_only_its_clients(&mut shop)
    });
    scenarios.run("recovered-backend", || health::a_recovered_backend_gets_traffic_again(&mut shop));
    scenarios
        .run("no-backend", || health::without_a_healthy_backend_packets_are_dropped_and_counted(&mut shop));
    scenarios.run("deletion", || shop.a_deleted_balancer_leaves_nothing_behind());
}
