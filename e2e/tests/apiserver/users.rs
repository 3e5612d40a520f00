//! Tests the permissions of CLI users with and without the chart's user role, and that agents have none.

use etherparse::PacketBuilder;
use sluice_proto::v1::{DropSample, SampleBatch};
use sluice_testkit::process::eventually;
use tonic::{Code, Status};

use super::agent::{Agent, Stream};
use super::server::{Operator, Server};
use super::watcher::Watcher;
use super::{BALANCER, PATIENCE};

/// `ann` has the chart's view and capture roles everywhere. `tom` has the view role in one namespace, and `eve` has no role.
const USERS: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: ann, namespace: sluice-system}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: tom, namespace: sluice-system}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: eve, namespace: sluice-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: ann-payloads}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sluice-capture}
subjects: [{kind: ServiceAccount, name: ann, namespace: sluice-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: ann-sluice}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sluice-view}
subjects: [{kind: ServiceAccount, name: ann, namespace: sluice-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tom-sluice, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sluice-view}
subjects: [{kind: ServiceAccount, name: tom, namespace: sluice-system}]
";

/// The drops come from a cluster-scoped filter and from a balancer in the namespace `default`.
pub fn users_see_only_drops_of_policies_they_may_list(
    server: &Server,
    operator: &Operator,
    agent: &Agent<'_>,
    stream: &mut Stream,
) {
    server.cluster.apply(USERS).unwrap();
    server.cluster.apply(BALANCER).unwrap();
    server.wait_for_condition("xdploadbalancer/shop", "NoNodes");
    let watch = |user: &str| Watcher::with_token(operator, &server.token(user, &[]));

    let refused = |user: &str| watch(user).map(drop).expect_err(user);
    assert_refused(
        &refused("eve"),
        Code::PermissionDenied,
        "system:serviceaccount:sluice-system:eve may list no kind of policy, such as xdpfilters.sluice.dev",
    );
    let stranger = Watcher::with_token(operator, "no token at all").map(drop).expect_err("an invalid token");
    assert_refused(&stranger, Code::Unauthenticated, "the API server rejected this token");

    // A new binding can take effect with a short delay.
    let admitted = |user: &str| {
        let watcher = eventually(PATIENCE, || Ok(watch(user).ok()));
        watcher.unwrap_or_else(|error| panic!("{user}: {error:#}\n{}", operator.log()))
    };
    let [mut ann, mut tom] = ["ann", "tom"].map(admitted);
    agent.send_samples(stream, samples(server));
    let seen = [&mut ann, &mut tom].map(|watcher| {
        let batch = watcher.next();
        let packet = batch.drops[0].sample.clone().unwrap().packet;
        let policies: Vec<String> = batch.drops.into_iter().map(|drop| drop.policy).collect();
        (batch.node, policies, batch.suppressed, packet)
    });
    let of = |policies: &[&str], suppressed, packet: &[u8]| {
        let policies = policies.iter().map(|&policy| policy.to_owned()).collect::<Vec<_>>();
        ("node-a".to_owned(), policies, suppressed, packet.to_vec())
    };
    assert_eq!(
        seen,
        [of(&["nowhere", "shop"], 9, &datagram()), of(&["shop"], 0, &datagram()[..UDP_END])],
        "totals need permission to list nodes, and payloads need permission to capture"
    );
    server.kubectl(&["delete", "xdploadbalancer", "shop"]);
}

/// The length of the Ethernet, IPv4 and UDP headers.
const UDP_END: usize = 42;

fn datagram() -> Vec<u8> {
    let headers = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4([192, 0, 2, 1], [192, 0, 2, 2], 64);
    let mut frame = Vec::new();
    headers.udp(4000, 161).write(&mut frame, b"secret").unwrap();
    frame
}

fn samples(server: &Server) -> SampleBatch {
    let sample = |(kind, name)| {
        let object = server.cluster.object(kind, name).unwrap();
        let policy_uid = object["metadata"]["uid"].as_str().unwrap().to_owned();
        DropSample { policy_uid, packet: datagram(), ..DropSample::default() }
    };
    let samples = [("xdpfilter", "nowhere"), ("xdploadbalancer", "shop")].map(sample);
    SampleBatch { samples: samples.into(), suppressed: 9, ..SampleBatch::default() }
}

fn assert_refused(status: &Status, code: Code, words: &str) {
    assert_eq!(status.code(), code, "{status}");
    assert!(status.message().contains(words), "{status}");
}

/// Checks `kubectl auth can-i --list`, and also tries to list every resource that the API server offers.
pub fn an_agents_account_reads_nothing(server: &Server) {
    let as_account = |account: &str| {
        let file =
            server.cluster.kubeconfig_of(account, &server.token(account, &[]), server.directory.path());
        format!("--kubeconfig={}", file.unwrap().display())
    };
    // kubectl runs in the API server's network namespace.
    let here = "--server=https://127.0.0.1";
    let [agent, stranger] = ["sluice-agent", "other"].map(as_account);
    let rights = |account: &str| server.kubectl(&[account, here, "auth", "can-i", "--list", "--no-headers"]);
    assert_eq!(rights(&agent), rights(&stranger), "agents have only the default permissions");

    let kinds = server.kubectl(&["api-resources", "--verbs=list", "--output=name"]);
    let kinds: Vec<&str> = kinds.split_whitespace().collect();
    assert!(
        ["secrets", "nodes", "xdpfilters.sluice.dev"].iter().all(|kind| kinds.contains(kind)),
        "{kinds:?}"
    );
    let get = [&agent, here, "get", &kinds.join(","), "--all-namespaces"];
    let answer = server.cluster.kubectl_command(&get).output().unwrap();
    let (said, refused) = (String::from_utf8_lossy(&answer.stdout), String::from_utf8_lossy(&answer.stderr));
    let is_refused = |kind: &&str| {
        let name = kind.split('.').next().unwrap_or(kind);
        refused.contains(&format!("cannot list resource \"{name}\""))
    };
    let unrefused: Vec<_> =
        kinds.iter().filter(|kind| **kind != PUBLIC_RESOURCE && !is_refused(kind)).collect();
    assert!(said.is_empty() && unrefused.is_empty(), "{unrefused:?}: {said}\n{refused}");
}

/// CA certificates, which every account may read.
const PUBLIC_RESOURCE: &str = "clustertrustbundles.certificates.k8s.io";
