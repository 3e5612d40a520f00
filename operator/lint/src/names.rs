//! Warns about object and interface names that are accepted but unlikely to work.

use sluice_crds::printable;
use sluice_policy::{Interfaces, ObjectRef};

use crate::warning::{Reason, Warning};

/// Warns about a name that a file may have but Kubernetes does not allow (a DNS subdomain, RFC 1123).
pub fn object_name_warning(object: &ObjectRef) -> Option<Warning> {
    let is_label = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(allowed)
    };
    let (field, name, allowed) = if !object.name.split('.').all(is_label) {
        ("name", &object.name, "digits, - and .")
    } else if !object.namespace.is_empty() && !is_label(&object.namespace) {
        ("namespace", &object.namespace, "digits and -")
    } else {
        return None;
    };
    let message = format!(
        "an API server would reject metadata.{field} \"{}\": write lower-case letters, {allowed}, with a letter or \
         digit at each end",
        printable(name)
    );
    Some(Warning { rule: None, reason: Reason::InvalidName, message })
}

/// Warns about wildcards under `names`, where they are compared literally.
pub fn interface_name_warnings(interfaces: &Interfaces) -> Vec<Warning> {
    let warning = |name: &String| Warning {
        rule: None,
        reason: Reason::PatternInNames,
        message: format!(
            "spec.interfaces.names has \"{}\", which selects only an interface with exactly that name: write it under \
             patterns",
            printable(name)
        ),
    };
    interfaces.names.iter().filter(|name| name.contains(['*', '?', '['])).map(warning).collect()
}
