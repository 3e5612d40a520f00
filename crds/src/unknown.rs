//! Fields that the schema does not know, with what the author may have meant.

use std::sync::OnceLock;

use serde_json::Value;

use crate::{Kind, definition};

/// A field that no version of the schema in this build has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownField {
    /// Where it stands, `spec.rules[2].match.sourcePort`.
    pub path: String,
    /// The known field of the same object that it is a near misspelling of.
    pub nearest: Option<String>,
    /// The nearest object that does have a field of this name, as `spec.rules[2].match`. Empty for the top level.
    pub belongs_under: Option<String>,
    /// The fields that its object can have.
    pub valid: Vec<String>,
}

impl UnknownField {
    /// Says how to correct the field.
    pub fn advice(&self) -> String {
        let valid = self.valid.join(", ");
        match (&self.nearest, self.belongs_under.as_deref()) {
            (Some(near), _) => format!("did you mean {near}? The valid fields are {valid}"),
            // The empty path is the whole object.
            (None, Some("")) => {
                format!("it belongs at the top level: check its indentation, or write one of {valid}")
            }
            (None, Some(parent)) => {
                format!("it belongs under {parent}: move it there, or write one of {valid}")
            }
            (None, None) => format!("write one of {valid}"),
        }
    }
}

/// All fields of an object that its kind's schema does not have, in the order in which they stand.
pub fn unknown_fields(object: &Value, kind: Kind) -> Vec<UnknownField> {
    unknown_fields_of(object, object_schema(kind))
}

/// Like [`unknown_fields`], for a value with its own schema.
pub fn unknown_fields_of(value: &Value, schema: &Value) -> Vec<UnknownField> {
    let mut unknown = Vec::new();
    walk(value, &mut vec![(String::new(), schema)], &mut unknown);
    unknown
}

/// Returns the candidate that a name is a near misspelling of. Letter case, `_` and `-` do not count.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    /// A name may have one typing error, and another for this many letters.
    const LETTERS_PER_ERROR: usize = 10;
    let letters = |text: &str| text.replace(['_', '-'], "").to_lowercase();
    let name = letters(name);
    let allowed_errors = 1 + name.len() / LETTERS_PER_ERROR;
    let errors = |candidate: &'a str| {
        let known = letters(candidate);
        // Another first letter usually makes another word, as in `nets` and `sets`.
        let is_comparable =
            known.chars().next() == name.chars().next() && known.len().abs_diff(name.len()) <= allowed_errors;
        is_comparable.then(|| (strsim::osa_distance(&name, &known), candidate))
    };
    let (errors, candidate) = candidates.into_iter().filter_map(errors).min()?;
    (errors <= allowed_errors).then_some(candidate)
}

/// Appends the unknown fields of `value` and of its children to `unknown`.
///
/// `scopes` holds the path and schema of each enclosing value, and last those of `value` itself.
fn walk(value: &Value, scopes: &mut Vec<(String, &Value)>, unknown: &mut Vec<UnknownField>) {
    let Some((path, schema)) = scopes.last().cloned() else { return };
    match value {
        Value::Object(fields) => {
            let Some(properties) = schema["properties"].as_object() else { return };
            for (name, value) in fields {
                let path = child_path(&path, name);
                let Some(schema) = properties.get(name) else {
                    let nearest = nearest(name, properties.keys().map(String::as_str)).map(str::to_owned);
                    let valid = properties.keys().filter(|key| *key != "status").cloned().collect();
                    unknown.push(UnknownField {
                        path,
                        nearest,
                        belongs_under: home_of(name, value, scopes),
                        valid,
                    });
                    continue;
                };
                scopes.push((path, schema));
                walk(value, scopes, unknown);
                scopes.pop();
            }
        }
        Value::Array(items) if schema["items"].is_object() => {
            for (index, item) in items.iter().enumerate() {
                scopes.push((format!("{path}[{index}]"), &schema["items"]));
                walk(item, scopes, unknown);
                scopes.pop();
            }
        }
        _ => {}
    }
}

fn child_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// An object of the schema in which a misplaced field would be valid.
struct Home {
    /// The levels up and then down from the object that has the field.
    distance: usize,
    path: String,
}

/// A home in another branch of the schema counts only up to this distance.
const MAX_BRANCH_DISTANCE: usize = 2;

/// Returns the paths of the nearest objects that accept this value in a field `name`, joined by "or".
fn home_of(name: &str, value: &Value, scopes: &[(String, &Value)]) -> Option<String> {
    let mut homes = Vec::new();
    let objects = scopes.iter().rev().filter(|(_, schema)| schema["properties"].is_object());
    for (levels_up, (path, schema)) in objects.enumerate() {
        let mut below = Vec::new();
        collect_homes(name, value, path, schema, levels_up, &mut below);
        // A field of a distant branch, such as the `port` of a steering rule, merely has the same name.
        for home in below {
            let is_descendant = levels_up == 0;
            let is_ancestor = home.distance == levels_up;
            if is_descendant || is_ancestor || home.distance <= MAX_BRANCH_DISTANCE {
                homes.push(home);
            }
        }
    }
    let least = homes.iter().map(|home| home.distance).min()?;
    let nearest: Vec<String> =
        homes.into_iter().filter(|home| home.distance == least).map(|home| home.path).collect();
    Some(nearest.join(" or "))
}

/// Appends each object at or below `schema` that accepts this value in a field `name`.
fn collect_homes(
    name: &str,
    value: &Value,
    path: &str,
    schema: &Value,
    distance: usize,
    homes: &mut Vec<Home>,
) {
    if schema["items"].is_object() {
        return collect_homes(name, value, &format!("{path}[]"), &schema["items"], distance, homes);
    }
    for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
        let allows_value = inner["enum"].as_array().is_none_or(|choices| choices.contains(value));
        if field == name && allows_value {
            homes.push(Home { distance, path: path.to_owned() });
        } else if field != "status" {
            collect_homes(name, value, &child_path(path, field), inner, distance + 1, homes);
        }
    }
}

/// Returns the schema of a whole object of this kind, including its metadata.
pub fn object_schema(kind: Kind) -> &'static Value {
    static SCHEMAS: [OnceLock<Value>; Kind::ALL.len()] = [const { OnceLock::new() }; Kind::ALL.len()];
    SCHEMAS[kind as usize].get_or_init(|| with_metadata(kind))
}

/// Adds the fields of `metadata`, which a CRD leaves to the API server.
fn with_metadata(kind: Kind) -> Value {
    let mut schema = definition(kind)["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take();
    let text = serde_json::json!({"type": "string"});
    for name in ["apiVersion", "kind"] {
        schema["properties"][name] = text.clone();
    }
    let metadata_fields: serde_json::Map<String, Value> =
        METADATA_FIELDS.iter().map(|name| ((*name).to_owned(), serde_json::json!({}))).collect();
    schema["properties"]["metadata"] = serde_json::json!({"type": "object", "properties": metadata_fields});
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
