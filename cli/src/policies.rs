//! Loads policies from files, without an operator.

mod comments;
#[cfg(test)]
mod extreme_values;
mod field_paths;
mod files;
mod fleet;
mod hosts;
mod sets;
mod text;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::bail;
use sluice_address_set::AddressSet;
use sluice_crds::printable;
use sluice_index::{IndexEntry, ObjectKey, Platform, Policy, check_never_drop_sets, check_sets};
use sluice_lint::Warning;
use sluice_lint::machine::Regions;
use sluice_plan::{Fleet, NEVER_BANNED, NODE_SUBNETS};
use sluice_policy::{AddressPool, Balancer, CLUSTER, Filter, Protection};
use sluice_source::directory::Document;

use crate::args::PolicyFiles;
pub use comments::RuleComments;
use files::Contents;
use fleet::FleetFile;
use sets::SetFiles;
pub use text::read_text;

/// Policies that have passed the same validation as in the API server and the operator.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    pub filters: Vec<Filter>,
    pub comments: RuleComments,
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
    /// Warnings that arose while the files were read, each with the name of its object.
    pub warnings: Vec<(String, Warning)>,
}

/// # Errors
/// A file is unreadable or invalid. The error lists all validation problems.
pub fn read(args: &PolicyFiles) -> anyhow::Result<Policies> {
    let platform = if args.no_kubernetes { Platform::Machines } else { Platform::Kubernetes };
    let mut loader = Loader { platform, ..Loader::default() };
    let all_contents = files::read(args, &mut loader.problems)?;
    let is_only_fleet = matches!(&all_contents[..], [only] if only.fleet.is_some() && !only.file.is_dir());
    for contents in all_contents {
        loader.add(contents);
    }
    loader.choose_fleet(args)?;
    loader.load_sets(args.fetch)?;
    loader.check_set_references();

    if !loader.problems.is_empty() {
        let lines: Vec<_> = loader.problems.iter().map(|problem| printable(problem)).collect();
        bail!("{}", lines.join("\n"));
    }
    // A single fleet file may be checked without any policy.
    if loader.file_by_object.is_empty() && !is_only_fleet {
        let files: Vec<String> = args.files.iter().map(|file| file.display().to_string()).collect();
        bail!(
            "{}: no policies found: add XdpFilter or XdpLoadBalancer objects, or pass another file",
            files.join(", ")
        );
    }
    Ok(loader.policies)
}

/// Collects the policies of all files, and all of their problems.
#[derive(Default)]
struct Loader {
    platform: Platform,
    policies: Policies,
    problems: Vec<String>,
    file_by_object: BTreeMap<ObjectKey, PathBuf>,
    sets: SetFiles,
    /// The last fleet configuration among the files.
    fleet: Option<FleetFile>,
}

impl Loader {
    fn add(&mut self, Contents { file, objects, lists, fleet }: Contents) {
        if fleet.is_some() {
            self.fleet = fleet;
        }
        for document in objects {
            let key = &document.key;
            let earlier_file = self.file_by_object.insert(key.clone(), file.clone());
            if let Some(earlier_file) = earlier_file {
                self.problems.push(format!(
                    "{}: {key} is already in {}: rename or remove one of them",
                    file.display(),
                    earlier_file.display()
                ));
            }
            if let Some(spec) = document.object.filter_spec() {
                self.policies.comments.add(&key.name, spec);
            }
            match self.validate(&document) {
                Some(Policy::Filter(filter)) => self.policies.filters.push(filter),
                Some(Policy::Balancer(balancer)) => self.policies.balancers.push(balancer),
                Some(Policy::Set(definition)) => self.sets.add(definition, &lists),
                Some(Policy::Protection(protection)) => self.policies.protections.push(protection),
                Some(Policy::AddressPool(pool)) => self.policies.pools.push(pool),
                Some(Policy::BgpPeer(_)) | None => {}
            }
        }
    }

    /// Records the object's errors and warnings. Returns its policy if it is valid.
    fn validate(&mut self, Document { key, object, origin }: &Document) -> Option<Policy> {
        // An object in a file has no earlier version.
        let deleted_generation = 0;
        let entry = IndexEntry::admit(None, deleted_generation, key, object, self.platform);
        if !entry.errors.is_empty() {
            self.problems.extend(field_paths::locate(&entry.errors, object, origin));
        }

        let warnings = entry.last_valid.as_ref().map_or_default(name_warnings);
        self.policies.warnings.extend(warnings.into_iter().map(|warning| (key.name.clone(), warning)));
        entry.last_valid
    }

    /// Takes the configuration of `--fleet`, or else that among the files, or else the default.
    fn choose_fleet(&mut self, args: &PolicyFiles) -> anyhow::Result<()> {
        if let Some(file) = &args.fleet {
            let (name, text) = read_text(file)?;
            if let Some(fleet) = files::or_report(fleet::read(&name, &text), &mut self.problems) {
                self.fleet = Some(fleet);
            }
        }
        let default = || FleetFile { fleet: Fleet::default(), has_default_ports: true };
        let FleetFile { mut fleet, has_default_ports } = self.fleet.take().unwrap_or_else(default);
        if args.no_kubernetes && has_default_ports {
            fleet.failsafe.ports = fleet.ports_without_kubernetes(None);
        }
        self.policies.fleet = hosts::with_admin_addresses(fleet, args.fetch);
        Ok(())
    }

    /// Loads the sets of the files, and adds the built-in sets that the filters need.
    fn load_sets(&mut self, fetch: bool) -> anyhow::Result<()> {
        let policies = &mut self.policies;
        self.sets.load(fetch, policies, &mut self.problems)?;
        policies.regions = Regions::of(&self.sets.definitions, |name| policies.sets.get(name));

        let cluster: AddressSet = policies.fleet.cluster_prefixes().collect();
        let trusted = cluster.iter().chain(policies.fleet.admin_prefixes()).collect();
        policies.sets.insert(CLUSTER.to_owned(), cluster);
        policies.sets.insert(NEVER_BANNED.to_owned(), trusted);
        policies.sets.insert(NODE_SUBNETS.to_owned(), AddressSet::default());
        Ok(())
    }

    fn check_set_references(&mut self) {
        // A set without contents already has an error, so treat every set as resolved.
        let is_resolved = true;
        let known_sets = self.sets.names().map(|name| (name, is_resolved)).collect();
        for filter in &self.policies.filters {
            if let Some(error) = check_sets(filter, &known_sets) {
                self.problems.push(format!("XdpFilter/{}: {error}", filter.object.name));
            }
        }
        for protection in &self.policies.protections {
            if let Some(error) = check_never_drop_sets(protection, &known_sets) {
                self.problems.push(format!("XdpProtection/{}: {error}", protection.object.name));
            }
        }
    }
}

/// Checks the interface names of other kinds than filters, whose own lint includes this check.
fn name_warnings(policy: &Policy) -> Vec<Warning> {
    match policy {
        Policy::Balancer(balancer) => sluice_lint::interface_name_warnings(&balancer.interfaces),
        Policy::Protection(protection) => sluice_lint::interface_name_warnings(&protection.interfaces),
        Policy::AddressPool(pool) => {
            pool.interfaces.iter().flat_map(sluice_lint::interface_name_warnings).collect()
        }
        Policy::Filter(_) | Policy::Set(_) | Policy::BgpPeer(_) => Vec::new(),
    }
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
            let policies = read(&PolicyFiles {
                files,
                recursive: false,
                fleet: None,
                fetch: false,
                no_kubernetes: false,
            })
            .expect("policies");
            assert_eq!(policies.fleet.failsafe.packets_per_second, 7);
        }
    }
}
