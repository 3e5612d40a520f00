//! Finds the fleet configuration in its own file, in Helm values or in the rendered chart.

use std::path::Path;

use serde_json::{Value, json};
use sluice_index::SourceError;
use sluice_plan::Fleet;
use sluice_plan::protocol::TCP;
use sluice_source::directory::{FLEET_FILE, lists_failsafe_ports, parse_fleet};
use sluice_source::yaml::{Origin, YamlFile};

pub struct FleetFile {
    pub fleet: Fleet,
    /// The file leaves the failsafe ports at their default.
    pub has_default_ports: bool,
}

/// The paths of the values in a parent chart, a values file, a HelmRelease and an Application.
const VALUES_PATHS: [&str; 6] = [
    "/sluice",
    "",
    "/spec/values",
    "/spec/source/helm/valuesObject",
    "/spec/sources/0/helm/valuesObject",
    "/spec/sources/1/helm/valuesObject",
];
const OPERATOR_PORT: u16 = 9443;
/// Any of these keys tells Helm values from a fleet configuration.
const CHART_KEYS: [&str; 5] = ["fleet", "image", "operator", "agent", "services"];

/// Reads a file that must have the configuration.
pub fn read(name: &Path, text: &str) -> Result<FleetFile, Vec<SourceError>> {
    let documents = YamlFile::new(name, text).documents().map_err(|problem| vec![problem])?;
    if let Some(parsed) = documents.iter().find_map(|(origin, document)| in_values(origin, document)) {
        return parsed;
    }
    if let Some(parsed) = in_manifests(name, text) {
        return parsed;
    }
    if let Some((origin, document)) = documents.first()
        && document["kind"].is_string()
    {
        let message =
            "found manifests without the chart's values or its ConfigMap sluice-fleet: pass the values file";
        return Err(vec![origin.problem("kind", message.to_owned())]);
    }
    parse(name, text)
}

/// Reads the chart's ConfigMap, if the file has it.
pub fn in_manifests(name: &Path, text: &str) -> Option<Result<FleetFile, Vec<SourceError>>> {
    if !text.contains(FLEET_FILE) {
        return None;
    }
    for (origin, document) in YamlFile::new(name, text).documents().ok()? {
        let has_fleet_name =
            document["metadata"]["name"].as_str().is_some_and(|name| name.ends_with("-fleet"));
        if has_fleet_name && let Some(fleet_text) = document["data"][FLEET_FILE].as_str() {
            return Some(parse_nested(&origin.item("data"), fleet_text));
        }
    }
    None
}

/// Reads the configuration from Helm values. Returns `None` if the document has none.
fn in_values(origin: &Origin, document: &Value) -> Option<Result<FleetFile, Vec<SourceError>>> {
    let has_values =
        |path: &&str| CHART_KEYS.iter().any(|key| document.pointer(&format!("{path}/{key}")).is_some());
    let root = VALUES_PATHS.into_iter().find(has_values)?;
    let values = document.pointer(root)?;
    let mut fleet = chart_defaults();
    if !values["fleet"].is_null() {
        merge(&mut fleet, &values["fleet"]);
    }
    let path = field_path(&format!("{root}/fleet"));
    let mut parsed = parse_nested(&origin.item(&path), &fleet.to_string());
    if let Ok(file) = &mut parsed
        && let Ok(port) = serde_json::from_value(values["operator"]["port"].clone())
    {
        move_operator_port(&mut file.fleet, port);
    }
    Some(parsed)
}

/// Converts a JSON pointer such as `/spec/sources/0/helm` to the field path `spec.sources[0].helm`.
fn field_path(pointer: &str) -> String {
    pointer.trim_start_matches('/').replace("/0/", "[0].").replace("/1/", "[1].").replace('/', ".")
}

/// Returns the chart's values that differ from a fleet's own defaults.
fn chart_defaults() -> Value {
    // These are the ports of SSH, the kubelet, the operator, the API server, and etcd's clients and peers.
    let ports =
        [22, 10250, OPERATOR_PORT, 6443, 2379, 2380].map(|port| json!({"port": port, "protocol": TCP}));
    json!({"failsafe": {"ports": ports, "packetsPerSecond": 10_000, "burst": 20_000}})
}

/// Merges as Helm does: maps key by key, where null removes a key.
fn merge(defaults: &mut Value, values: &Value) {
    let (Some(merged), Some(fields)) = (defaults.as_object_mut(), values.as_object()) else {
        return defaults.clone_from(values);
    };
    for (key, value) in fields {
        if value.is_null() {
            merged.remove(key);
        } else {
            merge(merged.entry(key).or_insert(Value::Null), value);
        }
    }
}

/// Changes the operator's failsafe port to `port`, as the chart does, unless the failsafe already lists that port.
fn move_operator_port(fleet: &mut Fleet, port: u16) {
    let ports = &mut fleet.failsafe.ports;
    let position = |port| ports.iter().position(|entry| (entry.port, entry.protocol) == (port, TCP));
    if let Some(default_entry) = position(OPERATOR_PORT)
        && position(port).is_none()
    {
        ports[default_entry].port = port;
    }
}

/// Parses a configuration that is embedded in another file, and gives each error the line of its field in that file.
fn parse_nested(origin: &Origin, text: &str) -> Result<FleetFile, Vec<SourceError>> {
    let locate = |SourceError { message, .. }| {
        // The field's path is the last word before the message's first colon.
        let path = message.split(':').next().and_then(|head| head.rsplit(' ').next());
        SourceError { place: origin.place(path.unwrap_or_default()), message }
    };
    parse(Path::new(FLEET_FILE), text).map_err(|problems| problems.into_iter().map(locate).collect())
}

fn parse(name: &Path, text: &str) -> Result<FleetFile, Vec<SourceError>> {
    Ok(FleetFile { fleet: parse_fleet(name, text)?, has_default_ports: !lists_failsafe_ports(name, text) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_get_the_charts_defaults_and_its_operator_port() {
        let fleet = |text| read(Path::new("values.yaml"), text).ok().unwrap().fleet;
        assert_eq!(fleet("image: {}"), fleet(include_str!("../../../charts/sluice/values.yaml")));
        let moved = fleet("{operator: {port: 9444}, fleet: {failsafe: {burst: 30000}}}").failsafe;
        assert_eq!(
            Vec::from_iter(moved.ports.iter().map(|entry| entry.port)),
            [22, 10250, 9444, 6443, 2379, 2380]
        );
    }
}
