//! `kubectl sluice unblock`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::json;
use sluice_proto::v1::AddressReport;

use super::entries::{Ban, Edit, Outcome};
use super::progress::{Enforcement, is_listed};
use super::store::Store;
use super::{deleted, input, is_structured, reason_words, structured, wait};
use crate::args::{Connection, Unblock};
use crate::connect::connect;
use crate::output::{print_line, print_structured};
use crate::why::address::Verdict;

pub async fn unblock(connection: &Connection, args: &Unblock) -> anyhow::Result<ExitCode> {
    let (change, reason, now) = (&args.change, args.reason.as_deref(), Timestamp::now());
    let named = input::addresses(&args.addresses, &change.files)?;
    let store = Store::open(connection, &change.place).await?;
    let edit = |bans: &[Option<Ban>]| {
        if args.all {
            Ok(Edit::unblock_all(bans, reason, now))
        } else {
            Edit::unblock(bans, &named, reason, now)
        }
    };
    let Outcome { removed, after } = store.edit(&edit).await?;
    let addresses = if args.all { active_prefixes(&removed, now) } else { named };
    let removed: Vec<_> = removed.iter().filter(|ban| addresses.contains(&ban.prefix)).collect();
    let is_deleted = removed.is_empty() && deleted::warn_if_enforced(connection, &store).await?;
    let remains = |prefix: &IpNet| after.iter().any(|ban| ban.prefix == *prefix);
    let is_done = |prefix: &IpNet, report: &AddressReport| !is_listed(prefix, report) || remains(prefix);
    let enforcement = if removed.is_empty() {
        None
    } else {
        wait(connect(connection).await, change, &addresses, is_done).await?
    };

    let overlaps = |ban: &&Ban, prefix: &IpNet| ban.prefix.contains(prefix) || prefix.contains(&ban.prefix);
    let remaining: Vec<_> =
        after.iter().filter(|ban| addresses.iter().any(|prefix| overlaps(ban, prefix))).collect();
    let reports = enforcement.as_ref().map_or(&[][..], |enforcement| &enforcement.reports);
    for (index, prefix) in addresses.iter().enumerate().filter(|_| !is_structured(change.output)) {
        let state = if let Some(ban) = remaining.iter().find(|ban| overlaps(ban, prefix)) {
            let unmatched = args.reason.as_ref().filter(|_| !removed.iter().any(|ban| ban.prefix == *prefix));
            let unmatched = unmatched
                .map(|reason| format!("has no block with the reason \"{reason}\", and "))
                .unwrap_or_default();
            format!("{unmatched}is still affected by the block of {}{}", ban.prefix, reason_words(ban))
        } else if is_deleted {
            "may still be blocked".to_owned()
        } else if !removed.iter().any(|ban| ban.prefix == *prefix) {
            "was not in the block list".to_owned()
        } else if reports.get(index).is_some_and(|report| Verdict::of(report) != Verdict::NotBlocked) {
            format!("is removed, but another rule applies to it: see `kubectl sluice why {}`", prefix.addr())
        } else {
            format!(
                "is unblocked{}",
                enforcement.as_ref().map_or(" (saved; not confirmed)".to_owned(), Enforcement::words)
            )
        };
        print_line(format_args!("{prefix} {state}"))?;
    }
    if addresses.is_empty() && !is_deleted && !is_structured(change.output) {
        print_line("No blocks to remove.")?;
    }
    // With a reason, the caller only asked to remove its own block.
    let is_complete = !is_deleted && (remaining.is_empty() || args.reason.is_some());
    if is_structured(change.output) {
        let nodes = enforcement.as_ref().map(Enforcement::structured);
        print_structured(
            &json!({"unblocked": structured(removed), "remaining": structured(remaining), "nodes": nodes}),
            change.output,
        )?;
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the sorted addresses of the blocks that have not expired, each once.
fn active_prefixes(bans: &[Ban], now: Timestamp) -> Vec<IpNet> {
    let prefixes: BTreeSet<IpNet> =
        bans.iter().filter(|ban| !ban.has_expired(now)).map(|ban| ban.prefix).collect();
    prefixes.into_iter().collect()
}
