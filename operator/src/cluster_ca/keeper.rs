//! Keeps a sync of the chart from erasing the CA.
//!
//! The chart renders the Secret without data. If someone writes a CA with `kubectl apply`, the next apply of the chart removes it.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

/// A client-side apply removes the keys that this annotation lists.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Remembers the contents of the Secret. A deleted Secret stays lost, because that is how users replace a stolen key.
#[derive(Default)]
pub struct Keeper {
    uid: Option<String>,
    data: Option<BTreeMap<String, ByteString>>,
}

impl Keeper {
    /// Takes each version of the Secret in turn, and returns the version to write in its place, if any.
    pub fn repair(&mut self, secret: &Secret) -> Option<Secret> {
        if self.uid != secret.uid() {
            *self = Keeper { uid: secret.uid(), data: None };
        }
        let mut repaired = secret.clone();
        if secret.data.as_ref().is_none_or(BTreeMap::is_empty) {
            // The data was erased. It can be restored only if an earlier version had it.
            repaired.data = Some(self.data.clone()?);
            return Some(repaired);
        }
        self.data.clone_from(&secret.data);
        // The annotation is removed if it lists the data, so that the next apply keeps the data.
        let last_applied = repaired.annotations_mut().remove(LAST_APPLIED)?;
        let last_applied: Secret = serde_json::from_str(&last_applied).ok()?;
        if last_applied.data.is_some() { Some(repaired) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn secret(uid: &str, data: &Value, last_applied: &Value) -> Secret {
        let metadata = json!({"uid": uid, "annotations": {LAST_APPLIED: last_applied.to_string()}});
        serde_json::from_value(json!({"metadata": metadata, "data": data})).unwrap()
    }

    #[test]
    fn an_applied_ca_is_protected_and_returns_unless_the_secret_was_deleted() {
        let keys = json!({"ca.key": "a2V5"});
        let chart = json!({"type": "Opaque"});
        let mut keeper = Keeper::default();
        assert_eq!(keeper.repair(&secret("first", &keys, &chart)), None);

        let applied = secret("first", &keys, &json!({"data": keys}));
        let protected = keeper.repair(&applied).unwrap();
        assert!(protected.annotations().is_empty());
        assert_eq!(protected.data, applied.data);

        assert_eq!(keeper.repair(&secret("first", &Value::Null, &chart)).unwrap().data, applied.data);
        assert_eq!(keeper.repair(&secret("second", &Value::Null, &chart)), None);
    }
}
