//! `kubectl sluice unblock`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::process::ExitCode;

use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::json;
use sluice_address_set::AddressSet;
use sluice_proto::v1::{AddressReport, RateBansResponse};

use super::entries::{Ban, Edit, Outcome};
use super::progress::{Enforcement, is_listed};
use super::store::Store;
use super::{deleted, input, is_structured, is_summarized, list, reason_words, structured, wait};
use crate::args::{Connection, Unblock};
use crate::connect::connect;
use crate::output::{print_line, print_structured};
use crate::rate_bans;
use crate::why::address::Verdict;

pub async fn unblock(connection: &Connection, args: &Unblock) -> anyhow::Result<ExitCode> {
    let (change, reason, now) = (&args.change, args.reason.as_deref(), Timestamp::now());
    let named = input::addresses(&args.addresses, &change.files, &change.columns, true)?;
    let store = Store::open(connection, &change.place).await?;
    let edit = |bans: &[Option<Ban>]| {
        if args.all {
            Ok(Edit::unblock_all(bans, reason, now))
        } else {
            Edit::unblock(bans, &named, reason, now)
        }
    };
    let Outcome { removed, after } = list::edit_all(&store, &edit).await?;
    let lifted = lift_rate_bans(connection, args, &named).await?;
    let unbanned: AddressSet =
        lifted.bans.iter().filter_map(|ban| ban.prefix.parse::<IpNet>().ok()).collect();
    let addresses = if args.all { active_prefixes(&removed, now) } else { named };
    let chosen: HashSet<&IpNet> = addresses.iter().collect();
    let removed: Vec<_> = removed.iter().filter(|ban| chosen.contains(&ban.prefix)).collect();
    let freed: HashSet<IpNet> = removed.iter().map(|ban| ban.prefix).collect();
    let remaining = Remaining::of(&after, &addresses);
    let is_deleted = removed.is_empty() && deleted::warn_if_enforced(connection, &store).await?;
    let is_done = |prefix: &IpNet, report: &AddressReport| {
        !is_listed(prefix, report) || remaining.exact.contains_key(prefix)
    };
    let enforcement = if removed.is_empty() {
        None
    } else {
        wait(connect(connection).await, change, &addresses, is_done).await?
    };

    let reports = enforcement.as_ref().map_or(&[][..], |enforcement| &enforcement.reports);
    let on_nodes = enforcement.as_ref().map_or(" (saved; not confirmed)".to_owned(), Enforcement::words);
    let mut unlisted = 0;
    for (index, prefix) in addresses.iter().enumerate().filter(|_| !is_structured(change.output)) {
        let state = if let Some(ban) = remaining.overlap(prefix) {
            let unmatched = args.reason.as_ref().filter(|_| !freed.contains(prefix));
            let unmatched = unmatched
                .map(|reason| format!("has no block with the reason \"{reason}\", and "))
                .unwrap_or_default();
            format!("{unmatched}is still affected by the block of {}{}", ban.prefix, reason_words(ban))
        } else if is_deleted {
            "may still be blocked".to_owned()
        } else if !freed.contains(prefix) && unbanned.overlap(*prefix).is_some() {
            continue;
        } else if !freed.contains(prefix) {
            "was not in the block list".to_owned()
        } else if reports.get(index).is_some_and(has_other_rule) {
            format!("is removed, but another rule applies to it: see `kubectl sluice why {}`", prefix.addr())
        } else if is_summarized(change.output, &addresses) {
            unlisted += 1;
            continue;
        } else {
            format!("is unblocked{on_nodes}")
        };
        print_line(format_args!("{prefix} {state}"))?;
    }
    if unlisted > 0 {
        print_line(format_args!("{unlisted} of {} addresses are unblocked{on_nodes}", addresses.len()))?;
    }
    if addresses.is_empty() && lifted.bans.is_empty() && !is_deleted && !is_structured(change.output) {
        print_line("No blocks to remove.")?;
    }
    // With a reason, the caller only asked to remove its own block.
    let is_complete =
        !is_deleted && lifted.silent_nodes.is_empty() && (remaining.bans.is_empty() || args.reason.is_some());
    if is_structured(change.output) {
        let nodes = enforcement.as_ref().map(Enforcement::structured);
        print_structured(
            &json!({"unblocked": structured(removed), "remaining": structured(remaining.bans), "nodes": nodes, "rateBans": rate_bans::structured(&lifted.bans)}),
            change.output,
        )?;
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints each lifted ban. A caller with a reason removes only its own blocks.
async fn lift_rate_bans(
    connection: &Connection,
    args: &Unblock,
    named: &[IpNet],
) -> anyhow::Result<RateBansResponse> {
    if args.reason.is_some() {
        return Ok(RateBansResponse::default());
    }
    let prefixes = if args.all { &rate_bans::everything() } else { named };
    let (lifted, output) = (rate_bans::lift(connect(connection).await, prefixes).await?, args.change.output);
    if is_structured(output) {
        return Ok(lifted);
    }
    if lifted.omitted > 0 || is_summarized(output, &lifted.bans) {
        print_line(format_args!(
            "{} bans of rate limits are lifted",
            lifted.bans.len() as u64 + lifted.omitted
        ))?;
    } else {
        for ban in &lifted.bans {
            print_line(format_args!(
                "{} is no longer banned; it had {}",
                ban.prefix,
                rate_bans::reason(ban)
            ))?;
        }
    }
    Ok(lifted)
}

/// Ignores exemptions, and the default action of an allow-list, which treats the address like any other.
fn has_other_rule(report: &AddressReport) -> bool {
    Verdict::of(report) != Verdict::NotBlocked
        && report
            .rules
            .iter()
            .any(|rule| rule.rule != "_default" && !matches!(rule.action.as_str(), "Pass" | "Next"))
}

/// The blocks that still affect some of the unblocked addresses.
struct Remaining<'a> {
    bans: Vec<&'a Ban>,
    /// The first block of each prefix.
    exact: HashMap<IpNet, &'a Ban>,
    covered: AddressSet,
}

impl<'a> Remaining<'a> {
    fn of(after: &'a [Ban], addresses: &[IpNet]) -> Remaining<'a> {
        let unblocked = AddressSet::collect(addresses.iter().copied());
        let bans: Vec<_> = after.iter().filter(|ban| unblocked.overlap(ban.prefix).is_some()).collect();
        let exact = bans.iter().rev().map(|ban| (ban.prefix, *ban)).collect();
        Remaining { covered: bans.iter().map(|ban| ban.prefix).collect(), exact, bans }
    }

    /// Returns a block of this prefix, or else of a wider or a narrower one.
    fn overlap(&self, prefix: &IpNet) -> Option<&'a Ban> {
        self.covered.overlap(*prefix)?;
        let wider =
            std::iter::successors(Some(*prefix), IpNet::supernet).find_map(|net| self.exact.get(&net));
        wider.or_else(|| self.bans.iter().find(|ban| prefix.contains(&ban.prefix))).copied()
    }
}

/// Returns the sorted addresses of the blocks that have not expired, each once.
fn active_prefixes(bans: &[Ban], now: Timestamp) -> Vec<IpNet> {
    let prefixes: BTreeSet<IpNet> =
        bans.iter().filter(|ban| !ban.has_expired(now)).map(|ban| ban.prefix).collect();
    prefixes.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::AddressRule;

    use super::*;

    #[test]
    fn an_exemption_is_no_other_block() {
        let rule = |name: &str, action: &str| AddressRule {
            rule: name.into(),
            action: action.into(),
            programmed: 1,
            ..AddressRule::default()
        };
        for (action, expected) in [("Next", false), ("Drop", true)] {
            let rules = vec![rule("listed", action), rule("_default", "Drop")];
            assert_eq!(has_other_rule(&AddressReport { rules, ..AddressReport::default() }), expected);
        }
    }
}
