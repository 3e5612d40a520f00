//! `kubectl sluice block`, `unblock` and `blocked`. They edit the entries of ordinary XdpAddressSets, with the user's own rights.

mod cluster;
mod deleted;
mod directory;
mod entries;
mod input;
mod list;
mod objects;
mod offline;
mod own;
pub mod parts;
mod progress;
mod store;
mod unblock;

use std::collections::HashSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use ipnet::IpNet;
use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::AddressReport;

use crate::args::{Block, BlockChange, Blocked, Connection, MAX_DURATION, Output};
use crate::connect::{Operator, connect, is_cluster};
use crate::output::{Head, print_line, print_structured, print_table, table, time_span, wide_table};
use crate::rate_bans;
use crate::why::address::Verdict;
use crate::why::uncovered;
use entries::Ban;
use objects::NAME;
use progress::{Enforcement, is_listed, look_up};
use store::Store;
pub use unblock::unblock;

pub async fn block(connection: &Connection, args: &Block) -> anyhow::Result<ExitCode> {
    let named = input::addresses(&args.addresses, &args.change.files, &args.change.columns, args.force)?;
    let (change, addresses) = (&args.change, &named[..]);
    let store = Store::open(connection, &change.place).await?;
    let mut operator = connect(connection).await;
    if !args.force {
        let reports;
        (operator, reports) = match look_up_patiently(connection, operator, addresses).await {
            Ok((reached, reports)) => (Ok(reached), reports),
            Err(error) => {
                (Err(anyhow!("it is unreachable")), offline::reports(&store, addresses, error).await?)
            }
        };
        own::refuse_own(addresses, &reports, matches!(store, Store::Directory(_)))?;
    }
    if args.time > Some(MAX_DURATION) {
        eprintln!(
            "warning: --for exceeds the limit, so the block lasts 3650d: omit --for to block without expiry"
        );
    }
    // Rounding up to a whole second never shortens the block.
    let expires = args
        .time
        .map(|time| Timestamp::from_second((Timestamp::now() + time.min(MAX_DURATION)).as_second() + 1))
        .transpose()?;
    let outcome = list::block(&store, addresses, expires, args.reason.as_deref()).await?;
    let replaced = outcome.replaced(Timestamp::now());
    // This comes first, because the edit is saved even if a later step fails.
    let is_brief = is_summarized(change.output, addresses);
    if is_brief && !replaced.is_empty() {
        print_line(format_args!("replaced earlier blocks: {}", replaced.len()))?;
    }
    for ban in replaced.iter().filter(|_| !is_structured(change.output) && !is_brief) {
        let until = ban.expires.map_or("without expiry".to_owned(), |at| format!("until {at}"));
        print_line(format_args!("replaced the block of {} {until}{}", ban.prefix, reason_words(ban)))?;
    }
    if !store.has_filter().await? {
        store.create_filter(objects::filter(operator.as_mut().ok()).await).await?;
    }
    if let Store::Directory(directory) = &store
        && let Some(link) = directory.swappable_link()
    {
        eprintln!(
            "warning: {} is a symbolic link, and swapping it lifts all blocks: keep the files {NAME}* \
             elsewhere, and link to them from each new directory",
            link.display()
        );
    }
    let has_expired = || expires.is_some_and(|at| at <= Timestamp::now());
    let enforcement =
        wait(operator, change, addresses, |prefix, report| is_listed(prefix, report) || has_expired())
            .await?;

    let chosen: HashSet<&IpNet> = addresses.iter().collect();
    let changed: Vec<_> = outcome.after.iter().filter(|ban| chosen.contains(&ban.prefix)).collect();
    let on_nodes = enforcement.as_ref().map_or(" (saved; not confirmed)".to_owned(), Enforcement::words);
    if is_structured(change.output) {
        let nodes = enforcement.as_ref().map(Enforcement::structured);
        print_structured(
            &json!({"blocked": structured(changed), "replaced": structured(replaced), "nodes": nodes}),
            change.output,
        )?;
    } else if is_brief {
        let until = expires.map(|at| format!(" until {at}")).unwrap_or_default();
        print_line(format_args!("{} addresses are blocked{until}{on_nodes}", addresses.len()))?;
    } else {
        for ban in changed {
            let until = ban.expires.map(|at| format!(" until {at}")).unwrap_or_default();
            let reason =
                ban.reason.as_ref().map(|reason| format!(": {}", printable(reason))).unwrap_or_default();
            print_line(format_args!("{} is blocked{until}{on_nodes}{reason}", ban.prefix))?;
        }
    }
    let reports = enforcement.as_ref().map_or(&[][..], |enforcement| &enforcement.reports);
    if let Some(words) = reports.iter().find_map(uncovered::words) {
        eprintln!("warning: {}: add them to spec.interfaces of the XdpFilter {NAME}", printable(&words));
    }
    if let Some(note) = ssh_note(reports) {
        eprintln!("note: {note}");
    }
    // The default action of an allow-list also drops the address, but not on the allowed ports.
    let is_dropped = |report: &AddressReport| {
        Verdict::of(report) == Verdict::Blocked && report.rules.iter().any(|rule| rule.by_address)
    };
    for (prefix, _) in addresses.iter().zip(reports).filter(|(_, report)| !is_dropped(report)) {
        ensure!(
            has_expired(),
            "{prefix} is saved, but a policy keeps it from being dropped: see `kubectl sluice why {}`",
            prefix.addr()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Connects again after a failure. When hundreds of callers start at once, the operator closes the connections whose handshakes
/// are too slow. A call ends well within the 60 s after which fail2ban kills it.
async fn look_up_patiently(
    connection: &Connection,
    first: anyhow::Result<Operator>,
    addresses: &[IpNet],
) -> anyhow::Result<(Operator, Vec<AddressReport>)> {
    const RETRIES: usize = 4;
    const RETRY_FOR: Duration = Duration::from_secs(30);
    let started = Instant::now();
    let ask = async |operator: anyhow::Result<Operator>| {
        let mut operator = operator?;
        let reports = look_up(&mut operator, addresses).await?;
        anyhow::Ok((operator, reports))
    };
    let mut result = ask(first).await;
    for _ in 0..RETRIES {
        if result.is_ok() || started.elapsed() > RETRY_FOR {
            break;
        }
        result = ask(connect(connection).await).await;
    }
    result
}

pub async fn list(connection: &Connection, args: &Blocked) -> anyhow::Result<ExitCode> {
    let (store, now) = (Store::open(connection, &args.place).await?, Timestamp::now());
    let (expired, mut bans): (Vec<Ban>, Vec<Ban>) =
        list::read(&store).await?.into_iter().partition(|ban| ban.has_expired(now));
    let operator = connect(connection).await;
    if let Some(latest) = expired.iter().max_by_key(|ban| ban.expires)
        && !is_cluster(connection)
        && operator.is_err()
    {
        eprintln!(
            "warning: the operator is unreachable; a node whose agent or `standalone` is stopped still enforces expired blocks, \
             such as that of {}: start it",
            latest.prefix
        );
    }
    bans.sort_by_key(|ban| ban.prefix);
    if !bans.is_empty() && !store.has_filter().await? {
        eprintln!(
            "warning: the XdpFilter {NAME} is missing, so these blocks may have no effect: block any address to create it"
        );
    }
    let is_deleted = bans.is_empty() && deleted::warn_if_enforced(connection, &store).await?;
    let by_rate = rate_bans::unless_unknown(
        async { rate_bans::list(&mut operator?, &rate_bans::everything()).await }.await,
    );
    let (is_known, by_rate) = (by_rate.is_some(), by_rate.unwrap_or_default().bans);
    if is_structured(args.output) {
        let by_rate = is_known.then(|| rate_bans::structured(&by_rate));
        print_structured(&json!({"blocked": structured(&bans), "rateBans": by_rate}), args.output)?;
    } else if is_deleted && by_rate.is_empty() {
        print_line("The blocked addresses are unknown.")?;
    } else if bans.is_empty() && by_rate.is_empty() {
        print_line(if is_known { "No blocked addresses." } else { "The block list is empty." })?;
    } else {
        let heads = ["ADDRESS", "LEFT", "EXPIRES", "REASON"].map(Head::Text);
        let mut rows = if args.output == Output::Wide { wide_table(&heads) } else { table(&heads) };
        for ban in &bans {
            let left = ban.seconds_left(now).map_or("-".to_owned(), time_span);
            let expires = ban.expires.map_or("never".to_owned(), |at| at.to_string());
            rows.add_row([
                ban.prefix.to_string(),
                left,
                expires,
                printable(ban.reason.as_deref().unwrap_or("-")).into_owned(),
            ]);
        }
        for ban in &by_rate {
            let (left, expires) =
                (time_span(ban.seconds_left.into()), rate_bans::expiry(ban, now).to_string());
            rows.add_row([ban.prefix.clone(), left, expires, rate_bans::reason(ban)]);
        }
        print_table(&rows)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns `None` if the user does not want to wait, or the operator is unreachable.
async fn wait(
    operator: anyhow::Result<Operator>,
    change: &BlockChange,
    addresses: &[IpNet],
    is_done: impl Fn(&IpNet, &AddressReport) -> bool,
) -> anyhow::Result<Option<Enforcement>> {
    match operator {
        _ if change.timeout.is_zero() => Ok(None),
        Ok(mut operator) => progress::wait(&mut operator, addresses, change.timeout, is_done).await.map(Some),
        Err(error) => {
            eprintln!("warning: the change is saved, and takes effect when the operator reads it: {error:#}");
            Ok(None)
        }
    }
}

/// An own address may be in `adminNetworks`, so it does not show that the setting is missing.
fn ssh_note(reports: &[AddressReport]) -> Option<&'static str> {
    let open = reports.iter().filter(|report| report.open_ports.iter().any(|port| port == "TCP 22"));
    let has_stranger = open.map(|report| report.own.is_empty()).max()?;
    Some(if has_stranger {
        sluice_lint::SSH_NOTE
    } else {
        "the failsafe still passes SSH from your own addresses"
    })
}

fn reason_words(ban: &Ban) -> String {
    ban.reason.as_ref().map(|reason| format!(" ({})", printable(reason))).unwrap_or_default()
}

/// Whether the text gives a count instead of a line for each address.
fn is_summarized<T>(output: Output, addresses: &[T]) -> bool {
    const MAX_LINES: usize = 100;
    output == Output::Table && addresses.len() > MAX_LINES
}

fn is_structured(output: Output) -> bool {
    matches!(output, Output::Json | Output::Yaml)
}

fn structured<'a>(bans: impl IntoIterator<Item = &'a Ban>) -> Vec<Value> {
    let now = Timestamp::now();
    let one = |ban: &Ban| {
        let expires = ban.expires.map(|at| at.to_string());
        json!({"address": ban.prefix.to_string(), "expiresAt": expires, "secondsLeft": ban.seconds_left(now), "reason": ban.reason})
    };
    bans.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admin_address_gets_no_advice_to_set_admin_networks() {
        let note = |own: &str| {
            ssh_note(&[AddressReport {
                own: own.into(),
                open_ports: vec!["TCP 22".into()],
                ..AddressReport::default()
            }])
        };
        assert_eq!((note(""), ssh_note(&[AddressReport::default()])), (Some(sluice_lint::SSH_NOTE), None));
        assert!(!note("203.0.113.0/24 of adminNetworks").unwrap().contains("adminNetworks"));
    }
}
