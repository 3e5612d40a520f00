//! Fields that the schema does not know, with what the author may have meant.

use std::sync::LazyLock;

use serde_json::Value;

use crate::{Kind, definition};

/// A field that no version of the schema in this build has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownField {
    /// Where it stands, `spec.rules[2].match.sourcePort`.
    pub path: String,
    /// The known field of the same object whose name is nearest, if any is near.
    pub nearest: Option<String>,
    /// The nearest object that does have a field of this name, as `spec.rules[2].match`. Empty for the top level.
    pub belongs_under: Option<String>,
}

impl UnknownField {
    /// Says how to correct the field.
    pub fn advice(&self) -> String {
        match (self.belongs_under.as_deref(), &self.nearest) {
            (Some(""), _) => "it belongs at the top level: check its indentation".to_owned(),
            (Some(parent), _) => format!("it belongs under {parent}: move it there"),
            (None, Some(near)) => format!("did you mean {near}?"),
            (None, None) => "correct its name, or remove it".to_owned(),
        }
    }
}

/// All fields of an object that its kind's schema does not have, in the order in which they stand.
pub fn unknown_fields(object: &Value, kind: Kind) -> Vec<UnknownField> {
    unknown_fields_of(object, object_schema(kind))
}

/// The same of a value that has a schema of its own.
pub fn unknown_fields_of(value: &Value, schema: &Value) -> Vec<UnknownField> {
    let mut found = Vec::new();
    walk(value, &mut vec![(String::new(), schema)], &mut found);
    found
}

/// The candidate that a misspelt name most likely means, or none where nothing is close.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .into_iter()
        .map(|candidate| (similarity(name, candidate), candidate))
        .filter(|(score, _)| *score >= 0.75)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Letter case is the commonest slip and should cost nothing.
fn similarity(a: &str, b: &str) -> f64 {
    strsim::jaro_winkler(&a.to_lowercase(), &b.to_lowercase())
}

/// `scopes` holds the path and schema of each enclosing value, and last those of `value` itself.
fn walk(value: &Value, scopes: &mut Vec<(String, &Value)>, found: &mut Vec<UnknownField>) {
    let Some((path, schema)) = scopes.last().cloned() else { return };
    match value {
        Value::Object(fields) => {
            let Some(properties) = schema["properties"].as_object() else { return };
            for (name, value) in fields {
                let path = child_path(&path, name);
                let Some(schema) = properties.get(name) else {
                    let nearest = nearest(name, properties.keys().map(String::as_str)).map(str::to_owned);
                    // A slip such as a missing plural is more likely than a misplaced field.
                    let is_slip = nearest
                        .as_ref()
                        .is_some_and(|near| similarity(name, near) > 0.96 || *near == format!("{name}s"));
                    let belongs_under = if is_slip { None } else { home_of(name, scopes) };
                    found.push(UnknownField { path, nearest, belongs_under });
                    continue;
                };
                scopes.push((path, schema));
                walk(value, scopes, found);
                scopes.pop();
            }
        }
        Value::Array(items) if schema["items"].is_object() => {
            for (index, item) in items.iter().enumerate() {
                scopes.push((format!("{path}[{index}]"), &schema["items"]));
                walk(item, scopes, found);
                scopes.pop();
            }
        }
        _ => {}
    }
}

fn child_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// Finds the objects with a field `name` that are the fewest levels away, up or down, from the last scope.
fn home_of(name: &str, scopes: &[(String, &Value)]) -> Option<String> {
    let mut homes = Vec::new();
    let objects = scopes.iter().rev().filter(|(_, schema)| schema["properties"].is_object());
    for (levels_up, (path, schema)) in objects.enumerate() {
        collect_homes(name, path, schema, levels_up, &mut homes);
    }
    let least = homes.iter().map(|(distance, _)| *distance).min()?;
    let nearest: Vec<String> =
        homes.into_iter().filter(|(distance, _)| *distance == least).map(|(_, path)| path).collect();
    Some(nearest.join(" or "))
}

fn collect_homes(name: &str, path: &str, schema: &Value, distance: usize, homes: &mut Vec<(usize, String)>) {
    if schema["items"].is_object() {
        return collect_homes(name, &format!("{path}[]"), &schema["items"], distance, homes);
    }
    for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
        if field == name {
            homes.push((distance, path.to_owned()));
        } else if field != "status" {
            collect_homes(name, &child_path(path, field), inner, distance + 1, homes);
        }
    }
}

/// Returns the schema of a whole object of this kind, including its metadata.
pub fn object_schema(kind: Kind) -> &'static Value {
    static SCHEMAS: LazyLock<Vec<Value>> =
        LazyLock::new(|| Kind::ALL.iter().copied().map(with_metadata).collect());
    &SCHEMAS[kind as usize]
}

/// A definition says nothing of `metadata`, which is the API server's own; its fields are added here.
fn with_metadata(kind: Kind) -> Value {
    let mut schema = definition(kind)["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take();
    let text = serde_json::json!({"type": "string"});
    for name in ["apiVersion", "kind"] {
        schema["properties"][name] = text.clone();
    }
    schema["properties"]["metadata"] = serde_json::json!({"type": "object", "properties": METADATA_FIELDS
        .iter().map(|name| ((*name).to_owned(), serde_json::json!({}))).collect::<serde_json::Map<_, _>>()});
    for name in ["annotations", "labels"] {
        schema["properties"]["metadata"]["properties"][name] =
            serde_json::json!({"type": "object", "additionalProperties": text, "nullable": true});
    }
    schema
}

const METADATA_FIELDS: [&str; 15] = [
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];
