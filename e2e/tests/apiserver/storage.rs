//! Tests the chart's check for a default StorageClass, which needs a real API server.

use sluice_e2e::harness::cluster::Cluster;

const CLASS: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: example.com/none
";

const VOLUME: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: by-hand}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /nonexistent}}
";

const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-sluice-operator-0}
spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

mod slow {
    use super::*;

    #[test]
    fn install_without_a_default_storage_class_names_the_value_to_set() {
        let cluster = Cluster::api("slsc").unwrap();
        let install = |settings: &[&str]| {
            let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
            let command = ["install", "sluice", chart, "--dry-run=server", "--set=crds.install=false"];
            cluster.helm(&[&command, settings].concat())
        };
        let fails = |settings: &[&str], classes: &str| {
            let error = format!("{:#}", install(settings).map(drop).unwrap_err());
            let fix =
                format!("--set operator.persistence.storageClass=NAME (classes in this cluster: {classes})");
            assert!(error.contains("no default StorageClass") && error.contains(&fix), "{error}");
        };
        fails(&[], "none");
        install(&["--set=operator.persistence.enabled=false"]).unwrap();
        install(&["--set=operator.persistence.storageClass=-"]).unwrap();

        cluster.apply(CLASS).unwrap();
        fails(&[], "fast");
        install(&["--set=operator.persistence.storageClass=fast"]).unwrap();

        cluster.apply(CLAIM).unwrap();
        install(&[]).expect("the claim of an earlier release is reused");
        cluster.apply(VOLUME).unwrap();
        install(&["--namespace=kube-public"]).expect("a free volume without a class can be bound");
        fails(&["--set=operator.replicas=3"], "fast");

        let default = "storageclass.kubernetes.io/is-default-class=true";
        cluster.kubectl(&["annotate", "storageclass", "fast", default]).unwrap();
        install(&["--set=operator.replicas=3"]).unwrap();
    }
}
