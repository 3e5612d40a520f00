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
pub mod reserve;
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
use sluice_proto::v1::{AddressReport, RateBan};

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

/// fail2ban kills its action after 60 s, so the attempts to look addresses up must end well before that.
const LOOKUP_RETRY_PERIOD: Duration = Duration::from_secs(30);
const LOOKUP_RETRIES: usize = 4;

pub async fn block(connection: &Connection, args: &Block) -> anyhow::Result<ExitCode> {
    let change = &args.change;
    let addresses = input::addresses(&args.addresses, &change.files, &change.columns, args.force)?;
    let store = Store::open(connection, &change.place).await?;
    let mut operator = connect(connection).await;
    if !args.force {
        let reports = match look_up_with_retries(connection, operator, &addresses).await {
            Ok((reached, reports)) => {
                operator = Ok(reached);
                reports
            }
            Err(error) => {
                operator = Err(anyhow!("it is unreachable"));
                offline::reports(&store, &addresses, error).await?
            }
        };
        let is_directory = matches!(store, Store::Directory(_));
        own::refuse_own(&addresses, &reports, is_directory)?;
    }

    let expires = expiry(args.time)?;
    let outcome = list::block(&store, &addresses, expires, args.reason.as_deref()).await?;
    let replaced = outcome.replaced(Timestamp::now());
    // This comes first, because the edit is saved even if a later step fails.
    print_replaced(&replaced, &addresses, change.output)?;
    if !store.has_filter().await? {
        store.create_filter(objects::filter()).await?;
    }
    warn_about_symbolic_link(&store);

    let has_expired = || expires.is_some_and(|expires| expires <= Timestamp::now());
    let is_done = |prefix: &IpNet, report: &AddressReport| is_listed(prefix, report) || has_expired();
    let enforcement = wait(operator, change, &addresses, is_done).await?;

    let requested: HashSet<&IpNet> = addresses.iter().collect();
    let blocked: Vec<&Ban> = outcome.after.iter().filter(|ban| requested.contains(&ban.prefix)).collect();
    if is_structured(change.output) {
        let nodes = enforcement.as_ref().map(Enforcement::structured);
        let result =
            json!({"blocked": structured(blocked), "replaced": structured(replaced), "nodes": nodes});
        print_structured(&result, change.output)?;
    } else {
        let on_nodes = progress::describe(enforcement.as_ref());
        if is_summarized(change.output, &addresses) {
            print_line(format_args!(
                "{} addresses are blocked{}{on_nodes}",
                addresses.len(),
                until_suffix(expires)
            ))?;
        } else {
            print_each_block(&blocked, &on_nodes)?;
        }
    }

    let Some(Enforcement { reports, .. }) = &enforcement else { return Ok(ExitCode::SUCCESS) };
    warn_about_gaps(reports);
    for (prefix, report) in addresses.iter().zip(reports) {
        ensure!(
            is_dropped_by_address(report) || has_expired(),
            "{prefix} is saved, but a policy keeps it from being dropped: see `kubectl sluice why {}`",
            prefix.addr()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the end of a block that lasts for `time`. Warns if it has to shorten the block.
fn expiry(time: Option<Duration>) -> anyhow::Result<Option<Timestamp>> {
    let Some(time) = time else { return Ok(None) };
    if time > MAX_DURATION {
        eprintln!(
            "warning: --for exceeds the limit, so the block lasts 3650d: omit --for to block without expiry"
        );
    }
    let end = Timestamp::now() + time.min(MAX_DURATION);
    // Rounding up to a whole second never shortens the block.
    Ok(Some(Timestamp::from_second(end.as_second() + 1)?))
}

fn print_each_block(blocked: &[&Ban], on_nodes: &str) -> std::io::Result<()> {
    for ban in blocked {
        let reason = ban.reason.as_ref().map_or_default(|reason| format!(": {}", printable(reason)));
        print_line(format_args!("{} is blocked{}{on_nodes}{reason}", ban.prefix, until_suffix(ban.expires)))?;
    }
    Ok(())
}

fn print_replaced(replaced: &[&Ban], addresses: &[IpNet], output: Output) -> std::io::Result<()> {
    if replaced.is_empty() || is_structured(output) {
        return Ok(());
    }
    if is_summarized(output, addresses) {
        return print_line(format_args!("replaced earlier blocks: {}", replaced.len()));
    }
    for ban in replaced {
        let until = ban.expires.map_or("without expiry".to_owned(), |expires| format!("until {expires}"));
        print_line(format_args!("replaced the block of {} {until}{}", ban.prefix, reason_suffix(ban)))?;
    }
    Ok(())
}

fn warn_about_symbolic_link(store: &Store) {
    if let Store::Directory(directory) = store
        && let Some(link) = directory.swappable_link()
    {
        eprintln!(
            "warning: {} is a symbolic link, and swapping it lifts all blocks: keep the files {NAME}* \
             elsewhere, and link to them from each new directory",
            link.display()
        );
    }
}

/// Names the interfaces through which the blocked addresses still get in.
fn warn_about_gaps(reports: &[AddressReport]) {
    if let Some(gap) = reports.iter().find_map(uncovered::describe) {
        eprintln!(
            "warning: {}: see `kubectl sluice status`, or remove spec.interfaces from the XdpFilter {NAME}",
            printable(&gap)
        );
    }
}

/// Whether a rule that names the address drops all its packets. The default action of an allow-list does not count, because it
/// spares the allowed ports.
fn is_dropped_by_address(report: &AddressReport) -> bool {
    Verdict::of(report) == Verdict::Blocked && report.rules.iter().any(|rule| rule.by_address)
}

fn until_suffix(expires: Option<Timestamp>) -> String {
    expires.map_or_default(|expires| format!(" until {expires}"))
}

/// Looks the addresses up, and connects again after a failure. When hundreds of callers start at once, the operator closes the
/// connections whose handshakes are too slow.
async fn look_up_with_retries(
    connection: &Connection,
    first_connection: anyhow::Result<Operator>,
    addresses: &[IpNet],
) -> anyhow::Result<(Operator, Vec<AddressReport>)> {
    let started = Instant::now();
    let attempt = async |operator: anyhow::Result<Operator>| {
        let mut operator = operator?;
        let reports = look_up(&mut operator, addresses).await?;
        anyhow::Ok((operator, reports))
    };
    let mut result = attempt(first_connection).await;
    for _ in 0..LOOKUP_RETRIES {
        if result.is_ok() || started.elapsed() > LOOKUP_RETRY_PERIOD {
            break;
        }
        result = attempt(connect(connection).await).await;
    }
    result
}

pub async fn list(connection: &Connection, args: &Blocked) -> anyhow::Result<ExitCode> {
    let store = Store::open(connection, &args.place).await?;
    let now = Timestamp::now();
    let (expired, mut bans): (Vec<Ban>, Vec<Ban>) =
        list::read(&store).await?.into_iter().partition(|ban| ban.has_expired(now));
    bans.sort_by_key(|ban| ban.prefix);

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
    if !bans.is_empty() && !store.has_filter().await? {
        eprintln!(
            "warning: the XdpFilter {NAME} is missing, so these blocks may have no effect: block any address to create it"
        );
    }
    let is_deleted = bans.is_empty() && deleted::warn_if_enforced(connection, &store).await?;

    let response = match operator {
        Ok(mut operator) => rate_bans::list(&mut operator, &rate_bans::everything()).await,
        Err(error) => Err(error),
    };
    let response = rate_bans::ok_or_warn(response);
    bans.extend(response.iter().flat_map(|response| &response.kept_blocks).filter_map(Ban::of_kept));
    // `None` if the bans of rate limits are unknown.
    let rate_limit_bans = response.map(|response| response.bans);
    if is_structured(args.output) {
        let rate_limit_bans = rate_limit_bans.as_deref().map(rate_bans::structured);
        print_structured(&json!({"blocked": structured(&bans), "rateBans": rate_limit_bans}), args.output)?;
        return Ok(ExitCode::SUCCESS);
    }

    let known_rate_limit_bans = rate_limit_bans.as_deref().unwrap_or_default();
    if !bans.is_empty() || !known_rate_limit_bans.is_empty() {
        print_blocked(&bans, known_rate_limit_bans, now, args.output)?;
    } else if is_deleted {
        print_line("The blocked addresses are unknown.")?;
    } else if rate_limit_bans.is_some() {
        print_line("No blocked addresses.")?;
    } else {
        print_line("The block list is empty.")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_blocked(
    bans: &[Ban],
    rate_limit_bans: &[RateBan],
    now: Timestamp,
    output: Output,
) -> std::io::Result<()> {
    let heads = ["ADDRESS", "LEFT", "EXPIRES", "REASON"].map(Head::Text);
    let mut rows = if output == Output::Wide { wide_table(&heads) } else { table(&heads) };
    for ban in bans {
        let time_left = ban.seconds_left(now).map_or("-".to_owned(), time_span);
        let expires = ban.expires.map_or("never".to_owned(), |expires| expires.to_string());
        let reason = printable(ban.reason.as_deref().unwrap_or("-")).into_owned();
        rows.add_row([ban.prefix.to_string(), time_left, expires, reason]);
    }
    for ban in rate_limit_bans {
        let time_left = time_span(ban.seconds_left.into());
        let expires = rate_bans::expiry(ban, now).to_string();
        rows.add_row([ban.prefix.clone(), time_left, expires, rate_bans::reason(ban)]);
    }
    print_table(&rows)
}

/// Waits until the nodes enforce the change. Returns `None` if the user does not want to wait, or the operator is unreachable.
async fn wait(
    operator: anyhow::Result<Operator>,
    change: &BlockChange,
    addresses: &[IpNet],
    is_done: impl Fn(&IpNet, &AddressReport) -> bool,
) -> anyhow::Result<Option<Enforcement>> {
    if change.timeout.is_zero() {
        return Ok(None);
    }
    match operator {
        Ok(mut operator) => progress::wait(&mut operator, addresses, change.timeout, is_done).await.map(Some),
        Err(error) => {
            eprintln!("warning: the change is saved, and takes effect when the operator reads it: {error:#}");
            Ok(None)
        }
    }
}

fn reason_suffix(ban: &Ban) -> String {
    ban.reason.as_ref().map_or_default(|reason| format!(" ({})", printable(reason)))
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
    let to_json = |ban: &Ban| {
        let expires = ban.expires.map(|expires| expires.to_string());
        json!({"address": ban.prefix.to_string(), "expiresAt": expires, "secondsLeft": ban.seconds_left(now), "reason": ban.reason})
    };
    bans.into_iter().map(to_json).collect()
}
