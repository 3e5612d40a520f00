//! `kubectl sluice get rates`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde::Serialize;
use serde_json::json;
use sluice_crds::{MAX_NEW_FLOWS, printable};
use sluice_plan::protocol::TCP;
use sluice_proto::v1::{ListRequest, ServiceRate};

use crate::args::{Connection, Output, Rates};
use crate::connect::{answer, connect};
use crate::output::{Head, print_line, print_structured, print_table, table};

/// A capacity to start from is this multiple of the highest rate.
const HEADROOM: u32 = 2;
/// A few visitors at once reach these rates, so no lower capacity is suggested.
const MIN_NEW_FLOWS: u32 = 50;
const MIN_REQUESTS: u32 = 200;

/// One port. Its rates are those of its busiest node and address, to which a capacity applies.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    #[serde(flatten)]
    place: Place,
    new_flows_per_second: Rate,
    requests_per_second: Rate,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Place {
    protocol: &'static str,
    port: u32,
    /// Set in the wide output.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize)]
struct Rate {
    usual: u32,
    highest: u32,
}

pub async fn run(connection: &Connection, args: &Rates) -> anyhow::Result<ExitCode> {
    let rates = answer(connect(connection).await?.list_service_rates(ListRequest::default()).await)?.rates;
    let ports = group(&rates, Output::Table);
    if matches!(args.output, Output::Json | Output::Yaml) {
        let services = Vec::from_iter(ports.iter().map(Port::suggestion));
        print_structured(&json!({"rates": group(&rates, Output::Wide), "services": services}), args.output)?;
    } else if ports.is_empty() {
        print_line(
            "No rates yet. A node reports a port within 15 s of its first client, if an XdpProtection selects the node.",
        )?;
    } else {
        print_rates(&group(&rates, args.output), args.output)?;
        print_suggestions(&ports)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The wide output has a row for each node and address.
fn group(rates: &[ServiceRate], output: Output) -> Vec<Port> {
    let mut ports = BTreeMap::<Place, Port>::new();
    for reported in rates {
        let is_wide = output == Output::Wide;
        let place = Place {
            protocol: if reported.protocol == u32::from(TCP) { "TCP" } else { "UDP" },
            port: reported.port,
            node: is_wide.then(|| reported.node.clone()),
            address: is_wide.then(|| reported.address.clone()),
        };
        let port = ports.entry(place.clone()).or_insert_with(|| Port { place, ..Port::default() });
        let rate = if reported.counts_requests {
            &mut port.requests_per_second
        } else {
            &mut port.new_flows_per_second
        };
        rate.usual = rate.usual.max(reported.usual);
        rate.highest = rate.highest.max(reported.highest).max(reported.usual);
    }
    ports.into_values().collect()
}

fn print_rates(ports: &[Port], output: Output) -> std::io::Result<()> {
    let mut heads = vec![Head::Text("PORT")];
    if output == Output::Wide {
        heads.extend(["NODE", "ADDRESS"].map(Head::Text));
    }
    heads.extend(["NEW FLOWS/S", "HIGHEST", "REQUESTS/S", "HIGHEST"].map(Head::Number));
    let mut rows = table(&heads);
    for Port { place, new_flows_per_second: flows, requests_per_second: requests } in ports {
        let mut row = vec![format!("{}/{}", place.port, place.protocol)];
        row.extend(place.node.iter().chain(&place.address).map(|text| printable(text).into_owned()));
        row.extend(
            [flows.usual, flows.highest, requests.usual, requests.highest].map(|rate| rate.to_string()),
        );
        rows.add_row(row);
    }
    print_table(&rows)
}

fn print_suggestions(ports: &[Port]) -> std::io::Result<()> {
    print_line(
        "\nCapacities to start from, at twice the highest rates. Add those that you need to the XdpProtection:\n\n  services:",
    )?;
    for port in ports {
        let Place { protocol, port: number, .. } = &port.place;
        let new_flows = port.suggested_new_flows();
        let requests = port.suggested_requests();
        print_line(format_args!(
            "  - {{protocol: {protocol}, port: {number}, capacity: {{newFlowsPerSecond: {new_flows}, requestsPerSecond: {requests}}}}}"
        ))?;
    }
    Ok(())
}

impl Port {
    fn suggested_new_flows(&self) -> u32 {
        with_headroom(self.new_flows_per_second.highest).max(MIN_NEW_FLOWS)
    }

    fn suggested_requests(&self) -> u32 {
        with_headroom(self.requests_per_second.highest).max(MIN_REQUESTS)
    }

    /// Returns an entry for `spec.services`.
    fn suggestion(&self) -> serde_json::Value {
        let capacity = json!({"newFlowsPerSecond": self.suggested_new_flows(), "requestsPerSecond": self.suggested_requests()});
        json!({"protocol": self.place.protocol, "port": self.place.port, "capacity": capacity})
    }
}

/// Rounds up to two significant digits.
fn with_headroom(highest: u32) -> u32 {
    let rate = highest.saturating_mul(HEADROOM).clamp(1, MAX_NEW_FLOWS);
    rate.next_multiple_of(10u32.pow(rate.ilog10().saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capacity_follows_the_busiest_node() {
        let rate = |node: &str, counts_requests, highest| ServiceRate {
            node: node.into(),
            protocol: 17,
            port: 27015,
            counts_requests,
            highest,
            ..ServiceRate::default()
        };
        let ports = group(&[rate("a", true, 617), rate("b", true, 90), rate("b", false, 3)], Output::Table);
        let capacity = json!({"newFlowsPerSecond": 50, "requestsPerSecond": 1_300});
        assert_eq!(
            Vec::from_iter(ports.iter().map(Port::suggestion)),
            [json!({"protocol": "UDP", "port": 27015, "capacity": capacity})]
        );
    }
}
