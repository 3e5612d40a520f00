//! Builds the command that copies BGP passwords to Sluice's Secret without showing them.

use crate::Note;
use crate::field::Field;
use crate::report::{Result, escaped};

/// Returns a command that prints the peer's password, if it has one.
pub fn source(spec: &Field) -> Result<Option<String>> {
    let inline = spec.get("password")?;
    let reference = spec.get("passwordSecret")?;
    let secret = reference.get("name")?.optional(Field::name)?;
    // MetalLB looks for the Secret in its own namespace, whatever the reference says.
    let referenced_namespace = reference.get("namespace")?.optional(Field::name)?;
    let namespace = spec.object.namespace.as_deref().or(referenced_namespace).unwrap_or("metallb-system");
    let query = match (inline.optional(Field::text)?, secret) {
        (None, None) => return Ok(None),
        (Some(_), None) => {
            format!("bgppeers.metallb.io {} -o jsonpath='{{.spec.password}}'", spec.object.name)
        }
        (None, Some(name)) => format!("secret {name} -o jsonpath='{{.data.password}}' | base64 -d"),
        (Some(_), Some(_)) => return Err(reference.wrong("either password or passwordSecret")),
    };
    Ok(Some(format!("kubectl -n {namespace} get {query}")))
}

/// `sources` has each key of the Secret with the command that prints its password.
pub fn note<'a>(sources: impl Iterator<Item = (String, &'a String)>, namespace: &str) -> Option<Note> {
    let files: String = sources.map(|(key, command)| format!(" --from-file={key}=<({command})")).collect();
    if files.is_empty() {
        return None;
    }
    let namespace = escaped(namespace).replace('\'', r"'\''");
    Some(Note {
        command: Some(format!("kubectl -n '{namespace}' create secret generic sluice-bgp{files}")),
        ..Note::new(
            "Secret/sluice-bgp",
            "data",
            "Sluice reads all BGP passwords from this Secret",
            "add the keys if it exists, or run this in Bash with MetalLB's cluster as the current context",
        )
    })
}
