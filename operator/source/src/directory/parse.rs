//! Turns the text of a file into objects or into the fleet configuration.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::Value;
use sluice_crds::{API_VERSION, Kind, XdpLoadBalancer, nearest, object_schema, unknown_fields};
use sluice_index::{Object, ObjectKey, SourceError};
use sluice_plan::Fleet;

use super::schema::{Mismatch, collect_mismatches, normalize};
use crate::yaml::{Origin, YamlFile};

/// One object of a file.
#[derive(Clone, Debug)]
pub struct Document {
    pub key: ObjectKey,
    pub object: Object,
    pub origin: Origin,
}

/// Reads the objects of a YAML stream. Lists are unpacked, and objects of other API groups are skipped.
///
/// # Errors
/// A syntax error, or else the problems of every object.
pub fn parse_documents(file: &Path, text: &str) -> Result<Vec<Document>, Vec<SourceError>> {
    let mut pending = YamlFile::new(file, text).documents().map_err(|problem| vec![problem])?;
    pending.reverse();
    let is_kustomization = file.file_stem().is_some_and(|name| name == "kustomization");
    let mut documents = Vec::new();
    let mut problems = Vec::new();
    while let Some((origin, mut value)) = pending.pop() {
        if let Some((path, items)) = take_items(&mut value) {
            let located = |(index, item)| (origin.item(&format!("{path}[{index}]")), item);
            pending.extend(items.into_iter().enumerate().rev().map(located));
        } else if !is_foreign(&value, is_kustomization) {
            match parse_object(origin, value) {
                Ok(document) => documents.push(document),
                Err(object_problems) => problems.extend(object_problems),
            }
        }
    }
    if problems.is_empty() { Ok(documents) } else { Err(problems) }
}

/// Reads and validates the fleet configuration.
///
/// # Errors
/// A syntax or type error, or else every invalid value.
pub fn parse_fleet(file: &Path, text: &str) -> Result<Fleet, Vec<SourceError>> {
    let file = YamlFile::new(file, text);
    let config = file.parse().map_err(|problem| vec![problem])?;
    sluice_admit::admit_fleet(config).map_err(|errors| {
        let problem = |error: sluice_admit::ValidationError| SourceError {
            place: file.place(&error.path),
            message: file.with_hint(format!("{}: {}", error.path, error.message)),
        };
        errors.into_iter().map(problem).collect()
    })
}

/// Whether a valid fleet configuration replaces the default failsafe ports.
pub fn lists_failsafe_ports(file: &Path, text: &str) -> bool {
    YamlFile::new(file, text).parse::<Value>().is_ok_and(|fleet| fleet["failsafe"]["ports"].is_array())
}

/// Takes the items of a `List`, of a typed list such as `XdpFilterList`, or of a bare array. Returns their path too.
pub(crate) fn take_items(value: &mut Value) -> Option<(&'static str, Vec<Value>)> {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match value {
        Value::Array(items) if !items.is_empty() => Some(("", std::mem::take(items))),
        Value::Object(fields) if is_list => {
            Some(("items", std::mem::take(fields.get_mut("items")?.as_array_mut()?)))
        }
        _ => None,
    }
}

/// Whether the object belongs to another program. A policy with a mistyped `apiVersion` or `kind` must not be skipped.
fn is_foreign(value: &Value, is_kustomization: bool) -> bool {
    let version = value["apiVersion"].as_str();
    let kind = value["kind"].as_str();
    if version.is_some_and(|version| version.to_ascii_lowercase().contains("sluice")) {
        return false;
    }
    match kind {
        None => is_kustomization,
        Some("Kustomization") => true,
        // A List that gets here has no readable items.
        Some("List") => false,
        Some(kind) => {
            version.is_some()
                && !Kind::ALL.iter().any(|sluice_kind| sluice_kind.name().eq_ignore_ascii_case(kind))
        }
    }
}

fn parse_object(origin: Origin, mut value: Value) -> Result<Document, Vec<SourceError>> {
    let key = object_key(&value).map_err(|(path, message)| vec![origin.problem(path, message)])?;
    remove_server_fields(&mut value);
    let unknown = unknown_fields(&value, key.kind).into_iter().map(|field| {
        origin.problem(&field.path, format!("{key}: unknown field {}: {}", field.path, field.advice()))
    });
    let unknown: Vec<SourceError> = unknown.collect();
    if !unknown.is_empty() {
        return Err(unknown);
    }
    normalize(&mut value, object_schema(key.kind), "");
    let typed = Typed { key: &key, origin: &origin, value: &value };
    let object = match key.kind {
        Kind::XdpFilter => Object::Filter(typed.read()?),
        Kind::XdpLoadBalancer => {
            let mut balancer: XdpLoadBalancer = typed.read()?;
            balancer.metadata.namespace = Some(key.namespace.clone());
            Object::Balancer(balancer)
        }
        Kind::XdpAddressSet => Object::Set(typed.read()?),
        Kind::XdpBgpPeer => Object::BgpPeer(typed.read()?),
        Kind::XdpAddressPool => Object::AddressPool(typed.read()?),
        Kind::XdpProtection => Object::Protection(typed.read()?),
        Kind::XdpMitigation | Kind::XdpNode => {
            let message = format!("{key}: {} is written by the operator: remove it", key.kind);
            return Err(vec![origin.problem("kind", message)]);
        }
    };
    Ok(Document { key, object, origin })
}

/// Reads an object's kind, namespace and name. The error has the path of the field and the message.
fn object_key(value: &Value) -> Result<ObjectKey, (&'static str, String)> {
    let Some(kind) = value["kind"].as_str() else {
        let message = "kind is missing: write an object with apiVersion, kind, metadata and spec; the fleet \
                       configuration belongs in fleet.yaml or --fleet";
        return Err(("kind", message.to_owned()));
    };
    let kind = kind.parse::<Kind>().map_err(|kind| ("kind", unknown_kind(&kind)))?;
    if value["apiVersion"] != API_VERSION {
        let version = value["apiVersion"].as_str().unwrap_or_default();
        return Err(("apiVersion", format!("{kind}: apiVersion is \"{version}\": write {API_VERSION}")));
    }
    let metadata = &value["metadata"];
    let name = match &metadata["name"] {
        Value::String(name) if !name.is_empty() => name,
        name @ (Value::Number(_) | Value::Bool(_)) => {
            return Err((
                "metadata.name",
                format!("{kind}: metadata.name: found {name}: write the name in quotes"),
            ));
        }
        _ => {
            return Err((
                "metadata.name",
                format!("{kind}: metadata.name is missing: every object needs one"),
            ));
        }
    };
    let namespace =
        if kind.is_namespaced() { metadata["namespace"].as_str().unwrap_or("default") } else { "" };
    Ok(ObjectKey::new(kind, namespace, name))
}

fn unknown_kind(kind: &str) -> String {
    if kind.ends_with("List") {
        return format!("the {kind} has no items: write items: [...]");
    }
    match nearest(kind, Kind::ALL.iter().map(|kind| kind.name())) {
        Some(near) => format!("kind is \"{kind}\": did you mean {near}?"),
        None => {
            let mut declared: Vec<&str> = Kind::declared().map(Kind::name).collect();
            let last = declared.pop().unwrap_or_default();
            format!("kind is \"{kind}\": write {} or {last}", declared.join(", "))
        }
    }
}

/// Removes fields that `kubectl get` exports. With a fixed `generation`, an edit of the file would not count as a change.
fn remove_server_fields(value: &mut Value) {
    if let Some(object) = value.as_object_mut() {
        object.remove("status");
    }
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("generation");
    }
}

/// An object whose kind is known.
struct Typed<'a> {
    key: &'a ObjectKey,
    origin: &'a Origin,
    value: &'a Value,
}

impl Typed<'_> {
    fn read<T: DeserializeOwned>(&self) -> Result<T, Vec<SourceError>> {
        serde_path_to_error::deserialize(self.value).map_err(|error| {
            let mut mismatches = Vec::new();
            collect_mismatches(self.value, object_schema(self.key.kind), "", &mut mismatches);
            if mismatches.is_empty() {
                let message = "has a value of the wrong form: correct it, or remove the field".to_owned();
                mismatches.push(Mismatch { path: error.path().to_string(), message });
            }
            let problem = |Mismatch { path, message }| {
                self.origin.problem(&path, format!("{}: {path}: {message}", self.key))
            };
            mismatches.into_iter().map(problem).collect()
        })
    }
}
