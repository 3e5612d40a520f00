//! Integration tests of complete operators with fake agents that have no data plane.

mod admin_client;
mod agent;
mod ca_rotation;
mod diagnose;
mod expiry;
mod failover;
mod join_tokens;
mod limits;
mod lost_store;
mod operator;
mod revocations;
mod rollouts;
mod three_replicas;
mod versions;
