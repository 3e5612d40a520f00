//! Tests that each error message gives the location, the problem and the fix, and that active policies stay enforced.
//!
//! Each message is also looked up in `docs/operations/troubleshooting.md`, which keeps that page accurate.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod disk;
mod files;
mod host;
mod renames;
mod volume;

use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::eventually;

const PATIENCE: Duration = Duration::from_secs(30);

fn fleet(prefix: &str, edges: usize) -> (Fleet, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (Fleet::build(Options::unique(prefix, edges, directory.path())).unwrap(), directory)
}

/// A pattern with fewer letters would match almost any message.
const MIN_LETTERS: usize = 16;

/// Returns a filter with `rules` rules of 16 prefixes each.
fn policy(name: &str, interface: &str, rules: u32) -> String {
    let rule = |rule: u32| {
        let prefixes: Vec<_> =
            (0..16).map(|host| format!("10.{}.{rule}.{}/32", 200 + host, rule % 7)).collect();
        let cidrs = prefixes.join(", ");
        format!("  - {{name: rule-{rule}, action: Drop, match: {{sources: {{cidrs: [{cidrs}]}}}}}}\n")
    };
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n  \
         interfaces: {{names: [{interface}]}}\n  rules:\n{}",
        (0..rules).map(rule).collect::<String>()
    )
}

/// Waits until the policy's status message contains `wanted`, and returns the message.
fn wait_message(fleet: &Fleet, policy: &str, wanted: &str) -> String {
    let mut last = None;
    let found = eventually(PATIENCE, || {
        last = fleet.statuses()?.into_iter().find(|status| status.name == policy);
        Ok(last.as_ref().map(|status| status.message.clone()).filter(|message| message.contains(wanted)))
    });
    found.unwrap_or_else(|error| panic!("{error:#}: {last:?}{}", fleet.log_tails()))
}

/// Asserts that a row of the troubleshooting page matches the message. `…` in a row is a wildcard.
fn assert_documented(message: &str) {
    let page = include_str!("../../../docs/operations/troubleshooting.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` |"));
    for (pattern, _) in rows {
        let mut rest = message;
        let fits = pattern.split('…').all(|part| match rest.split_once(part) {
            Some((_, behind)) => {
                rest = behind;
                true
            }
            None => false,
        });
        if fits && pattern.chars().filter(|letter| letter.is_alphabetic()).count() >= MIN_LETTERS {
            return;
        }
    }
    panic!("not in docs/operations/troubleshooting.md: {message}");
}
