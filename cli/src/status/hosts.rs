//! Prints the addresses of the host names in address sets and `adminNetworks`.

use jiff::Timestamp;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_policy::short_list;
use sluice_proto::v1::HostAddresses;

use crate::output::{Head, print_line, print_table, time_span, wide_table};

/// A longer list is shortened to two addresses and a count.
const MAX_LISTED_ADDRESSES: usize = 3;

pub fn print(hosts: &[HostAddresses]) -> std::io::Result<()> {
    if hosts.is_empty() {
        return Ok(());
    }
    let mut rows = wide_table(&["HOST", "ADDRESSES", "AGE", "ERROR"].map(Head::Text));
    for host in hosts {
        let addresses = (!host.addresses.is_empty()).then(|| summary(&host.addresses));
        let age = host
            .resolved_at
            .map(|resolved_ms| time_span((Timestamp::now().as_millisecond() - resolved_ms).max(0) / 1000));
        let cells = [Some(&host.name), addresses.as_ref(), age.as_ref(), host.error.as_ref()];
        rows.add_row(cells.map(|cell| printable(cell.map_or("-", String::as_str))));
    }
    print_line("")?;
    print_table(&rows)
}

/// Names the first addresses. `-o json` has them all.
fn summary(addresses: &[String]) -> String {
    let fits = addresses.len() <= MAX_LISTED_ADDRESSES;
    // The count takes the place of the last address.
    let max_named = if fits { MAX_LISTED_ADDRESSES } else { MAX_LISTED_ADDRESSES - 1 };
    short_list(addresses, max_named, ",")
}

pub fn structured(hosts: &[HostAddresses]) -> Value {
    let to_json = |host: &HostAddresses| {
        let resolved_at = host
            .resolved_at
            .and_then(|unix_ms| Timestamp::from_second(unix_ms / 1000).ok())
            .map(|time| time.to_string());
        json!({"name": host.name, "addresses": host.addresses, "resolvedAt": resolved_at, "error": host.error})
    };
    hosts.iter().map(to_json).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn many_addresses_do_not_widen_the_table() {
        let addresses = Vec::from_iter((1..=60).map(|host| format!("192.0.2.{host}")));
        assert_eq!(super::summary(&addresses), "192.0.2.1,192.0.2.2 and 58 more");
    }
}
