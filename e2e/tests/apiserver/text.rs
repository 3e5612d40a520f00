//! Sends awkward but ordinary text through the commands that store text, in a cluster and in directory mode.

use std::ffi::OsStr;
use std::process::Command;

use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_testkit::process::program;

use super::server::Server;

const TEXTS: [&str; 17] = [
    "too fast",
    "rate > 5k",
    "<script> & more",
    r#"said "hi" and 'bye'"#,
    r"C:\temp\new \u0041",
    "100% of $HOME %s",
    "{{ .Values }} [a, b]",
    "key: value # note",
    "--force",
    "- item",
    "Büro à Zürich",
    "攻撃 🔥",
    "line\u{2028}break",
    "null",
    "yes",
    "007",
    "1e3",
];
const ADDRESS: &str = "198.51.100.9";

/// The flags that select where the CLI keeps the block list.
struct BlockList<'a>(&'a [&'a OsStr]);

impl BlockList<'_> {
    fn run(&self, arguments: &[&str]) -> Value {
        let mut command = Command::new(program("kubectl-sluice").unwrap());
        let output = command.args(arguments).args(["-o", "json"]).args(self.0).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn block(&self, reason: &str) {
        self.run(&["block", ADDRESS, "--reason", reason, "--force", "--timeout", "0s"]);
    }

    /// Returns the reasons in sorted order.
    fn reasons(&self) -> Vec<String> {
        let list = self.run(&["blocked"]);
        let blocks = list["blocked"].as_array().unwrap();
        let mut reasons =
            Vec::from_iter(blocks.iter().map(|block| block["reason"].as_str().unwrap().to_owned()));
        reasons.sort();
        reasons
    }

    /// Blocks one address for every reason, renews a block, and lifts each by its reason.
    fn assert_keeps_every_text(&self) {
        for text in TEXTS {
            self.block(text);
        }
        self.block("rate > 5k");
        let mut expected = TEXTS.map(|text| printable(text).into_owned());
        expected.sort();
        assert_eq!(self.reasons(), expected);

        for text in TEXTS {
            self.run(&["unblock", ADDRESS, "--reason", text, "--timeout", "0s"]);
        }
        assert_eq!(self.reasons(), Vec::<String>::new());
    }
}

#[test]
fn any_text_is_stored_and_removed_in_a_cluster() {
    let server = Server::start("sltx");
    let binding = ["create", "clusterrolebinding", "other", "--clusterrole=cluster-admin"];
    server.kubectl(&[&binding[..], &["--serviceaccount=sluice-system:other"]].concat());
    let token = server.token("other", &[]);
    let kubeconfig = server.cluster.kubeconfig_of("other", &token, server.directory.path()).unwrap();
    let list = BlockList(&["--kubeconfig".as_ref(), kubeconfig.as_os_str()]);
    list.assert_keeps_every_text();

    // Other programs store text unescaped, and may write null for an absent field.
    let mut entries = Vec::from_iter(TEXTS.map(|text| json!({"cidr": ADDRESS, "comment": text})));
    entries.push(json!({"cidr": ADDRESS, "comment": null, "expiresAt": null}));
    let patch = json!([{"op": "add", "path": "/spec/entries", "value": entries}]).to_string();
    server.kubectl(&["patch", "xdpaddressset", "sluice-blocked", "--type=json", "--patch", &patch]);
    list.run(&["unblock", ADDRESS, "--timeout", "0s"]);
    assert_eq!(list.reasons(), Vec::<String>::new());

    let rule = |(index, text)| json!({"name": format!("rule-{index}"), "action": "Count", "comment": text});
    let rules = Value::from_iter(TEXTS.into_iter().enumerate().map(rule));
    let patch = json!({"spec": {"rules": rules}}).to_string();
    server.kubectl(&["patch", "xdpfilter", "sluice-blocked", "--type=merge", "--patch", &patch]);
    assert_eq!(server.cluster.object("xdpfilter", "sluice-blocked").unwrap()["spec"]["rules"], rules);
}

#[test]
fn any_text_is_stored_and_removed_in_a_directory() {
    let policies = tempfile::tempdir().unwrap();
    let data = tempfile::tempdir().unwrap();
    let flags =
        ["--policies".as_ref(), policies.path().as_os_str(), "--data".as_ref(), data.path().as_os_str()];
    BlockList(&flags).assert_keeps_every_text();
}
