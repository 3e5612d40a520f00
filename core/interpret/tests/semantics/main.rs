//! Tests the meaning of each API field with example packets.
#![expect(clippy::unwrap_used, reason = "the helpers parse what the tests write")]

mod actions;
mod audit;
mod build;
mod established;
mod explained;
mod failsafe;
mod failsafe_rules;
mod fragments;
mod layer2;
mod layer3;
mod layer4;
mod malformed;
mod network;
mod order;
mod payload;
mod rates;
mod reject;
mod services;
