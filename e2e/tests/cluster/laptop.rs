//! Installs the chart on a node like those of k3d: it has no BPF file system, and does not share `/sys`.

use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_testkit::process::program;

use super::{NAMESPACE, NODES, address, install};

const NODE: &str = NODES[0];
const CLOSED: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: closed}, \
                      spec: {interfaces: {names: [eth0]}, defaultAction: Drop, allowEstablished: true}}";

mod slow {
    use super::*;

    #[test]
    fn the_chart_mounts_bpffs_and_avoids_a_taken_port() {
        let cluster = Cluster::with_nodes("sllp", &[NODE], &[Release::this().unwrap()]).unwrap();
        let shell = |script| cluster.on_node(NODE, &["/bin/sh", "-ec", script]).unwrap();
        let kubectl = |line: &str| cluster.kubectl(&Vec::from_iter(line.split(' '))).unwrap();
        let cli = |command| {
            let mut cli = Command::new(program("kubectl-sluice").unwrap());
            String::from_utf8(
                cli.args([command, "--kubeconfig"]).arg(&cluster.kubeconfig).output().unwrap().stdout,
            )
            .unwrap()
        };
        shell("mount --make-rprivate /sys; umount /sys/fs/bpf");
        let _taken = cluster.netns(NODE).inside(|| Ok(TcpListener::bind("0.0.0.0:9443")?)).unwrap();
        kubectl(r#"patch node node-a --patch {"spec":{"providerID":"k3s://k3d-demo-server-0"}}"#);
        assert!(cli("check").contains("agent.mountBpffs=true"));

        let values = "--set=image.pullPolicy=Never,operator.persistence.enabled=false,agent.mountBpffs=true,operator.port=9444";
        let flags = ["--namespace", NAMESPACE, "--wait", "--timeout", install::PATIENT_HELM];
        cluster
            .helm(
                &[&["install", "sluice", &install::chart(), "--create-namespace", values], &flags[..]]
                    .concat(),
            )
            .unwrap();
        cluster.apply(CLOSED).unwrap();
        kubectl("wait --for=condition=Ready --timeout=60s xdpfilter/closed");
        assert!(cli("status").contains("closed") && !cli("check").contains("agent.mountBpffs"));

        kubectl("delete pod --namespace=sluice-system --selector=app.kubernetes.io/component=agent");
        let connects =
            |port| TcpStream::connect_timeout(&(address(NODE), port).into(), Duration::from_secs(1)).is_ok();
        assert_eq!(cluster.netns("cp").inside(|| Ok([9443, 9444].map(connects))).unwrap(), [false, true]);
        kubectl("rollout status --namespace=sluice-system --timeout=60s daemonset/sluice-agent");
        assert_eq!(shell("grep -c ' /sys/fs/bpf ' /proc/1/mounts").trim(), "1");
        cluster.helm(&[&["uninstall", "sluice"], &flags[..]].concat()).unwrap();
        assert!(cluster.netns("cp").inside(|| Ok(connects(9443))).unwrap());
    }
}
