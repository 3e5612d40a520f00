//! Validates an XdpAddressSet.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use sluice_crds::{
    ConfigMapList, Feed as ApiFeed, FeedFormat, FeedInterval, FeedUrl, Growth, Kind, ListFile,
    MAX_FEED_BYTES, MAX_SET_COLUMNS, MAX_SET_CONFIG_MAPS, MAX_SET_ENTRIES, MAX_SET_EXCEPT, MAX_SET_FEEDS,
    MAX_SET_FILES, MAX_SET_HOSTS, Percent, PrefixOrSet, SetEntry as ApiEntry, SetHost, SetName,
    XdpAddressSet, XdpAddressSetSpec,
};
use sluice_plan::host_name;
use sluice_policy::{
    Feed, ListFormat, ListRef, MaxGrowth, ObjectRef, SetDefinition, SetEntry, Unselected, redact_url,
};

use crate::addresses::prefix;
use crate::digits::has_sign_or_leading_zero;
use crate::duration::duration;
use crate::error::{ValidationError, Validator};
use crate::expiry::expiry_ms;
use crate::names::{MAX_NAME_LENGTH, MAX_SUBDOMAIN_LENGTH, check_name, is_name, set_names};
use crate::origins::{as_numbers, country_codes};

const MAX_COLUMN_CHARACTERS: usize = 128;
const MAX_COMMENT_CHARACTERS: usize = 128;
const MAX_PATH_BYTES: usize = 255;
const MAX_URL_BYTES: usize = 1024;
const MIN_FEED_INTERVAL: Duration = Duration::from_secs(10);
const MAX_FEED_INTERVAL: Duration = Duration::from_hours(168);

/// # Errors
/// Returns every invalid field.
pub fn admit_address_set(address_set: &XdpAddressSet) -> Result<SetDefinition, Vec<ValidationError>> {
    let object = ObjectRef {
        kind: Kind::XdpAddressSet.name().to_owned(),
        namespace: String::new(),
        name: address_set.metadata.name.clone().unwrap_or_default(),
        uid: address_set.metadata.uid.clone().unwrap_or_default(),
        generation: address_set.metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    // The pattern has no `..`, so a new field does not compile until it is validated.
    let XdpAddressSetSpec {
        entries,
        config_maps,
        files,
        feeds,
        hosts,
        sets,
        except,
        countries,
        asns,
        lookup_only,
        all_rows,
        columns,
    } = &address_set.spec;
    validator.at_most(entries.len(), MAX_SET_ENTRIES, "spec.entries");
    validator.at_most(config_maps.len(), MAX_SET_CONFIG_MAPS, "spec.configMaps");
    validator.at_most(files.len(), MAX_SET_FILES, "spec.files");
    validator.at_most(feeds.len(), MAX_SET_FEEDS, "spec.feeds");
    validator.at_most(except.len(), MAX_SET_EXCEPT, "spec.except");
    check_unique(files.iter().map(ListFile::as_str), "spec.files", &mut validator);
    check_unique(feeds.iter().map(|feed| feed.url.as_str()), "spec.feeds", &mut validator);
    check_unique(sets.iter().map(SetName::as_str), "spec.sets", &mut validator);
    let countries = country_codes(countries.as_deref().unwrap_or_default(), &mut validator);
    let asns = as_numbers(asns.as_deref().unwrap_or_default(), &mut validator);
    check_selection(&address_set.spec, &mut validator);
    let lookup_only = *lookup_only;
    let message = "is set together with countries, asns or lookupOnly: remove one of them";
    validator.require(!(*all_rows && address_set.spec.reads_databases()), "spec.allRows", message);
    let selects_rows = !countries.is_empty() || !asns.is_empty();
    let message =
        "is set together with countries or asns: remove it, because every database is used for lookups";
    validator.require(!(lookup_only && selects_rows), "spec.lookupOnly", message);
    validator.at_most(columns.len(), MAX_SET_COLUMNS, "spec.columns");
    let columns = address_set.spec.column_names();
    check_columns(&columns, &mut validator);

    let mut lists = Vec::new();
    for (index, list) in config_maps.iter().enumerate() {
        lists.push(config_map(list, &format!("spec.configMaps[{index}]"), &mut validator));
    }
    for (index, list) in files.iter().enumerate() {
        lists.extend(file(list, &format!("spec.files[{index}]"), &mut validator));
    }
    for (index, list) in feeds.iter().enumerate() {
        let feed = feed(list, &format!("spec.feeds[{index}]"), &mut validator);
        lists.push(ListRef::Feed(Feed {
            countries: countries.clone(),
            asns: asns.clone(),
            lookup_only,
            ..feed
        }));
    }

    let (except, except_sets) = exceptions(except, &mut validator);
    let entries = entries.iter().enumerate();
    let definition = SetDefinition {
        object,
        entries: entries.filter_map(|(index, api_entry)| entry(api_entry, index, &mut validator)).collect(),
        lists: lists
            .into_iter()
            .map(|list| list.with_columns(&columns))
            .chain(host_lists(hosts, &mut validator))
            .collect(),
        sets: set_names(sets, "spec.sets", &mut validator),
        except,
        except_sets,
        countries,
        asns,
        lookup_only,
        unselected: if *all_rows { Unselected::Intended } else { Unselected::Omitted },
    };
    validator.finish(definition)
}

fn check_columns(names: &[String], validator: &mut Validator) {
    let message = "is not a column: write a name or a JSON key of 1 to 128 characters, or a number from 1";
    for (index, name) in names.iter().enumerate() {
        validator.require(
            (1..=MAX_COLUMN_CHARACTERS).contains(&name.chars().count()),
            &format!("spec.columns[{index}]"),
            message,
        );
    }
}

fn host_lists(hosts: &[SetHost], validator: &mut Validator) -> BTreeSet<ListRef> {
    validator.at_most(hosts.len(), MAX_SET_HOSTS, "spec.hosts");
    check_unique(hosts.iter().map(SetHost::as_str), "spec.hosts", validator);
    let names = validator.parse_each(hosts, "spec.hosts", |text| {
        host_name(text.as_str())
            .ok_or_else(|| format!("\"{text}\" is not a full host name: write one such as home.example.org"))
    });
    names.into_iter().map(ListRef::Host).collect()
}

/// Rejects an empty selection, with which the set would take every row of its lists.
fn check_selection(spec: &XdpAddressSetSpec, validator: &mut Validator) {
    let has_lists = !spec.files.is_empty() || !spec.config_maps.is_empty() || !spec.feeds.is_empty();
    if !has_lists || spec.all_rows || spec.reads_databases() {
        return;
    }
    let message = "is empty: add a value, or write allRows: true to take every row of the lists";
    validator.require(spec.countries.is_none(), "spec.countries", message);
    validator.require(spec.asns.is_none(), "spec.asns", message);
}

/// Separates prefixes from set names. A name needs a letter, so that a mistyped address does not count as a name.
fn exceptions(texts: &[PrefixOrSet], validator: &mut Validator) -> (Vec<IpNet>, Vec<String>) {
    let mut prefixes = Vec::new();
    let mut sets = Vec::new();
    for (index, text) in texts.iter().map(PrefixOrSet::as_str).enumerate() {
        match prefix(text) {
            Ok(net) => prefixes.push(net),
            Err(_) if is_name(text, MAX_NAME_LENGTH) && text.contains(char::is_alphabetic) => {
                sets.push(text.to_owned())
            }
            Err(message) => validator.reject(format!("spec.except[{index}]"), message),
        }
    }
    (prefixes, sets)
}

fn check_unique<'a>(texts: impl Iterator<Item = &'a str>, path: &str, validator: &mut Validator) {
    let mut seen = BTreeSet::new();
    for (index, text) in texts.enumerate() {
        if !seen.insert(text) {
            validator.reject(
                format!("{path}[{index}]"),
                format!("\"{}\" is a duplicate: remove one of the two", redact_url(text)),
            );
        }
    }
}

fn entry(api_entry: &ApiEntry, index: usize, validator: &mut Validator) -> Option<SetEntry> {
    let path = format!("spec.entries[{index}]");
    let ApiEntry { cidr, comment, expires_at } = api_entry;
    if comment.as_ref().is_some_and(|text| text.chars().count() > MAX_COMMENT_CHARACTERS) {
        validator.reject(format!("{path}.comment"), "is longer than 128 characters: shorten it");
    }
    let expires = expiry_ms(expires_at.as_ref(), &format!("{path}.expiresAt"), validator);
    let prefix = validator.parsed(prefix(cidr.as_str()), &format!("{path}.cidr"))?;
    Some(SetEntry { prefix, expires })
}

fn config_map(list: &ConfigMapList, path: &str, validator: &mut Validator) -> ListRef {
    let ConfigMapList { namespace, name, key } = list.clone();
    validator.label(&namespace, &format!("{path}.namespace"));
    if !is_name(&name, MAX_SUBDOMAIN_LENGTH) {
        let message =
            format!("\"{name}\" is not a valid ConfigMap name: use lower-case letters, digits, - and .");
        validator.reject(format!("{path}.name"), message);
    }
    if key.as_ref().is_some_and(|key| key.is_empty() || key.len() > MAX_SUBDOMAIN_LENGTH) {
        validator.reject(format!("{path}.key"), "is not a valid ConfigMap key: write 1 to 253 characters");
    }
    ListRef::ConfigMap { namespace, name, key }
}

fn file(file: &ListFile, path: &str, validator: &mut Validator) -> Option<ListRef> {
    let text = file.as_str();
    if text.is_empty() || text.len() > MAX_PATH_BYTES {
        validator.reject(path, format!("has {} bytes: write a path of 1 to {MAX_PATH_BYTES}", text.len()));
        return None;
    }
    let is_outside = text.starts_with('/') || text.split('/').any(|part| part == "..");
    if is_outside {
        let message = format!(
            "\"{text}\" is outside the directory of this file: write a relative path, such as lists/scanners.txt"
        );
        validator.reject(path, message);
        return None;
    }
    Some(ListRef::File(text.to_owned()))
}

fn feed(api_feed: &ApiFeed, path: &str, validator: &mut Validator) -> Feed {
    let ApiFeed {
        url,
        format,
        interval,
        timeout,
        max_bytes,
        min_entries,
        max_shrink,
        max_growth,
        max_invalid_lines,
    } = api_feed;
    check_url(url, &format!("{path}.url"), validator);
    let bytes = max_bytes.unwrap_or(ApiFeed::DEFAULT_MAX_BYTES);
    if bytes == 0 || bytes > MAX_FEED_BYTES {
        let message = format!("{bytes} is out of range: write a number from 1 to {MAX_FEED_BYTES}");
        validator.reject(format!("{path}.maxBytes"), message);
    }
    let interval = interval.clone().unwrap_or_else(|| ApiFeed::DEFAULT_INTERVAL.into());
    let timeout = timeout.clone().unwrap_or_else(|| ApiFeed::DEFAULT_TIMEOUT.into());
    let max_shrink = max_shrink.clone().unwrap_or_else(|| ApiFeed::DEFAULT_MAX_SHRINK.into());
    Feed {
        url: url.as_str().to_owned(),
        format: match format.unwrap_or_default() {
            FeedFormat::Plain => ListFormat::Plain,
            FeedFormat::SpamhausJson => ListFormat::SpamhausJson,
        },
        interval: feed_interval(&interval, &format!("{path}.interval"), validator),
        timeout: duration(&timeout, &format!("{path}.timeout"), validator).unwrap_or_default(),
        max_bytes: bytes,
        min_entries: u64::from(min_entries.unwrap_or(ApiFeed::DEFAULT_MIN_ENTRIES)),
        max_shrink: percent(&max_shrink, &format!("{path}.maxShrink"), validator),
        max_growth: max_growth
            .as_ref()
            .and_then(|limit| growth(limit, &format!("{path}.maxGrowth"), validator))
            .unwrap_or_default(),
        countries: Vec::new(),
        asns: Vec::new(),
        lookup_only: false,
        columns: Vec::new(),
        max_invalid_lines: *max_invalid_lines,
    }
}

fn check_url(feed_url: &FeedUrl, path: &str, validator: &mut Validator) {
    let text = feed_url.as_str();
    if text.len() > MAX_URL_BYTES {
        return validator
            .reject(path, format!("has {} bytes: write a URL of at most {MAX_URL_BYTES}", text.len()));
    }
    let message = || {
        let text = redact_url(text);
        format!("\"{text}\" is not an HTTP or HTTPS URL: write one such as https://feeds.example/drop.txt")
    };
    let Ok(url) = url::Url::parse(text) else { return validator.reject(path, message()) };
    let is_http = matches!(url.scheme(), "http" | "https") && url.has_host();
    validator.require(is_http, path, &message());
    let lacks_credentials = url.username().is_empty() && url.password().is_none();
    let message = "the URL contains credentials, which any reader of the object could see: remove the part before the @";
    validator.require(lacks_credentials, path, message);
}

fn feed_interval(interval: &FeedInterval, path: &str, validator: &mut Validator) -> Duration {
    let has_milliseconds = interval.as_str().contains("ms");
    let Some(parsed) = interval.to_std().filter(|_| !has_milliseconds) else {
        let message = format!("\"{interval}\" is not a duration: write \"30m\", \"1h\" or \"24h\"");
        validator.reject(path, message);
        return Duration::ZERO;
    };
    let message = format!("\"{interval}\" is out of range: write a time from 10s to 168h");
    validator.require((MIN_FEED_INTERVAL..=MAX_FEED_INTERVAL).contains(&parsed), path, &message);
    parsed
}

fn percent(percentage: &Percent, path: &str, validator: &mut Validator) -> u8 {
    let parsed = parse_percent(percentage.as_str()).filter(|number| *number <= 100);
    if parsed.is_none() {
        validator.reject(path, format!("\"{percentage}\" is not a percentage: write 0% to 100%"));
    }
    parsed.unwrap_or_default()
}

fn growth(limit: &Growth, path: &str, validator: &mut Validator) -> Option<MaxGrowth> {
    if limit.as_str() == "Unlimited" {
        return Some(MaxGrowth::Unlimited);
    }
    let max_percent = MaxGrowth::MAX_PERCENT;
    let parsed = parse_percent(limit.as_str()).filter(|number| *number <= max_percent);
    if parsed.is_none() {
        validator.reject(
            path,
            format!("\"{limit}\" is not a growth limit: write 0% to {max_percent}%, or Unlimited"),
        );
    }
    parsed.map(MaxGrowth::Percent)
}

/// Parses `50%`. Like the CRD, it rejects a sign and leading zeros.
fn parse_percent<T: FromStr>(text: &str) -> Option<T> {
    let digits = text.strip_suffix('%')?;
    if has_sign_or_leading_zero(digits) {
        return None;
    }
    digits.parse().ok()
}
