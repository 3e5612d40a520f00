//! Checks whether the operator can get a volume. No I/O.

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::ResourceExt;

use super::facts::Facts;
use super::outcome::{CheckResult, Verdict, abbreviated_list, passed, problem};

const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Provisioners that Kubernetes no longer includes, with the CSI drivers that serve their classes.
const MIGRATED: [(&str, &str); 7] = [
    ("kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("kubernetes.io/azure-file", "file.csi.azure.com"),
    ("kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("kubernetes.io/portworx-volume", "pxd.portworx.com"),
    ("kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com"),
];

pub fn storage(facts: &Facts) -> CheckResult {
    match facts.operator.as_ref()? {
        Some(operator) => check_claims(facts, operator.wanted),
        None => check_storage_classes(facts),
    }
}

/// Predicts whether an operator that is not installed yet will get a volume.
fn check_storage_classes(facts: &Facts) -> CheckResult {
    let classes = facts.storage_classes.as_ref()?;
    let needs_drivers = classes.iter().any(|class| csi_driver(class).is_some());
    let drivers = if needs_drivers { &facts.csi_drivers.as_ref()?[..] } else { &[] };
    let usable = classes.iter().filter(|class| missing_driver(class, drivers).is_none());
    let usable: Vec<String> = usable.map(ResourceExt::name_any).collect();
    let choice = if usable.is_empty() {
        "a new StorageClass".to_owned()
    } else {
        format!("one of {}", abbreviated_list(&usable))
    };

    let fix = format!(
        "set the Helm value operator.persistence.enabled to false, or operator.persistence.storageClass to {choice}"
    );
    let is_default = |class: &&StorageClass| {
        class.annotations().get(DEFAULT_CLASS_ANNOTATION).is_some_and(|value| value == "true")
    };

    // Kubernetes uses the newest of several default classes.
    let default = classes.iter().filter(is_default).max_by_key(|class| class.creation_timestamp());
    // Without a default class, a missing driver matters only if no class is usable.
    let judged_class = if default.is_none() && usable.is_empty() { classes.first() } else { default };
    if let Some(class) = judged_class
        && let Some(driver) = missing_driver(class, drivers)
    {
        let message = format!(
            "the StorageClass {} needs the CSI driver {driver}, which is not registered",
            class.name_any()
        );
        return problem(Verdict::Warning, message, format!("install that driver, or {fix}"));
    }

    match default {
        Some(class)
            if class.provisioner == NO_PROVISIONER && !has_free_volume(class, facts.volumes.as_ref()?) =>
        {
            let message = format!(
                "the default StorageClass {} has no provisioner and no free volume",
                class.name_any()
            );
            let fix = "create a PersistentVolume of 1 GiB in that class, or set the Helm value \
                       operator.persistence.storageClass to another class";
            problem(Verdict::Warning, message, fix)
        }
        Some(class) => passed(format!("the default StorageClass is {}", class.name_any())),
        None => passed(format!("a single operator needs no default StorageClass if you {fix}")),
    }
}

/// A volume that is still bound to the claim of an uninstalled operator counts as free, because the new operator reuses it.
fn has_free_volume(class: &StorageClass, volumes: &[PersistentVolume]) -> bool {
    volumes.iter().any(|volume| {
        let Some(spec) = &volume.spec else { return false };
        let claim = spec.claim_ref.as_ref().and_then(|claim| claim.name.as_deref());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        spec.storage_class_name == class.metadata.name
            && claim.is_none_or(|name| name.starts_with("data-sluice-operator-"))
            && !matches!(phase, Some("Released" | "Failed"))
    })
}

/// Returns the CSI driver that serves the class. Returns `None` for other provisioners, such as `rancher.io/local-path`, because
/// no object shows whether they run.
fn csi_driver(class: &StorageClass) -> Option<&str> {
    let name = class.provisioner.as_str();
    if let Some((_, driver)) = MIGRATED.iter().find(|(provisioner, _)| *provisioner == name) {
        return Some(driver);
    }
    let is_csi_driver = !name.contains('/') && name.split(['.', '-']).any(|word| word == "csi");
    is_csi_driver.then_some(name)
}

fn missing_driver<'a>(class: &'a StorageClass, drivers: &[CSIDriver]) -> Option<&'a str> {
    let name = csi_driver(class)?;
    let is_registered = drivers.iter().any(|driver| driver.name_any() == name);
    if is_registered { None } else { Some(name) }
}

fn check_claims(facts: &Facts, replicas: i32) -> CheckResult {
    let claims = facts.claims.as_ref()?;
    let unbound = claims
        .iter()
        .find(|claim| claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound"));
    match unbound.map(ResourceExt::name_any) {
        Some(name) => {
            let fix = format!("run `kubectl describe pvc {name} -n {}` for the cause", facts.namespace);
            problem(Verdict::Failed, format!("the claim {name} has no volume"), fix)
        }
        None if claims.is_empty() && replicas <= 1 => passed("a single operator needs no volume"),
        None if claims.is_empty() => problem(
            Verdict::Warning,
            "the replicas have no volumes, so the loss of two pods needs `kubectl sluice recover`",
            "run one replica, or set the Helm values operator.replicas=3 and operator.persistence.enabled=true",
        ),
        None => passed("the operator's volumes are bound"),
    }
}
