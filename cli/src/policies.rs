//! Loads policies from files, without an operator.

#[cfg(test)]
mod extreme_values;
mod field_paths;
mod files;
mod fleet;
mod hosts;
mod sets;
mod text;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use sluice_address_set::AddressSet;
use sluice_compile::restrict_ports;
use sluice_crds::printable;
use sluice_index::{IndexEntry, Policy, check_never_drop_sets, check_sets};
use sluice_lint::machine::Regions;
use sluice_lint::{Warning, empty_field_warnings};
use sluice_plan::Fleet;
use sluice_policy::{AddressPool, Balancer, CLUSTER, Filter, Protection};
use sluice_source::directory::Document;

use crate::args::PolicyFiles;
use files::Found;
use sets::SetFiles;
pub use text::read_text;

/// Policies that have passed the same validation as in the API server and the operator.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    pub filters: Vec<Filter>,
    pub balancers: Vec<Balancer>,
    /// Contents of the address sets, by name.
    pub sets: BTreeMap<String, AddressSet>,
    /// Other contents that the sets could have, depending on their unfetched feeds and host names.
    pub possible_sets: Vec<(String, Arc<AddressSet>)>,
    pub regions: Regions,
    /// These are validated, and decide no packet until a flood is detected.
    pub protections: Vec<Protection>,
    pub pools: Vec<AddressPool>,
    pub fleet: Fleet,
    /// Warnings that the validated policies above cannot yield, each with the name of its object.
    pub warnings: Vec<(String, Warning)>,
}

impl Policies {
    /// Applies `restrictFailsafePorts` as the operator does.
    #[must_use]
    pub fn with_restricted_ports(mut self) -> Policies {
        let (failsafe, filters) = restrict_ports(&self.fleet, &Vec::from_iter(&self.filters));
        self.filters = filters.into_iter().map(Cow::into_owned).collect();
        self.fleet.failsafe = failsafe;
        self
    }
}

/// # Errors
/// A file is unreadable or invalid. The error lists all validation problems.
pub fn read(args: &PolicyFiles) -> anyhow::Result<Policies> {
    let mut policies = Policies::default();
    let mut problems = Vec::new();
    let mut seen = BTreeMap::new();
    let mut sets = SetFiles::default();
    let mut has_default_ports = true;
    let found = files::read(args, &mut problems)?;
    let is_only_fleet = matches!(&found[..], [only] if only.fleet.is_some() && !only.file.is_dir());
    for Found { file, objects, lists, fleet } in found {
        if let Some(found) = fleet {
            (policies.fleet, has_default_ports) = found;
        }
        for Document { key, object, origin } in objects {
            if let Some(first) = seen.insert(key.clone(), file.clone()) {
                problems.push(format!(
                    "{}: {key} is already in {}: rename or remove one of them",
                    file.display(),
                    first.display()
                ));
            }
            let entry = IndexEntry::admit(None, 0, &key, &object);
            if !entry.errors.is_empty() {
                problems.extend(field_paths::locate(&entry.errors, &object, &origin));
            }
            let empty_fields = object.filter_spec().map(empty_field_warnings).unwrap_or_default();
            let warnings = empty_fields.into_iter().chain(entry.last_valid.iter().flat_map(name_warnings));
            policies.warnings.extend(warnings.map(|warning| (key.name.clone(), warning)));
            match entry.last_valid {
                Some(Policy::Filter(filter)) => policies.filters.push(filter),
                Some(Policy::Balancer(balancer)) => policies.balancers.push(balancer),
                Some(Policy::Set(definition)) => sets.add(definition, &lists),
                Some(Policy::Protection(protection)) => policies.protections.push(protection),
                Some(Policy::AddressPool(pool)) => policies.pools.push(pool),
                Some(Policy::BgpPeer(_)) | None => {}
            }
        }
    }
    if let Some(file) = &args.fleet {
        let (name, text) = read_text(file)?;
        if let Some(found) = files::or_report(fleet::read(&name, &text), &mut problems) {
            (policies.fleet, has_default_ports) = found;
        }
    }
    if args.no_kubernetes && has_default_ports {
        policies.fleet.failsafe.ports = policies.fleet.ports_without_kubernetes(None);
    }
    policies.fleet = hosts::with_admin_addresses(policies.fleet, args.fetch);
    sets.load(args.fetch, &mut policies, &mut problems)?;
    policies.regions = Regions::of(&sets.definitions, |name| policies.sets.get(name));
    if policies.fleet.restrict_failsafe_ports || policies.filters.iter().any(Filter::allows_cluster) {
        policies.sets.insert(CLUSTER.to_owned(), policies.fleet.cluster_prefixes().collect());
    }
    if policies.filters.iter().any(Filter::bans) {
        let trusted = policies.fleet.cluster_prefixes().chain(policies.fleet.admin_prefixes());
        policies.sets.insert(sluice_plan::NEVER_BANNED.to_owned(), trusted.collect());
    }
    // A set without contents already has an error, so treat every set as resolved.
    let known = sets.names().map(|name| (name, true)).collect();
    let refused = policies.filters.iter().filter_map(|filter| Some((filter, check_sets(filter, &known)?)));
    problems.extend(refused.map(|(filter, refused)| format!("XdpFilter/{}: {refused}", filter.object.name)));
    for protection in &policies.protections {
        let error = check_never_drop_sets(protection, &known);
        problems.extend(error.map(|error| format!("XdpProtection/{}: {error}", protection.object.name)));
    }
    if !problems.is_empty() {
        bail!("{}", problems.iter().map(|problem| printable(problem)).collect::<Vec<_>>().join("\n"));
    }
    if seen.is_empty() && !is_only_fleet {
        let files: Vec<String> = args.files.iter().map(|file| file.display().to_string()).collect();
        bail!(
            "{}: no policies found: add XdpFilter or XdpLoadBalancer objects, or pass another file",
            files.join(", ")
        );
    }
    Ok(policies)
}

/// Checks the names of other kinds than filters, whose own lint includes these checks.
fn name_warnings(policy: &Policy) -> Vec<Warning> {
    let mut warnings = match policy {
        Policy::Filter(_) => return Vec::new(),
        Policy::Balancer(balancer) => sluice_lint::interface_name_warnings(&balancer.interfaces),
        Policy::Protection(protection) => sluice_lint::interface_name_warnings(&protection.interfaces),
        Policy::AddressPool(pool) => {
            pool.interfaces.iter().flat_map(sluice_lint::interface_name_warnings).collect()
        }
        Policy::Set(_) | Policy::BgpPeer(_) => Vec::new(),
    };
    warnings.extend(sluice_lint::object_name_warning(policy.object()));
    warnings
}

#[cfg(test)]
mod tests {
    use sluice_source::directory::FLEET_FILE;

    use super::*;

    #[test]
    fn a_repository_is_read_with_its_subfolders_and_config_maps() {
        let place = tempfile::tempdir().expect("a directory");
        for (folder, text) in [
            (
                "lists",
                "{apiVersion: v1, kind: ConfigMap, metadata: {name: bad}, data: {a.txt: 198.18.0.0/24}}",
            ),
            (
                "sets",
                "{apiVersion: sluice.dev/v1alpha1, kind: XdpAddressSet, metadata: {name: bad}, \
                 spec: {configMaps: [{namespace: net, name: bad}]}}",
            ),
        ] {
            std::fs::create_dir(place.path().join(folder)).expect("a directory");
            std::fs::write(place.path().join(folder).join("a.yaml"), text).expect("written");
        }
        let read = |path: std::path::PathBuf| {
            read(&PolicyFiles {
                files: vec![path],
                recursive: false,
                fleet: None,
                fetch: false,
                no_kubernetes: false,
            })
        };
        assert_eq!(read(place.path().to_owned()).expect("policies").sets["bad"].len(), 1);
        let error = read(place.path().join("sets")).expect_err("the ConfigMap is missing");
        assert!(error.to_string().contains("is not among the files"), "{error}");
    }

    #[test]
    fn a_directory_without_fleet_yaml_keeps_the_fleet_configuration() {
        let place = tempfile::tempdir().expect("a directory");
        let [with, without] = ["with", "without"].map(|name| place.path().join(name));
        for directory in [&with, &without] {
            std::fs::create_dir(directory).expect("a directory");
        }
        let filter = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\nspec:\n  \
                      interfaces: {names: [eth0]}\n  \
                      rules: [{name: all, action: Drop, match: {protocols: [UDP]}}]\n";
        std::fs::write(without.join("edge.yaml"), filter).expect("written");
        std::fs::write(with.join(FLEET_FILE), "failsafe: {packetsPerSecond: 7}\n").expect("written");
        let by_name = vec![with.join(FLEET_FILE), without.clone()];
        for files in
            [by_name[..1].to_vec(), by_name, vec![with.clone(), without.clone()], vec![without, with]]
        {
            let found = read(&PolicyFiles {
                files,
                recursive: false,
                fleet: None,
                fetch: false,
                no_kubernetes: false,
            })
            .expect("policies");
            assert_eq!(found.fleet.failsafe.packets_per_second, 7);
        }
    }
}
