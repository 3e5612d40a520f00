//! Reads the policy under test, validates it as the operator does, and compiles it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::{Context, anyhow, bail, ensure};
use sluice_address_set::AddressSet;
use sluice_e2e::oracle::Node;
use sluice_index::{IndexEntry, Policy, SourceError, check_sets};
use sluice_interpret::Sets;
use sluice_policy::{CLUSTER, Filter, Hook, ListRef, SetDefinition};
use sluice_sets::{ListState, resolve};
use sluice_source::directory::{Document, Lists, parse_documents, read_limited};

const DEFAULT_NAME: &str = "docs/examples/xdpfilter.yaml";
const DEFAULT_TEXT: &str = include_str!("../../../docs/examples/xdpfilter.yaml");

pub struct Compiled {
    /// The file's name and the number of rules.
    pub description: String,
    pub node: Node,
}

/// Compiles all filters of the file into one plan, regardless of their node and interface selectors.
pub fn read(file: Option<&Path>) -> anyhow::Result<Compiled> {
    let Some(file) = file else {
        return compile(Path::new(DEFAULT_NAME), DEFAULT_TEXT);
    };
    let input = std::fs::File::open(file).with_context(|| format!("read {}", file.display()))?;
    let text = read_limited(input).map_err(|problem| anyhow!("{}: {problem}", file.display()))?;
    compile(file, &text)
}

/// Returns the filters of the example policy.
pub fn example_filters() -> anyhow::Result<Vec<Filter>> {
    Ok(read(None)?.node.world.filters)
}

fn compile(file: &Path, text: &str) -> anyhow::Result<Compiled> {
    let name = file.display();
    let joined = |problems: Vec<SourceError>| {
        anyhow!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    };
    let documents = parse_documents(file, text).map_err(joined)?;
    let (mut filters, mut definitions) = (Vec::new(), Vec::new());
    for Document { key, object, .. } in &documents {
        let entry = IndexEntry::admit(None, 0, key, object, sluice_index::Platform::Machines);
        match entry.last_valid {
            Some(Policy::Filter(filter)) if filter.hook == Hook::Xdp => filters.push(filter),
            Some(Policy::Set(definition)) => definitions.push(definition),
            Some(_) => {
                bail!("{name}: {key} is neither an address set nor a filter at the XDP hook: remove it")
            }
            None => bail!("{name}: {}", entry.errors.join("\n")),
        }
    }
    ensure!(!filters.is_empty(), "{name} has no XdpFilter: add one, or pass another file");
    let folder = file.parent().unwrap_or(Path::new(""));
    let lists = Lists::default().read(folder, documents.iter().map(|document| &document.object));
    let mut sets = set_contents(&definitions, &lists).with_context(|| name.to_string())?;
    if filters.iter().any(Filter::allows_cluster) {
        // The receiver belongs to no cluster.
        sets.insert(CLUSTER.to_owned(), AddressSet::default());
    }
    let known = sets.keys().map(|set| (set.as_str(), true)).collect();
    if let Some(error) = filters.iter().find_map(|filter| check_sets(filter, &known)) {
        bail!("{name}: {error}");
    }
    let rules: usize = filters.iter().map(|filter| filter.rules.len()).sum();
    let description = format!("{name}, {rules} {}", if rules == 1 { "rule" } else { "rules" });
    Ok(Compiled { description, node: Node::with_sets(filters, Vec::new(), sets)? })
}

fn set_contents(definitions: &[SetDefinition], lists: &BTreeMap<ListRef, ListState>) -> anyhow::Result<Sets> {
    let by_name = definitions.iter().map(|set| (set.object.name.as_str(), set)).collect();
    let feed = || ListState {
        fault: Some("this benchmark downloads no feeds: save the list and add it to files".to_owned()),
        ..ListState::default()
    };
    let list = |_: &SetDefinition, wanted: &ListRef| Some(lists.get(wanted).cloned().unwrap_or_else(feed));
    let now = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut sets = Sets::new();
    for (name, resolution) in resolve(&by_name, &list, &BTreeMap::new(), now) {
        if let Some(problem) = resolution.unresolved {
            bail!("XdpAddressSet/{name}: {problem}");
        }
        sets.extend(resolution.contents.map(|contents| (name, (*contents.addresses).clone())));
    }
    Ok(sets)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &str = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: bots}\n\
                       spec: {entries: [{cidr: 100.64.0.0/10}]}\n";
    const FILTER: &str = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\nspec:\n  \
                          interfaces: {names: [eth7]}\n  \
                          rules: [{name: bots, action: Drop, match: {sources: {sets: [bots]}}}]\n";

    fn compiled(text: &str) -> Result<Compiled, String> {
        compile(Path::new("mine.yaml"), text).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_filter_is_compiled_with_its_sets() {
        let policy = compiled(&format!("{SET}---\n{FILTER}")).unwrap();
        assert_eq!(policy.description, "mine.yaml, 1 rule");
        assert_eq!(policy.node.world.sets["bots"].len(), 1);
    }

    #[test]
    fn a_filter_that_allows_the_cluster_gets_an_empty_cluster() {
        let policy = compiled(include_str!("../../../docs/examples/xdpfilter-default-drop.yaml")).unwrap();
        assert_eq!(policy.node.world.sets[CLUSTER].len(), 0);
    }

    #[test]
    fn errors_name_the_file_and_the_problem() {
        let invalid = FILTER.replace("Drop", "Discard");
        for (text, problem) in [(SET, "no XdpFilter"), (FILTER, "bots"), (&invalid, "Discard")] {
            let error = compiled(text).err().unwrap();
            assert!(error.contains("mine.yaml") && error.contains(problem), "{error}");
        }
    }
}
