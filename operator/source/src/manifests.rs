//! Finds the ConfigMaps of address sets among the manifests of a cluster, for commands that run without one.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::ConfigMap;
use sluice_crds::{ConfigMapList, XdpAddressSetSpec};
use sluice_policy::ListRef;
use sluice_sets::ListState;

use crate::directory::take_items;
use crate::kubernetes::config_maps::read_manifest;
use crate::reading::Reading;
use crate::yaml::YamlFile;

const MISSING: &str = "is not among the files, so pass its manifest too; ConfigMaps are not available in directory mode: \
                       there, save the list to a file and add it to files";

#[derive(Default)]
pub struct ConfigMapManifests(Vec<ConfigMap>);

impl ConfigMapManifests {
    /// Collects a file's ConfigMaps. Invalid text is ignored, so a set reports the ConfigMaps in it as missing.
    pub fn add(&mut self, file: &Path, text: &str) {
        let documents = YamlFile::new(file, text).documents().unwrap_or_default();
        let mut pending: Vec<_> = documents.into_iter().map(|(_, value)| value).collect();
        while let Some(mut value) = pending.pop() {
            match take_items(&mut value) {
                Some((_, items)) => pending.extend(items),
                None if value["kind"] == "ConfigMap" => {
                    self.0.extend(serde_json::from_value::<ConfigMap>(value).ok())
                }
                None => {}
            }
        }
    }

    /// Returns the state of each ConfigMap list of a set.
    pub fn lists(&self, set: &XdpAddressSetSpec) -> BTreeMap<ListRef, ListState> {
        let reading = Reading::of(set);
        let state = |list: &ConfigMapList| {
            let state = match self.data(list) {
                Some(data) => read_manifest(data, &(list.clone(), reading.clone())),
                None => ListState { fault: Some(MISSING.to_owned()), ..ListState::default() },
            };
            let ConfigMapList { namespace, name, key } = list.clone();
            (reading.key(ListRef::ConfigMap { namespace, name, key }), state)
        };
        set.config_maps.iter().map(state).collect()
    }

    /// `helm template` leaves the namespace out, so a ConfigMap without one matches any.
    fn data(&self, list: &ConfigMapList) -> Option<BTreeMap<String, Vec<u8>>> {
        let named = || self.0.iter().filter(|manifest| manifest.metadata.name.as_ref() == Some(&list.name));
        let exact = named().find(|manifest| manifest.metadata.namespace.as_ref() == Some(&list.namespace));
        let config_map =
            exact.or_else(|| named().find(|manifest| manifest.metadata.namespace.is_none()))?.clone();
        let text = config_map.data.into_iter().flatten().map(|(key, text)| (key, text.into_bytes()));
        let binary = config_map.binary_data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0));
        Some(text.chain(binary).collect())
    }
}
