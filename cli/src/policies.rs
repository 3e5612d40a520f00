//! Policies from files, without an operator.

mod sets;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use sluice_address_set::AddressSet;
use sluice_index::{IndexEntry, Object, ObjectKey, Policy, check_sets};
use sluice_plan::Fleet;
use sluice_policy::{Balancer, CLUSTER, Filter, ListRef, Protection};
use sluice_sets::ListState;
use sluice_source::directory::{Directory, FLEET_FILE, Lists, parse_documents, parse_fleet};

use crate::args::PolicyFiles;
use sets::SetFiles;

/// What was read; all of it passed the checks that an API server and the operator make.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    pub filters: Vec<Filter>,
    pub balancers: Vec<Balancer>,
    /// Contents of the address sets, by name.
    pub sets: BTreeMap<String, AddressSet>,
    /// These are validated, and decide no packet until a flood is detected.
    pub protections: Vec<Protection>,
    pub fleet: Fleet,
}

/// # Errors
/// Any problem in any file: all of them are named.
pub fn read(args: &PolicyFiles) -> anyhow::Result<Policies> {
    let mut policies = Policies::default();
    let mut problems = Vec::new();
    let mut seen = BTreeMap::new();
    let mut sets = SetFiles::default();
    for file in &args.files {
        let Found { objects, lists } = objects(file, &mut policies.fleet, &mut problems)?;
        for (key, object) in objects {
            if let Some(first) = seen.insert(key.clone(), file) {
                problems.push(format!(
                    "{}: {key} is in {} already: one name is one object, so rename or remove one of them",
                    file.display(),
                    first.display()
                ));
            }
            let held = IndexEntry::admit(None, 0, &key, &object);
            problems.extend(held.errors.iter().map(|refusal| format!("{}: {refusal}", file.display())));
            match held.last_valid {
                Some(Policy::Filter(filter)) => policies.filters.push(filter),
                Some(Policy::Balancer(balancer)) => policies.balancers.push(balancer),
                Some(Policy::Set(definition)) => sets.add(definition, &lists),
                Some(Policy::Protection(protection)) => policies.protections.push(protection),
                None => {}
            }
        }
    }
    if let Some(file) = &args.fleet {
        let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
        match parse_fleet(file, &text) {
            Ok(fleet) => policies.fleet = fleet,
            Err(found) => problems.extend(found.iter().map(ToString::to_string)),
        }
    }
    policies.sets = sets.contents(args.fetch, &policies.fleet, &mut problems)?;
    if policies.filters.iter().any(Filter::allows_cluster) {
        policies.sets.insert(CLUSTER.to_owned(), policies.fleet.cluster_prefixes().collect());
    }
    // Of a set without contents it is said already why.
    let known = sets.names().map(|name| (name, true)).collect();
    let refused = policies.filters.iter().filter_map(|filter| Some((filter, check_sets(filter, &known)?)));
    problems.extend(refused.map(|(filter, refused)| format!("XdpFilter/{}: {refused}", filter.object.name)));
    if !problems.is_empty() {
        bail!("{}", problems.join("\n"));
    }
    if policies.filters.is_empty()
        && policies.balancers.is_empty()
        && policies.sets.is_empty()
        && policies.protections.is_empty()
    {
        let files: Vec<String> = args.files.iter().map(|file| file.display().to_string()).collect();
        bail!(
            "{}: no policy in it: write XdpFilter or XdpLoadBalancer objects, or name another file",
            files.join(", ")
        );
    }
    Ok(policies)
}

#[derive(Default)]
struct Found {
    objects: Vec<(ObjectKey, Object)>,
    /// What the sets among them draw from.
    lists: BTreeMap<ListRef, ListState>,
}

fn objects(file: &Path, fleet: &mut Fleet, problems: &mut Vec<String>) -> anyhow::Result<Found> {
    if file.is_dir() {
        let desired = Directory::new(file).read().with_context(|| file.display().to_string())?;
        problems.extend(desired.problems.iter().map(ToString::to_string));
        // One without it says nothing of the fleet: that of another directory stands.
        if file.join(FLEET_FILE).exists() {
            *fleet = desired.fleet.unwrap_or_default();
        }
        let objects = desired.objects.into_iter().map(|(key, object)| (key, (*object).clone()));
        return Ok(Found { objects: objects.collect(), lists: desired.lists });
    }
    let (name, text) = text(file)?;
    match parse_documents(&name, &text) {
        Ok(documents) => {
            let objects: Vec<_> =
                documents.into_iter().map(|document| (document.key, document.object)).collect();
            let folder = name.parent().unwrap_or(Path::new(""));
            let lists = Lists::default().read(folder, objects.iter().map(|(_, object)| object));
            Ok(Found { objects, lists })
        }
        Err(found) => {
            problems.extend(found.iter().map(ToString::to_string));
            Ok(Found::default())
        }
    }
}

fn text(file: &Path) -> anyhow::Result<(PathBuf, String)> {
    if file == Path::new("-") {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text).context("standard input")?;
        return Ok((PathBuf::from("<stdin>"), text));
    }
    Ok((file.to_owned(), std::fs::read_to_string(file).with_context(|| file.display().to_string())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fleet_is_that_of_the_directory_that_has_one() {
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
        for files in [vec![with.clone(), without.clone()], vec![without, with]] {
            let found = read(&PolicyFiles { files, fleet: None, fetch: false }).expect("policies");
            assert_eq!(found.fleet.failsafe.packets_per_second, 7);
        }
    }
}
