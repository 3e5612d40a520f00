//! Uses a kind's schema to accept the spellings that people and templates write, and to explain values of the wrong type.

use serde_json::Value;

/// The most characters of a value that a message quotes.
const MAX_QUOTED_CHARS: usize = 64;
/// The duration that a message suggests if the user has written no number.
const EXAMPLE_SECONDS: u64 = 60;
/// Larger numbers lose digits in floating-point notation.
const MAX_EXACT_FLOAT: f64 = (1u64 << 53) as f64;

/// Rewrites values whose meaning is clear although their type differs from the schema's. `field` is the value's key.
pub fn normalize(value: &mut Value, schema: &Value, field: &str) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                normalize(value, &schema["properties"][name.as_str()], name);
            }
        }
        Value::Array(items) => {
            let schema = &schema["items"];
            for item in items {
                normalize(item, schema, field);
                if type_of(schema) == Some("string") {
                    item_as_text(item, field);
                }
            }
        }
        // Helm writes a million as 1e+06.
        Value::Number(number) if schema["type"] == "integer" && number.is_f64() => {
            let whole =
                number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() <= MAX_EXACT_FLOAT);
            if let Some(whole) = whole {
                *value = Value::from(whole as i64);
            }
        }
        Value::String(text) if field == "protocol" && schema["enum"].is_array() => {
            text.make_ascii_uppercase()
        }
        _ => {}
    }
}

/// Converts an item of a list of strings that YAML has read as a number or a boolean.
fn item_as_text(item: &mut Value, field: &str) {
    match (field, &*item) {
        // EtherTypes are hexadecimal, and the number no longer shows whether it was written 8100 or 0x8100.
        ("etherTypes", _) => {}
        // YAML 1.1 reads Norway's code as false.
        ("countries", Value::Bool(false)) => *item = "NO".into(),
        (_, Value::Number(number)) if !number.is_f64() => *item = number.to_string().into(),
        _ => {}
    }
}

/// A value that does not fit its schema.
pub struct Mismatch {
    pub path: String,
    pub message: String,
}

/// Finds wrong types, unknown choices and missing fields. Other limits are left to validation, which explains them better.
pub fn collect_mismatches(value: &Value, schema: &Value, path: &str, mismatches: &mut Vec<Mismatch>) {
    if !fits(value, schema) {
        let message = format!("{}: write {}", describe(value), advice(value, schema, path));
        mismatches.push(Mismatch { path: path.to_owned(), message });
        return;
    }
    let child = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    if let Value::Object(fields) = value {
        for name in texts(&schema["required"]).filter(|name| !fields.contains_key(*name)) {
            let wanted = advice(&Value::Null, &schema["properties"][name], name);
            mismatches.push(Mismatch { path: child(name), message: format!("is missing: write {wanted}") });
        }
        for (name, value) in fields {
            let schema = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            collect_mismatches(value, schema, &child(name), mismatches);
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect_mismatches(item, &schema["items"], &format!("{path}[{index}]"), mismatches);
    }
}

/// Returns the schema's type. A value that may be a number or text counts as text, because `normalize` converts the numbers.
fn type_of(schema: &Value) -> Option<&str> {
    if schema["x-kubernetes-int-or-string"] == true { Some("string") } else { schema["type"].as_str() }
}

/// Whether a number stays a number beside the names, as for an ICMP type.
fn is_number_or_name(schema: &Value) -> bool {
    schema["x-kubernetes-int-or-string"] == true && schema["maximum"].is_number()
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn fits(value: &Value, schema: &Value) -> bool {
    match (type_of(schema), value) {
        (None, _) => true,
        (_, Value::Null) => schema["nullable"] == true,
        (Some("string"), Value::String(_)) => {
            schema["enum"].as_array().is_none_or(|choices| choices.contains(value))
        }
        (Some(wanted), Value::Number(number)) if wanted == "integer" || is_number_or_name(schema) => {
            let (minimum, maximum) = bounds(schema);
            number.as_i128().is_some_and(|number| (minimum..=maximum).contains(&number))
        }
        (Some(wanted), _) => match value {
            Value::Number(_) => wanted == "number",
            Value::Bool(_) => wanted == "boolean",
            Value::Array(_) => wanted == "array",
            Value::Object(_) => wanted == "object",
            Value::String(_) | Value::Null => false,
        },
    }
}

/// Returns the smallest and the largest integer that the schema allows.
fn bounds(schema: &Value) -> (i128, i128) {
    let (minimum, maximum): (i128, i128) = match schema["format"].as_str() {
        Some("int32") => (i32::MIN.into(), i32::MAX.into()),
        Some("uint32") => (0, u32::MAX.into()),
        _ => (i64::MIN.into(), i64::MAX.into()),
    };
    let bound = |name: &str| schema[name].as_f64().map(|bound| bound as i128);
    (bound("minimum").unwrap_or(minimum), bound("maximum").unwrap_or(maximum))
}

fn describe(value: &Value) -> String {
    match value {
        Value::Null => "is empty".to_owned(),
        Value::Bool(value) => format!("found {value}"),
        Value::Number(number) => format!("found the number {number}"),
        Value::String(text) => {
            format!("found \"{}\"", text.chars().take(MAX_QUOTED_CHARS).collect::<String>())
        }
        Value::Array(_) => "found a list".to_owned(),
        Value::Object(_) => "found a mapping".to_owned(),
    }
}

fn advice(value: &Value, schema: &Value, path: &str) -> String {
    let field = path.rsplit('.').next().unwrap_or_default();
    match type_of(schema).unwrap_or_default() {
        "string" if schema["enum"].is_array() => {
            format!("one of {}", texts(&schema["enum"]).collect::<Vec<_>>().join(", "))
        }
        "string" if is_duration(schema) => {
            format!("a duration with a unit, such as {}s", value.as_u64().unwrap_or(EXAMPLE_SECONDS))
        }
        "string" if is_number_or_name(schema) => {
            let (minimum, maximum) = bounds(schema);
            format!("a whole number from {minimum} to {maximum}, or a name")
        }
        "string" if schema["type"].is_null() => "a whole number, or text in quotes".to_owned(),
        "string" if value.is_number() || value.is_boolean() => "the value in quotes".to_owned(),
        "string" => "a single value".to_owned(),
        "integer" => {
            let quotes = if value.is_string() { ", without quotes or leading zeros" } else { "" };
            match bounds(schema) {
                (minimum, maximum) if maximum < i64::MAX.into() => {
                    format!("a whole number from {minimum} to {maximum}{quotes}")
                }
                _ => format!("a whole number{quotes}"),
            }
        }
        "number" => "a number".to_owned(),
        "boolean" => "true or false, without quotes".to_owned(),
        "array" => format!("{field}: [...], or one item on each line after a -"),
        _ => mapping_advice(schema, field),
    }
}

fn is_duration(schema: &Value) -> bool {
    let mut rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    rules.any(|rule| rule["rule"].as_str().is_some_and(|rule| rule.contains("duration(self)")))
}

/// Shows the likeliest key, and lists the others.
fn mapping_advice(schema: &Value, field: &str) -> String {
    let Some(properties) = schema["properties"].as_object() else {
        return "a mapping, as {key: value}".to_owned();
    };
    let names: Vec<&str> = properties.keys().map(String::as_str).collect();
    let usual = ["cidrs", "names", "static", "matchLabels", "outer", "set"];
    let likeliest = texts(&schema["required"]).chain(usual).find(|name| names.contains(name));
    let example = match likeliest {
        Some(name) if properties[name]["type"] == "array" => format!("{{{name}: [...]}}"),
        Some(name) => format!("{{{name}: ...}}"),
        None => "{...}".to_owned(),
    };
    let is_list_item = field.ends_with(']');
    let example = if is_list_item { example } else { format!("{field}: {example}") };
    format!("{example}; its fields are {}", names.join(", "))
}
