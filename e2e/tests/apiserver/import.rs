//! Tests that `kubectl sluice import metallb` reads a real API server, and that the server accepts its output.

use std::process::Command;

use serde_json::json;
use sluice_metallb::RESOURCES;
use sluice_testkit::process::{eventually, program};

use super::PATIENCE;
use super::server::Server;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/metallb/tests/metallb.yaml");

const ROLE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: import}
rules:
- {apiGroups: [metallb.io], resources: ['*'], verbs: [list]}
- {apiGroups: [''], resources: [services], verbs: [list]}
";

fn install_schemaless_crds(server: &Server) {
    for [group, version, kind, plural] in RESOURCES.into_iter().filter(|[group, ..]| !group.is_empty()) {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": [{"name": version, "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
            },
        });
        server.cluster.apply(&definition.to_string()).unwrap();
    }
    server.kubectl(&["wait", "--for=condition=Established", "--timeout=30s", "crd", "--all"]);
}

mod slow {
    use super::*;

    #[test]
    fn metallb_is_imported_with_only_the_list_permission() {
        let server = Server::start("slim");
        let kubeconfig = server
            .cluster
            .kubeconfig_of("other", &server.token("other", &[]), server.directory.path())
            .unwrap();
        let import = |more: &[&str]| {
            let mut command = Command::new(program("kubectl-sluice").unwrap());
            command.args(["import", "metallb", "--kubeconfig"]).arg(&kubeconfig).args(more);
            let output = command.output().unwrap();
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
        };
        let [_, error] = import(&[]);
        assert!(error.contains("you may not list ipaddresspools"), "{error}");

        server.cluster.apply(ROLE).unwrap();
        server.kubectl(&[
            "create",
            "clusterrolebinding",
            "import",
            "--clusterrole=import",
            "--serviceaccount=sluice-system:other",
        ]);
        eventually(PATIENCE, || Ok(import(&[])[1].contains("found no IPAddressPool").then_some(()))).unwrap();

        install_schemaless_crds(&server);
        server.kubectl(&["create", "namespace", "metallb-system"]);
        server.kubectl(&["apply", "-f", SAMPLE]);
        let printed = import(&[]);
        assert_eq!(printed, import(&["-f", SAMPLE]));
        server.cluster.apply(&printed[0]).unwrap();
        let pool = server.cluster.object("xdpaddresspool", "public").unwrap();
        assert_eq!(pool["spec"]["bgp"]["peers"], json!(["tor"]));
    }
}
