//! Guards that hold back a feed download which is probably broken: too short, or covering far too many addresses.

use sluice_address_set::AddressSet;
use sluice_policy::{Feed, MaxGrowth};

use crate::AddressList;
use crate::coverage::{absurd_part, ipv4_addresses, ipv6_networks};
use crate::list::EVERY_ROW;
use crate::selection::describe_absent;

/// Growth is measured from at least one IPv4 /16. Otherwise a short list of hosts could never gain a network.
const IPV4_BASELINE: f64 = (1u32 << 16) as f64;
/// The same for IPv6, in /64 networks: one /24, since a single provider's allocation is a /32 to a /29.
const IPV6_BASELINE: f64 = (1u64 << 40) as f64;

/// Checks a download against the feed's guards and the last good download.
///
/// # Errors
/// The guard that holds it back, and the setting that would accept it.
pub fn check_download(new: &AddressList, last: Option<&AddressList>, feed: &Feed) -> Result<(), String> {
    if new.entries < feed.min_entries {
        let cause = if new.absent.is_empty() {
            String::new()
        } else {
            format!(" ({})", describe_absent(&new.absent))
        };
        return Err(format!(
            "has {} entries, fewer than minEntries {}{cause}: if that is right, lower minEntries",
            new.entries, feed.min_entries
        ));
    }
    if let Some(last) = last {
        check_shrinkage(new.entries, last.entries, feed.max_shrink)?;
        check_growth(&new.addresses, &last.addresses, feed.max_growth)?;
    }
    check_coverage(new, last, feed.max_growth)
}

/// Needs no earlier download, so it also guards the first one.
fn check_coverage(new: &AddressList, last: Option<&AddressList>, limit: MaxGrowth) -> Result<(), String> {
    // The countries of a database can add up to any size.
    let is_database = !new.databases.is_empty() || new.warnings.iter().any(|warning| warning == EVERY_ROW);
    if limit == MaxGrowth::Unlimited || is_database {
        return Ok(());
    }
    let Some(part) = absurd_part(&new.addresses) else { return Ok(()) };
    let was_accepted = last.is_some_and(|last| absurd_part(&last.addresses).is_some());
    if was_accepted {
        return Ok(());
    }
    Err(format!("covers {part}: if that is right, set maxGrowth to Unlimited"))
}

fn check_shrinkage(new: u64, last: u64, max_shrink: u8) -> Result<(), String> {
    if new >= last {
        return Ok(());
    }
    // Rounded up, so that exactly maxShrink is allowed and no more.
    let shrunk_percent = ((last - new) * 100).div_ceil(last);
    if shrunk_percent > u64::from(max_shrink) {
        return Err(format!(
            "has {new} entries, but the last valid version has {last}; {shrunk_percent}% fewer exceeds maxShrink \
             {max_shrink}%: if that is right, raise maxShrink"
        ));
    }
    Ok(())
}

/// Reports the family that grew most, so that the suggested limit accepts both.
fn check_growth(new: &AddressSet, last: &AddressSet, limit: MaxGrowth) -> Result<(), String> {
    let MaxGrowth::Percent(limit) = limit else { return Ok(()) };
    let v4 =
        Growth::new("IPv4 addresses", ipv4_addresses(new) as f64, ipv4_addresses(last) as f64, IPV4_BASELINE);
    let v6 = Growth::new(
        "IPv6 /64 networks",
        ipv6_networks(new) as f64,
        ipv6_networks(last) as f64,
        IPV6_BASELINE,
    );
    let Growth { unit, new, last, percent } = if v4.percent >= v6.percent { v4 } else { v6 };
    if percent <= f64::from(limit) {
        return Ok(());
    }
    let needed = if percent <= f64::from(MaxGrowth::MAX_PERCENT) {
        format!("{percent:.0}%")
    } else {
        "Unlimited".to_owned()
    };
    Err(format!(
        "covers {new:.0} {unit} where the last valid version covers {last:.0}, which exceeds maxGrowth {limit}%: if \
         that is right, set maxGrowth to {needed} until the list is accepted"
    ))
}

/// The change in the coverage of one address family.
struct Growth {
    unit: &'static str,
    new: f64,
    last: f64,
    /// Rounded up; negative if the coverage shrank.
    percent: f64,
}

impl Growth {
    fn new(unit: &'static str, new: f64, last: f64, baseline: f64) -> Growth {
        let base = last.max(baseline);
        Growth { unit, new, last, percent: ((new - base) * 100.0 / base).ceil() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sluice_policy::ListFormat;

    use super::*;

    fn feed() -> Feed {
        Feed {
            url: String::new(),
            format: ListFormat::Plain,
            interval: Duration::from_secs(60),
            timeout: Duration::from_secs(1),
            max_bytes: 1,
            min_entries: 10,
            max_shrink: 50,
            max_growth: MaxGrowth::default(),
            countries: Vec::new(),
            asns: Vec::new(),
            lookup_only: false,
            columns: Vec::new(),
            max_invalid_lines: None,
        }
    }

    fn grown(last: &str, new: &str, max_growth: MaxGrowth) -> Result<(), String> {
        let list = |prefixes: &str| AddressList {
            addresses: prefixes.split(' ').map(|text| text.parse().expect("a prefix")).collect(),
            entries: 100,
            ..AddressList::default()
        };
        check_download(&list(new), Some(&list(last)), &Feed { max_growth, ..feed() })
    }

    #[test]
    fn ordinary_growth_is_accepted() {
        for (last, new) in [
            ("192.0.2.1/32", "192.0.2.1/32 10.1.0.0/16"),
            ("192.0.2.1/32", "192.0.2.1/32 2001:db8::/29"),
            ("10.0.0.0/8", "10.0.0.0/8 12.0.0.0/6"),
            ("0.0.0.0/0 ::/0", "0.0.0.0/0 ::/0"),
            ("0.0.0.0/0", "192.0.2.1/32"),
        ] {
            assert_eq!(grown(last, new, MaxGrowth::default()), Ok(()), "{last} to {new}");
        }
    }

    #[test]
    fn sudden_growth_is_held_back_and_the_suggested_limit_accepts_it() {
        for (last, new, needed) in [
            ("192.0.2.1/32", "0.0.0.0/0", MaxGrowth::Unlimited),
            ("192.0.2.1/32", "0.0.0.0/1 128.0.0.0/1", MaxGrowth::Unlimited),
            ("192.0.2.1/32", "10.0.0.0/8", MaxGrowth::Percent(25_500)),
            ("10.0.0.0/8", "10.0.0.0/8 12.0.0.0/6 192.0.2.1/32", MaxGrowth::Percent(401)),
            ("192.0.2.1/32", "192.0.2.1/32 ::/0", MaxGrowth::Unlimited),
            ("2001:db8::/32", "2000::/3", MaxGrowth::Unlimited),
            ("::/0 192.0.2.1/32", "::/0 0.0.0.0/0", MaxGrowth::Unlimited),
            ("192.0.2.1/32", "10.0.0.0/12 2000::/16", MaxGrowth::Percent(25_500)),
        ] {
            let message = grown(last, new, MaxGrowth::default()).expect_err(new);
            let suggestion = match needed {
                MaxGrowth::Percent(percent) => format!("set maxGrowth to {percent}% "),
                MaxGrowth::Unlimited => "set maxGrowth to Unlimited ".to_owned(),
            };
            assert!(message.contains("exceeds maxGrowth 400%") && message.contains(&suggestion), "{message}");
            assert_eq!(grown(last, new, needed), Ok(()), "{last} to {new}");
        }
    }

    fn first_download(prefixes: &str) -> AddressList {
        let addresses = prefixes.split(' ').map(|text| text.parse().expect("a prefix")).collect();
        AddressList { addresses, entries: 100, ..AddressList::default() }
    }

    #[test]
    fn a_first_download_with_much_of_the_internet_is_held_back() {
        let three_of_four_blocks =
            (0..224).filter(|octet| octet % 4 != 0).map(|octet| format!("{octet}.0.0.0/8"));
        let scattered = three_of_four_blocks.collect::<Vec<_>>().join(" ");
        for (prefixes, part) in [
            ("192.0.2.1/32 0.0.0.0/0", "all of 0.0.0.0/0"),
            ("0.0.0.0/1 128.0.0.0/1", "all of 0.0.0.0/0"),
            ("203.0.113.0/2", "all of 192.0.0.0/2"),
            ("192.0.2.1/32 ::/0", "all of ::/0"),
            ("2000::/3", "all of 2000::/3"),
            (&scattered, "more than half"),
        ] {
            let list = first_download(prefixes);
            let message = check_download(&list, None, &feed()).expect_err(prefixes);
            assert!(message.contains(part) && message.ends_with("set maxGrowth to Unlimited"), "{message}");
            let unlimited = Feed { max_growth: MaxGrowth::Unlimited, ..feed() };
            assert_eq!(check_download(&list, None, &unlimited), Ok(()), "{prefixes}");
        }
    }

    #[test]
    fn a_first_download_of_bogons_or_countries_is_accepted() {
        for prefixes in [
            "0.0.0.0/8 10.0.0.0/8 127.0.0.0/8 224.0.0.0/4 240.0.0.0/4",
            "::/3 2000::/16 2100::/8 2200::/7 2d00::/8 2e00::/7 3000::/4 4000::/2 8000::/1",
            "6.0.0.0/7 28.0.0.0/6 2600::/12",
        ] {
            assert_eq!(check_download(&first_download(prefixes), None, &feed()), Ok(()), "{prefixes}");
        }

        let table = b"0.0.0.0/1,NL\n128.0.0.0/2,GB\n";
        for countries in [vec!["NL".to_owned()], Vec::new()] {
            let feed = Feed { countries, min_entries: 1, max_bytes: 1000, ..feed() };
            let list = crate::read_download(table, &feed, 0).expect("a list");
            assert_eq!(check_download(&list, None, &feed), Ok(()), "{:?}", feed.countries);
        }
    }

    #[test]
    fn a_feed_stored_without_max_growth_gets_the_default() {
        let mut stored = serde_json::to_value(feed()).expect("JSON");
        stored.as_object_mut().expect("an object").remove("max_growth").expect("the field");
        assert_eq!(serde_json::from_value::<Feed>(stored).expect("a feed"), feed());
    }

    #[test]
    fn a_download_may_shrink_by_exactly_max_shrink() {
        let feed = feed();
        let list = |entries| AddressList { entries, ..AddressList::default() };
        let checked = |new, last: Option<u64>| check_download(&list(new), last.map(list).as_ref(), &feed);
        assert!(checked(9, None).expect_err("few").contains("fewer than minEntries 10"));
        for (new, last) in [(10, None), (10, Some(20)), (50, Some(99)), (500, Some(20))] {
            assert_eq!(checked(new, last), Ok(()), "{new} after {last:?}");
        }
        let said = checked(49, Some(100)).expect_err("shrunk");
        assert!(said.contains("51% fewer exceeds maxShrink 50%"), "{said}");
        assert!(checked(10, Some(21)).is_err());
    }
}
