//! Tests the miner on generated traffic. The comparison with tcpdump needs that program, and no privileges.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod agreement;
mod clients;
mod coverage;
mod floods;
mod frames;
mod parsing;
mod reflected_dns;
mod safety;
mod signatures;
mod subdomains;
