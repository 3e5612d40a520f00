//! Integration tests of complete operators with fake agents that have no data plane.

mod admin_client;
mod agent;
mod authority;
mod diagnose;
mod expiry;
mod joins;
mod limits;
mod lost_store;
mod operator;
mod replicas;
mod revocations;
mod rollouts;
mod three_replicas;
