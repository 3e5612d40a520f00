//! Runs the examples in the documentation and checks that they produce the documented output.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use sluice_testkit::process::program;

use super::run::without_cli_env;
use crate::doc_steps::{Step, steps};

const WRITING_FILTERS: &str = include_str!("../../../docs/guides/writing-filters.md");
const LIMITS: &str = include_str!("../../../docs/reference/limits.md");
const ROLLOUTS: &str = include_str!("../../../docs/guides/rollouts.md");
const PATTERNS: &str = include_str!("../../../docs/guides/patterns.md");
const ADDRESS_SETS: &str = include_str!("../../../docs/guides/address-sets.md");

#[test]
fn writing_filters_guide_shows_the_real_output() {
    let (files, commands) = follow(WRITING_FILTERS);
    assert!(files >= 10 && commands >= 10, "{files} files, {commands} commands");
}

#[test]
fn address_sets_guide_shows_the_real_output() {
    let (files, commands) = follow(ADDRESS_SETS);
    assert!(files >= 11 && commands >= 7, "{files} files, {commands} commands");
}

#[test]
fn patterns_guide_shows_the_real_output() {
    let (files, commands) = follow(PATTERNS);
    assert!(files >= 7 && commands >= 7, "{files} files, {commands} commands");
}

#[test]
fn fleet_reference_shows_the_real_output() {
    assert_eq!(follow(include_str!("../../../docs/reference/fleet.md")), (2, 2));
}

#[test]
fn rollouts_guide_shows_the_real_output() {
    let (files, commands) = follow(ROLLOUTS);
    assert!(files >= 1 && commands >= 1, "{files} files, {commands} commands");
}

#[test]
fn documented_limits_match_the_code() {
    let program = sluice_datapath::ProgramLimits::default();
    let of_a_kernel = [
        format!("Verified instructions per program | {} |", grouped(program.verified_instructions.into())),
        format!("Machine code per program | {} bytes |", grouped(program.jited_bytes.into())),
    ];
    let rows = [
        ("Rules per filter", sluice_crds::MAX_RULES as u64),
        ("Characters per comment of a rule", sluice_crds::MAX_RULE_COMMENT_CHARS as u64),
        ("Prefixes, ports, protocols or ICMP types per list", sluice_crds::MAX_ENTRIES as u64),
        ("MAC addresses, EtherTypes, lengths, TTLs or DSCPs per list", sluice_crds::MAX_FEW_ENTRIES as u64),
        ("Payload patterns per rule", sluice_crds::MAX_PAYLOADS as u64),
        ("DNS names per rule", sluice_crds::MAX_DNS_NAMES as u64),
        ("DNS types per rule", sluice_crds::MAX_FEW_ENTRIES as u64),
        ("p0f signatures per rule", sluice_crds::MAX_P0F_SIGNATURES as u64),
        ("Rate limit in packets per second", sluice_crds::MAX_PACKETS_PER_SECOND),
        ("Rate limit in bytes per second", sluice_crds::MAX_BYTES_PER_SECOND),
        ("Names per `sets` list", sluice_crds::MAX_SET_NAMES as u64),
        ("Rollout steps", sluice_crds::MAX_STEPS as u64),
        ("Addresses per load balancer", sluice_crds::MAX_ADDRESSES as u64),
        ("Ports per load balancer", sluice_crds::MAX_PORTS as u64),
        ("Backends per load balancer", sluice_crds::MAX_BACKENDS as u64),
        ("`entries` per address set", sluice_crds::MAX_SET_ENTRIES as u64),
        ("ConfigMaps per address set", sluice_crds::MAX_SET_CONFIG_MAPS as u64),
        ("Files per address set", sluice_crds::MAX_SET_FILES as u64),
        ("Feeds per address set", sluice_crds::MAX_SET_FEEDS as u64),
        ("Host names per address set", sluice_crds::MAX_SET_HOSTS as u64),
        ("Addresses per host name and family", sluice_crds::MAX_HOST_ADDRESSES as u64),
        ("`countries` per address set", sluice_crds::MAX_SET_COUNTRIES as u64),
        ("`asns` per address set", sluice_crds::MAX_SET_ASNS as u64),
        ("Ranges per database", sluice_sets::MAX_DATABASE_RANGES as u64),
        ("Pairs of a country and an AS per database", sluice_sets::MAX_DATABASE_ORIGINS as u64),
        ("Bytes per feed", sluice_crds::MAX_FEED_BYTES),
        ("Unpacked bytes per list file or ConfigMap", sluice_crds::MAX_FEED_BYTES),
        ("`except` prefixes per address set", sluice_crds::MAX_SET_EXCEPT as u64),
        ("Prefixes per address set", sluice_address_set::MAX_PREFIXES as u64),
        ("Filters", sluice_compile::MAX_FILTERS as u64),
        ("Upcoming expiry times stored", sluice_proto::MAX_SUCCESSORS as u64),
        ("Rules and default actions", sluice_abi::MAX_ENTRIES as u64),
        (
            "Count, RateLimit, Mark, Shape, Challenge and Audit rules",
            sluice_compile::MAX_CONTINUING_RULES as u64,
        ),
        ("MAC address ranges", sluice_compile::MAX_MAC_RANGES as u64),
        ("Distinct payload patterns", sluice_abi::MAX_PATTERNS as u64),
        ("Redirect rules", sluice_abi::MAX_REDIRECTS as u64),
        ("Registered AF_XDP sockets", sluice_abi::MAX_SOCKETS.into()),
        ("Rules with dns, p0f, pcap or queues", sluice_abi::MAX_CHECKED_RULES as u64),
        ("Distinct dns matches, and distinct p0f matches", sluice_pattern::MAX_MATCHES as u64),
        ("Pattern instructions", sluice_plan::match_program::MAX_SIZE as u64),
        ("Address sets", sluice_abi::MAX_SETS as u64),
        ("Load balancers, including those of Services", sluice_abi::MAX_BALANCERS as u64),
        ("Ring slots", sluice_abi::MAX_RING_SLOTS as u64),
        ("Counters", sluice_abi::MAX_SLOTS.into()),
    ];
    let rows = rows.map(|(what, bound)| format!("\n| {what} | {} |\n", grouped(bound)));
    for row in rows.iter().chain(&of_a_kernel) {
        assert!(LIMITS.contains(row.as_str()), "docs/reference/limits.md has no {row}");
    }
}

/// Formats a number like `1,000,000`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let group = |(at, digit): (usize, char)| {
        let comma = (at > 0 && (digits.len() - at).is_multiple_of(3)).then_some(',');
        comma.into_iter().chain([digit])
    };
    digits.chars().enumerate().flat_map(group).collect()
}

/// Writes a page's files, runs its commands, and returns the number of each.
fn follow(page: &str) -> (usize, usize) {
    let place = tempfile::tempdir().unwrap();
    let kubectl = place.path().join("kubectl");
    let plugin = program("kubectl-sluice").unwrap();
    std::fs::write(&kubectl, format!("#!/bin/sh\nshift\nexec {} \"$@\"\n", plugin.display())).unwrap();
    std::fs::set_permissions(&kubectl, PermissionsExt::from_mode(0o755)).unwrap();
    let (mut files, mut commands) = (0, 0);
    for step in steps(page) {
        match step {
            Step::Save(file) => {
                file.write_in(place.path());
                files += 1;
            }
            Step::Run { command, output } => {
                assert_eq!(run(place.path(), command), output, "$ {command}");
                commands += 1;
            }
            // The examples marked `shown` need a running fleet.
            Step::Skip { info } => assert_eq!(info, "shown"),
        }
    }
    (files, commands)
}

fn run(place: &Path, command: &str) -> String {
    let path = format!("{}:{}", place.display(), std::env::var("PATH").unwrap());
    let mut shell = without_cli_env(Command::new("sh"));
    let Output { stdout, stderr, .. } =
        shell.args(["-c", command]).current_dir(place).env("PATH", path).output().unwrap();
    String::from_utf8([stdout, stderr].concat()).unwrap()
}
