//! `kubectl sluice unblock`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::process::ExitCode;

use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_address_set::AddressSet;
use sluice_proto::v1::{AddressReport, AddressRule, RateBansResponse};

use super::entries::{Ban, Edit, Outcome};
use super::progress::{self, Enforcement, is_listed};
use super::store::Store;
use super::{deleted, input, is_structured, is_summarized, list, reason_suffix, structured, wait};
use crate::args::{Connection, Unblock};
use crate::connect::connect;
use crate::output::{print_line, print_structured};
use crate::rate_bans;
use crate::why::address::Verdict;

pub async fn unblock(connection: &Connection, args: &Unblock) -> anyhow::Result<ExitCode> {
    let change = &args.change;
    let reason = args.reason.as_deref();
    let now = Timestamp::now();
    let allows_wide = true;
    let named = input::addresses(&args.addresses, &change.files, &change.columns, allows_wide)?;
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

    let addresses = if args.all { active_prefixes(&removed, now) } else { named };
    let requested: HashSet<&IpNet> = addresses.iter().collect();
    let removed: Vec<&Ban> = removed.iter().filter(|ban| requested.contains(&ban.prefix)).collect();
    let remaining = Remaining::of(&after, &addresses);
    let is_list_deleted = removed.is_empty() && deleted::warn_if_enforced(connection, &store).await?;

    let is_done = |prefix: &IpNet, report: &AddressReport| {
        !is_listed(prefix, report) || remaining.exact.contains_key(prefix)
    };
    let enforcement = if removed.is_empty() {
        None
    } else {
        wait(connect(connection).await, change, &addresses, is_done).await?
    };

    let effects = Effects { removed, remaining, lifted, enforcement, is_list_deleted };
    if is_structured(change.output) {
        print_structured(&effects.structured(), change.output)?;
    } else {
        effects.print(&addresses, args)?;
    }

    // With a reason, the caller only asked to remove its own block.
    let has_unwanted_blocks = !effects.remaining.bans.is_empty() && reason.is_none();
    if is_list_deleted || has_unwanted_blocks || !effects.lifted.silent_nodes.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

struct Effects<'a> {
    removed: Vec<&'a Ban>,
    remaining: Remaining<'a>,
    /// The bans of rate limits.
    lifted: RateBansResponse,
    enforcement: Option<Enforcement>,
    /// The block list was deleted, but nodes may still enforce it.
    is_list_deleted: bool,
}

impl Effects<'_> {
    fn structured(&self) -> Value {
        let kept: Vec<Ban> = self.lifted.kept_blocks.iter().filter_map(Ban::of_kept).collect();
        json!({
            "unblocked": structured(self.removed.iter().copied().chain(&kept)),
            "remaining": structured(self.remaining.bans.iter().copied()),
            "nodes": self.enforcement.as_ref().map(Enforcement::structured),
            "rateBans": rate_bans::structured(&self.lifted.bans),
        })
    }

    /// Prints the state of each address. For many addresses, it only counts those that are simply unblocked.
    fn print(&self, addresses: &[IpNet], args: &Unblock) -> std::io::Result<()> {
        let removed: HashSet<IpNet> = self.removed.iter().map(|ban| ban.prefix).collect();
        let of_rate_limits = self.lifted.bans.iter().map(|ban| &ban.prefix);
        let lifted = of_rate_limits.chain(self.lifted.kept_blocks.iter().map(|block| &block.prefix));
        let lifted: AddressSet = lifted.filter_map(|prefix| prefix.parse::<IpNet>().ok()).collect();
        let reports = self.enforcement.as_ref().map_or(&[][..], |enforcement| &enforcement.reports);
        let on_nodes = progress::describe(self.enforcement.as_ref());

        let mut summarized = 0;
        for (index, prefix) in addresses.iter().enumerate() {
            let was_removed = removed.contains(prefix);
            let state = if let Some(ban) = self.remaining.overlap(prefix) {
                let unmatched_reason = match &args.reason {
                    Some(reason) if !was_removed => {
                        format!("has no block with the reason \"{reason}\", and ")
                    }
                    _ => String::new(),
                };
                format!(
                    "{unmatched_reason}is still affected by the block of {}{}",
                    ban.prefix,
                    reason_suffix(ban)
                )
            } else if self.is_list_deleted {
                "may still be blocked".to_owned()
            } else if !was_removed && lifted.overlap(*prefix).is_some() {
                // `lift_rate_bans` has already reported this address.
                continue;
            } else if !was_removed {
                "was not in the block list".to_owned()
            } else if reports.get(index).is_some_and(has_other_rule) {
                format!(
                    "is removed, but another rule applies to it: see `kubectl sluice why {}`",
                    prefix.addr()
                )
            } else if is_summarized(args.change.output, addresses) {
                summarized += 1;
                continue;
            } else {
                format!("is unblocked{on_nodes}")
            };
            print_line(format_args!("{prefix} {state}"))?;
        }

        if summarized > 0 {
            print_line(format_args!(
                "{summarized} of {} addresses are unblocked{on_nodes}",
                addresses.len()
            ))?;
        }
        if addresses.is_empty() && lifted.is_empty() && !self.is_list_deleted {
            print_line("No blocks to remove.")?;
        }
        Ok(())
    }
}

/// Lifts the bans of rate limits and the kept blocks, and prints them. With `--reason` it lifts none, because that caller removes only its own blocks.
async fn lift_rate_bans(
    connection: &Connection,
    args: &Unblock,
    named: &[IpNet],
) -> anyhow::Result<RateBansResponse> {
    if args.reason.is_some() {
        return Ok(RateBansResponse::default());
    }
    let prefixes = if args.all { &rate_bans::everything() } else { named };
    let lifted = rate_bans::lift(connect(connection).await, prefixes).await?;
    let output = args.change.output;
    if is_structured(output) {
        return Ok(lifted);
    }

    match &lifted.kept_blocks[..] {
        [] => {}
        [block] if named.iter().all(|prefix| prefix.to_string() == block.prefix) => {
            print_line(format_args!(
                "{} is unblocked; it was {}",
                block.prefix,
                rate_bans::kept_reason(block)
            ))?;
        }
        _ => print_line("The addresses are removed from the blocks that nodes keep from a lost store.")?,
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

/// Whether a rule still blocks the address. Exemptions do not count, nor does the default action of an allow-list, which treats
/// the address like any other.
fn has_other_rule(report: &AddressReport) -> bool {
    let is_block =
        |rule: &AddressRule| rule.rule != "_default" && !matches!(rule.action.as_str(), "Pass" | "Next");
    Verdict::of(report) != Verdict::NotBlocked && report.rules.iter().any(is_block)
}

/// The blocks that still affect some of the unblocked addresses.
struct Remaining<'a> {
    bans: Vec<&'a Ban>,
    /// The first block of each prefix.
    exact: HashMap<IpNet, &'a Ban>,
    /// All addresses of `bans`.
    covered: AddressSet,
}

impl<'a> Remaining<'a> {
    fn of(after: &'a [Ban], addresses: &[IpNet]) -> Remaining<'a> {
        let unblocked = AddressSet::collect(addresses.iter().copied());
        let bans: Vec<_> = after.iter().filter(|ban| unblocked.overlap(ban.prefix).is_some()).collect();
        // A later insertion replaces an earlier one, so the reversed order keeps the first block.
        let exact = bans.iter().rev().map(|ban| (ban.prefix, *ban)).collect();
        Remaining { covered: bans.iter().map(|ban| ban.prefix).collect(), exact, bans }
    }

    /// Returns a block of this prefix, or else of a wider or a narrower one.
    fn overlap(&self, prefix: &IpNet) -> Option<&'a Ban> {
        // This lookup avoids the search below for a prefix that no block overlaps.
        self.covered.overlap(*prefix)?;

        let mut supernets = std::iter::successors(Some(*prefix), IpNet::supernet);
        if let Some(same_or_wider) = supernets.find_map(|supernet| self.exact.get(&supernet)) {
            return Some(*same_or_wider);
        }
        self.bans.iter().find(|ban| prefix.contains(&ban.prefix)).copied()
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
    fn an_exemption_does_not_count_as_another_block() {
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
