//! Compares the `dns`, `p0f` and `pcap` matches with hickory's parser, Debian's p0f and tcpdump.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod dns;
mod harness;
mod p0f;
mod pcap;
