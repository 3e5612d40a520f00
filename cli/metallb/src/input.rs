//! Collects MetalLB's objects and the Services of type LoadBalancer.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::exclusion::Exclusion;
use crate::object::Object;
use crate::report::Result;
use crate::{Error, Note};

/// The group, version, kind and plural of each resource to list in a cluster.
pub const RESOURCES: [[&str; 4]; 8] = [
    ["metallb.io", "v1beta1", "IPAddressPool", "ipaddresspools"],
    ["metallb.io", "v1beta1", "L2Advertisement", "l2advertisements"],
    ["metallb.io", "v1beta1", "BGPAdvertisement", "bgpadvertisements"],
    ["metallb.io", "v1beta2", "BGPPeer", "bgppeers"],
    ["metallb.io", "v1beta1", "BFDProfile", "bfdprofiles"],
    ["metallb.io", "v1beta1", "Community", "communities"],
    ["metallb.io", "v1beta1", "AddressPool", "addresspools"],
    ["", "v1", "Service", "services"],
];
const STATUS_KINDS: [&str; 3] = ["ServiceL2Status", "ServiceBGPStatus", "ConfigurationState"];
const LEGACY: &str = "the format of MetalLB 0.12 and older is not imported";
const CONVERT_CONFIG_MAP: &str = "save the ConfigMap as config.yaml, convert it with MetalLB's image \
    quay.io/metallb/configmaptocrs, and pass the resulting resources.yaml with -f";
const CONVERT_POOL: &str = "rewrite it as an IPAddressPool with an L2Advertisement or a BGPAdvertisement";

#[derive(Default)]
pub struct Input {
    objects: BTreeMap<String, Object>,
    pub(crate) exclusion: Exclusion,
}

impl Input {
    /// Adds an object or a list, and ignores unrelated kinds. Errors begin with `place`.
    ///
    /// # Errors
    /// An object has an invalid name or `apiVersion`, or was added before.
    pub fn add(&mut self, place: &str, value: Value) -> Result<()> {
        if let Value::Array(items) = value {
            return items.into_iter().try_for_each(|item| self.add(place, item));
        }
        let version = value["apiVersion"].as_str().unwrap_or_default().to_owned();
        let kind = value["kind"].as_str().unwrap_or_default().to_owned();
        if let Some(item_kind) = kind.strip_suffix("List") {
            return self.add_items(place, value, &version, item_kind);
        }

        let is_relevant = match kind.as_str() {
            "" if version.starts_with("metallb.io/") => {
                return Err(Error::new(&format!(
                    "{place}: kind: found nothing: write one such as IPAddressPool"
                )));
            }
            "Service" => value["spec"]["type"] == "LoadBalancer",
            // Only one flag of a DaemonSet matters, so the object itself is not kept.
            "DaemonSet" => {
                self.exclusion.read(&value);
                false
            }
            // MetalLB 0.12 and older kept their configuration in a ConfigMap.
            "ConfigMap" => {
                value["data"]["config"].as_str().is_some_and(|text| text.contains("address-pools:"))
            }
            _ if is_known(&kind) && !version.contains('/') => {
                let fix = "write the group and the version, such as metallb.io/v1beta1";
                return Err(Error::new(&format!("{place}: {kind}: apiVersion: found {version:?}: {fix}")));
            }
            _ => version.starts_with("metallb.io/") && !STATUS_KINDS.contains(&kind.as_str()),
        };
        if is_relevant { self.insert(Object::new(place, kind, value)?) } else { Ok(()) }
    }

    /// Adds the items of a list object. `item_kind` is empty for the generic kind `List`.
    fn add_items(&mut self, place: &str, mut list: Value, version: &str, item_kind: &str) -> Result<()> {
        for item in list["items"].as_array_mut().into_iter().flatten() {
            // The API server omits the type from the items of a ServiceList.
            if !item_kind.is_empty()
                && let Some(fields) = item.as_object_mut()
            {
                fields.entry("apiVersion").or_insert(version.into());
                fields.entry("kind").or_insert(item_kind.into());
            }
            self.add(place, item.take())?;
        }
        Ok(())
    }

    fn insert(&mut self, object: Object) -> Result<()> {
        if let Some(first) = self.objects.get(&object.id()) {
            let message =
                format!("another object in {} has this name: rename or remove one of them", first.place);
            return Err(object.error("metadata.name", &message));
        }
        if is_legacy(&object) {
            object.note("kind", LEGACY, conversion(&object));
        } else if !is_known(&object.kind) {
            object.note(
                "kind",
                "this kind is not imported",
                "check its spelling, or whether you need its settings",
            );
        }
        self.objects.insert(object.id(), object);
        Ok(())
    }

    pub(crate) fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Object> {
        self.objects.values().filter(move |object| object.kind == kind)
    }

    /// Looks up one of MetalLB's objects.
    pub(crate) fn contains(&self, kind: &str, name: &str) -> bool {
        self.objects.contains_key(&format!("{kind}/{name}"))
    }

    /// Checks that the objects form one configuration.
    pub(crate) fn check(&self) -> Result<()> {
        if self.of_kind("IPAddressPool").chain(self.of_kind("BGPPeer")).next().is_none() {
            return Err(match self.objects.values().find(|object| is_legacy(object)) {
                Some(object) => object.error("kind", &format!("{LEGACY}: {}", conversion(object))),
                None => Error::new(&format!(
                    "found no IPAddressPool and no BGPPeer: choose another cluster or file; if MetalLB still uses a \
                     ConfigMap, {CONVERT_CONFIG_MAP}"
                )),
            });
        }
        self.note_several_namespaces();
        Ok(())
    }

    fn note_several_namespaces(&self) {
        let mut namespaced = Vec::new();
        for object in self.objects.values() {
            if object.kind != "Service"
                && let Some(namespace) = &object.namespace
            {
                namespaced.push((object, namespace));
            }
        }
        let namespaces: BTreeSet<&String> = namespaced.iter().map(|(_, namespace)| *namespace).collect();
        if namespaces.len() <= 1 {
            return;
        }

        for (object, namespace) in namespaced {
            object.note(
                "metadata.namespace",
                "the import reads several namespaces, and MetalLB reads only its own",
                &format!("remove the object from the input unless MetalLB runs in {namespace}"),
            );
        }
    }

    /// Takes the notes of all objects, including those about unread fields.
    pub(crate) fn take_notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        for object in self.objects.values() {
            if is_known(&object.kind) && !is_legacy(object) && object.kind != "Service" {
                object.root().note_unread();
            }
            notes.extend(object.take_notes());
        }
        notes
    }
}

fn is_known(kind: &str) -> bool {
    RESOURCES.iter().any(|[_, _, known, _]| *known == kind)
}

fn is_legacy(object: &Object) -> bool {
    matches!(object.kind.as_str(), "ConfigMap" | "AddressPool")
}

/// Returns the steps that turn a legacy object into current ones.
fn conversion(object: &Object) -> &'static str {
    if object.kind == "ConfigMap" { CONVERT_CONFIG_MAP } else { CONVERT_POOL }
}
