//! Tests how `kubectl sluice block` and `unblock` edit their objects in a real API server.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use sluice_testkit::process::program;

use super::server::Server;

mod slow {
    use super::*;

    #[test]
    fn a_list_that_outgrows_its_set_continues_in_others() {
        let server = Server::start("slbp");
        let binding = ["create", "clusterrolebinding", "other", "--clusterrole=cluster-admin"];
        server.kubectl(&[&binding[..], &["--serviceaccount=sluice-system:other"]].concat());
        let kubeconfig = server
            .cluster
            .kubeconfig_of("other", &server.token("other", &[]), server.directory.path())
            .unwrap();
        let run = |line: &str| {
            let mut command = Command::new(program("kubectl-sluice").unwrap());
            let output = command
                .args(line.split(' '))
                .args(["-o", "json", "--kubeconfig"])
                .arg(&kubeconfig)
                .output()
                .unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
        };
        let blocked = || run("blocked")["blocked"].as_array().unwrap().len();
        let list = server.directory.path().join("list.txt");
        std::fs::write(&list, (1..=6_000).map(|host| format!("2001:db8::{host}\n")).collect::<String>())
            .unwrap();
        run("block 2001:db8::1 192.0.2.7 --force --timeout 0s");
        run(&format!("block -f {} --for 1h --force --timeout 0s", list.display()));
        assert_eq!(blocked(), 6_001);
        let main = server.cluster.object("xdpaddressset", "sluice-blocked").unwrap();
        assert_eq!(main["spec"]["sets"], serde_json::json!(["sluice-blocked-01", "sluice-blocked-13"]));
        run("unblock --all --timeout 0s");
        assert_eq!(blocked(), 0);
    }

    mod alone {
        use super::*;

        #[test]
        fn two_hundred_callers_at_once_lose_nothing() {
            let server = Server::start("slbk");
            let binding = ["create", "clusterrolebinding", "other", "--clusterrole=cluster-admin"];
            server.kubectl(&[&binding[..], &["--serviceaccount=sluice-system:other"]].concat());
            let kubeconfig = server
                .cluster
                .kubeconfig_of("other", &server.token("other", &[]), server.directory.path())
                .unwrap();
            // This API server has no operator pod that could check addresses or confirm them.
            let run_all = |lines: Vec<String>| {
                let spawn = |line: &String| {
                    let mut command = Command::new(program("kubectl-sluice").unwrap());
                    command.args(line.split(' ')).args(["--timeout", "0s", "--kubeconfig"]).arg(&kubeconfig);
                    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
                };
                for child in lines.iter().map(spawn).collect::<Vec<_>>() {
                    let output = child.wait_with_output().unwrap();
                    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                }
                let set = server.cluster.object("xdpaddressset", "sluice-blocked").unwrap();
                let entries = set["spec"]["entries"].as_array().unwrap().iter();
                entries.map(|entry| entry["cidr"].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>()
            };
            let host = |number: u32| format!("2001:db8::{number}/128");
            let block = |number| format!("block {} --for 1h --reason test --force", host(number));
            assert_eq!(run_all((1..=200).map(block).collect()), (1..=200).map(host).collect());
            let mixed = |number| [format!("unblock {}", host(number)), block(number + 200)];
            assert_eq!(run_all((1..=100).flat_map(mixed).collect()), (101..=300).map(host).collect());
            let filter = server.cluster.object("xdpfilter", "sluice-blocked").unwrap();
            assert_eq!(filter["spec"]["rules"][0]["match"]["sources"]["sets"][0], "sluice-blocked");
        }
    }
}
