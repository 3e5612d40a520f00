//! Finds the line of the field that each validation error is about.

use std::collections::HashMap;

use sluice_admit::ValidationError;
use sluice_index::Object;
use sluice_source::yaml::Origin;

/// Puts the file and the line before each message. A message about no field gets the first line of the object.
///
/// An index entry stores its errors as text, so this validates the object again to get their field paths.
pub fn locate(messages: &[String], object: &Object, origin: &Origin) -> Vec<String> {
    let path_by_message: HashMap<String, String> =
        validation_errors(object).into_iter().map(|error| (error.to_string(), error.path)).collect();

    let mut located = Vec::new();
    for message in messages {
        let path = path_by_message.get(message).map_or("", String::as_str);
        located.push(origin.problem(path, message.clone()).to_string());
    }
    located
}

fn validation_errors(object: &Object) -> Vec<ValidationError> {
    let errors = match object {
        Object::Filter(filter) => sluice_admit::admit_filter(filter).err(),
        Object::Balancer(balancer) => sluice_admit::admit_balancer(balancer).err(),
        Object::Set(set) => sluice_admit::admit_address_set(set).err(),
        Object::Protection(protection) => sluice_admit::admit_protection(protection).err(),
        Object::BgpPeer(peer) => sluice_admit::admit_bgp_peer(peer).err(),
        Object::AddressPool(pool) => sluice_admit::admit_address_pool(pool).err(),
    };
    errors.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::args::PolicyFiles;

    #[test]
    fn a_validation_error_names_the_line_of_its_field() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("edge.yaml");
        let lines = [
            "apiVersion: sluice.dev/v1alpha1",
            "kind: XdpFilter",
            "metadata: {name: edge}",
            "spec:",
            "  interfaces: {names: [eth0]}",
            "  rules:",
            "  - {name: good, action: Pass, match: {sources: {cidrs: [192.0.2.0/24]}}}",
            "  - {name: bad, action: Drop, match: {sources: {cidrs: [192.0.2.0/33]}}}",
        ];
        std::fs::write(&file, lines.join("\n")).unwrap();
        let args = PolicyFiles {
            files: vec![file],
            recursive: false,
            fleet: None,
            fetch: false,
            no_kubernetes: false,
        };

        let error = crate::policies::read(&args).unwrap_err().to_string();
        assert!(
            error.contains("edge.yaml:8: XdpFilter/edge: spec.rules[1].match.sources.cidrs[0]: "),
            "{error}"
        );
    }
}
