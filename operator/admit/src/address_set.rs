//! XdpAddressSet.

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
use crate::duration::duration;
use crate::error::{ValidationError, Validator};
use crate::expiry::moment;
use crate::names::{check_name, is_name, set_names};
use crate::origins::{as_numbers, country_codes};

/// # Errors
/// Everything that is wrong with the object.
pub fn admit_address_set(found: &XdpAddressSet) -> Result<SetDefinition, Vec<ValidationError>> {
    let object = ObjectRef {
        kind: Kind::XdpAddressSet.name().to_owned(),
        namespace: String::new(),
        name: found.metadata.name.clone().unwrap_or_default(),
        uid: found.metadata.uid.clone().unwrap_or_default(),
        generation: found.metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    // Without `..`: a new field does not compile until it is looked at.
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
    } = &found.spec;
    validator.at_most(entries.len(), MAX_SET_ENTRIES, "spec.entries");
    validator.at_most(config_maps.len(), MAX_SET_CONFIG_MAPS, "spec.configMaps");
    validator.at_most(files.len(), MAX_SET_FILES, "spec.files");
    validator.at_most(feeds.len(), MAX_SET_FEEDS, "spec.feeds");
    validator.at_most(except.len(), MAX_SET_EXCEPT, "spec.except");
    unique(files.iter().map(ListFile::as_str), "spec.files", &mut validator);
    unique(feeds.iter().map(|feed| feed.url.as_str()), "spec.feeds", &mut validator);
    unique(sets.iter().map(SetName::as_str), "spec.sets", &mut validator);
    let countries = country_codes(countries.as_deref().unwrap_or_default(), &mut validator);
    let asns = as_numbers(asns.as_deref().unwrap_or_default(), &mut validator);
    let message = "is set together with countries, asns or lookupOnly: remove one of them";
    validator.require(!(*all_rows && found.spec.reads_databases()), "spec.allRows", message);
    let lookup_only = *lookup_only;
    let message =
        "is set together with countries or asns: remove it, because every database is used for lookups";
    validator.require(!lookup_only || countries.is_empty() && asns.is_empty(), "spec.lookupOnly", message);
    validator.at_most(columns.len(), MAX_SET_COLUMNS, "spec.columns");
    let columns = found.spec.column_names();
    for (index, name) in columns.iter().enumerate() {
        let message =
            "is not a column: write a name or a JSON key of 1 to 128 characters, or a number from 1";
        validator.require(
            (1..=128).contains(&name.chars().count()),
            &format!("spec.columns[{index}]"),
            message,
        );
    }
    let mut lists = Vec::new();
    for (index, wanted) in config_maps.iter().enumerate() {
        lists.push(config_map(wanted, &format!("spec.configMaps[{index}]"), &mut validator));
    }
    for (index, wanted) in files.iter().enumerate() {
        lists.extend(file(wanted, &format!("spec.files[{index}]"), &mut validator));
    }
    for (index, wanted) in feeds.iter().enumerate() {
        let feed = feed(wanted, &format!("spec.feeds[{index}]"), &mut validator);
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
        entries: entries.filter_map(|(index, found)| entry(found, index, &mut validator)).collect(),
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
        unselected: unselected(&found.spec),
    };
    validator.finish(definition)
}

fn host_lists(found: &[SetHost], validator: &mut Validator) -> BTreeSet<ListRef> {
    validator.at_most(found.len(), MAX_SET_HOSTS, "spec.hosts");
    unique(found.iter().map(SetHost::as_str), "spec.hosts", validator);
    let list = |(index, text): (usize, &SetHost)| {
        let name = host_name(text.as_str());
        let message = format!("\"{text}\" is not a full host name: write one such as home.example.org");
        validator.require(name.is_some(), &format!("spec.hosts[{index}]"), &message);
        name.map(ListRef::Host)
    };
    found.iter().enumerate().filter_map(list).collect()
}

fn unselected(spec: &XdpAddressSetSpec) -> Unselected {
    if spec.all_rows {
        Unselected::Intended
    } else if !spec.reads_databases() && (spec.countries.is_some() || spec.asns.is_some()) {
        Unselected::Empty
    } else {
        Unselected::Omitted
    }
}

/// Separates prefixes from set names. A name needs a letter, so that a mistyped address is not taken for one.
fn exceptions(found: &[PrefixOrSet], validator: &mut Validator) -> (Vec<IpNet>, Vec<String>) {
    let (mut prefixes, mut sets) = (Vec::new(), Vec::new());
    for (index, text) in found.iter().map(PrefixOrSet::as_str).enumerate() {
        match prefix(text) {
            Ok(net) => prefixes.push(net),
            Err(_) if is_name(text, 63) && text.contains(char::is_alphabetic) => sets.push(text.to_owned()),
            Err(message) => validator.reject(format!("spec.except[{index}]"), message),
        }
    }
    (prefixes, sets)
}

fn unique<'a>(found: impl Iterator<Item = &'a str>, path: &str, validator: &mut Validator) {
    let mut seen = BTreeSet::new();
    for (index, text) in found.enumerate() {
        if !seen.insert(text) {
            validator.reject(
                format!("{path}[{index}]"),
                format!("\"{}\" is a duplicate: remove one of the two", redact_url(text)),
            );
        }
    }
}

fn entry(found: &ApiEntry, index: usize, validator: &mut Validator) -> Option<SetEntry> {
    let path = format!("spec.entries[{index}]");
    let ApiEntry { cidr, comment, expires_at } = found;
    if comment.as_ref().is_some_and(|text| text.chars().count() > 128) {
        validator.reject(format!("{path}.comment"), "is longer than 128 characters: shorten it");
    }
    let expires = moment(expires_at.as_ref(), &format!("{path}.expiresAt"), validator);
    let prefix =
        prefix(cidr.as_str()).map_err(|message| validator.reject(format!("{path}.cidr"), message)).ok()?;
    Some(SetEntry { prefix, expires })
}

fn config_map(found: &ConfigMapList, path: &str, validator: &mut Validator) -> ListRef {
    let ConfigMapList { namespace, name, key } = found.clone();
    validator.label(&namespace, &format!("{path}.namespace"));
    if !is_name(&name, 253) {
        let message =
            format!("\"{name}\" is not a valid ConfigMap name: use lower-case letters, digits, - and .");
        validator.reject(format!("{path}.name"), message);
    }
    if key.as_ref().is_some_and(|key| key.is_empty() || key.len() > 253) {
        validator.reject(format!("{path}.key"), "is not a valid ConfigMap key: write 1 to 253 characters");
    }
    ListRef::ConfigMap { namespace, name, key }
}

fn file(found: &ListFile, path: &str, validator: &mut Validator) -> Option<ListRef> {
    let text = found.as_str();
    let outside = text.starts_with('/') || text.split('/').any(|part| part == "..");
    if text.is_empty() || text.len() > 255 || outside {
        let message = format!(
            "\"{text}\" is outside the directory of this file: write a relative path, such as lists/scanners.txt"
        );
        validator.reject(path, message);
        return None;
    }
    Some(ListRef::File(text.to_owned()))
}

fn feed(found: &ApiFeed, path: &str, validator: &mut Validator) -> Feed {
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
    } = found;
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
            .and_then(|found| growth(found, &format!("{path}.maxGrowth"), validator))
            .unwrap_or_default(),
        countries: Vec::new(),
        asns: Vec::new(),
        lookup_only: false,
        columns: Vec::new(),
        max_invalid_lines: *max_invalid_lines,
    }
}

fn check_url(found: &FeedUrl, path: &str, validator: &mut Validator) {
    let text = found.as_str();
    let message = || {
        let text = redact_url(text);
        format!("\"{text}\" is not an HTTP or HTTPS URL: write one such as https://feeds.example/drop.txt")
    };
    let Ok(url) = url::Url::parse(text) else { return validator.reject(path, message()) };
    let web = matches!(url.scheme(), "http" | "https") && url.has_host();
    validator.require(web && text.len() <= 1024, path, &message());
    let bare = url.username().is_empty() && url.password().is_none();
    let message = "the URL contains credentials, which any reader of the object could see: remove the part before the @";
    validator.require(bare, path, message);
}

fn feed_interval(found: &FeedInterval, path: &str, validator: &mut Validator) -> Duration {
    let Some(parsed) = found.to_std().filter(|_| !found.as_str().contains("ms")) else {
        let message = format!("\"{found}\" is not a duration: write \"30m\", \"1h\" or \"24h\"");
        validator.reject(path, message);
        return Duration::ZERO;
    };
    let week = Duration::from_secs(168 * 3600);
    let message = format!("\"{found}\" is out of range: write a time from 10s to 168h");
    validator.require((Duration::from_secs(10)..=week).contains(&parsed), path, &message);
    parsed
}

fn percent(found: &Percent, path: &str, validator: &mut Validator) -> u8 {
    let parsed = parse_percent(found.as_str()).filter(|number| *number <= 100);
    if parsed.is_none() {
        validator.reject(path, format!("\"{found}\" is not a percentage: write 0% to 100%"));
    }
    parsed.unwrap_or_default()
}

fn growth(found: &Growth, path: &str, validator: &mut Validator) -> Option<MaxGrowth> {
    if found.as_str() == "Unlimited" {
        return Some(MaxGrowth::Unlimited);
    }
    let most = MaxGrowth::MAX_PERCENT;
    let parsed = parse_percent(found.as_str()).filter(|number| *number <= most);
    if parsed.is_none() {
        validator
            .reject(path, format!("\"{found}\" is not a growth limit: write 0% to {most}%, or Unlimited"));
    }
    parsed.map(MaxGrowth::Percent)
}

/// Parses `50%`. Like the CRD, it rejects a sign and leading zeros.
fn parse_percent<T: FromStr>(text: &str) -> Option<T> {
    text.strip_suffix('%').filter(|digits| *digits == "0" || !digits.starts_with(['0', '+']))?.parse().ok()
}
