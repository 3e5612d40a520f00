//! Tests that each of the operator's RBAC permissions is necessary by removing one at a time.
//!
//! The API server must then deny the corresponding request, and the operator must report the denial.

use serde_json::{Value, json};
use sluice_e2e::harness::client_certificate::ClientCertificate;
use sluice_proto::v1::{Drift, Report};
use sluice_testkit::process::eventually;

use super::agent::{Agent, Stream};
use super::certificates::list_nodes;
use super::mitigations::{NO_NODE, leave_stray};
use super::rbac_audit::{WITH_APPLY, refused};
use super::roles::{Permission, Roles};
use super::server::{NAMESPACE, Operator, Server};
use super::status_writes::wait_for;
use super::switch::Switch;
use super::watcher::Watcher;
use super::{AUDIENCE, PATIENCE, services, taint};

pub fn each_permission_is_required(server: &Server, operator: Operator) {
    let mut roles = Roles::read(server);
    let (read, done): (Vec<Permission>, Vec<Permission>) =
        roles.lines().into_iter().partition(is_read_at_the_start);
    assert!(
        read.len() == 31 && done.len() == 25,
        "the permissions changed: update these counts and `exercise`"
    );
    each_is_required_at_runtime(&mut roles, &done, server, &operator);
    drop(operator);
    for line in read {
        roles.without(&line);
        if line.verb == "delete" {
            leave_stray(server);
        }
        let operator = server.start_operator();
        wait_until_reported(&line, || operator.log());
        wait_until_refused(server, &line);
    }
    roles.restore();
}

fn each_is_required_at_runtime(
    roles: &mut Roles<'_>,
    lines: &[Permission],
    server: &Server,
    operator: &Operator,
) {
    let agent = Agent::at(operator);
    let mut world = World::new(server, operator, &agent);
    for line in lines {
        roles.without(line);
        world.exercise(line);
        wait_until_refused(server, line);
    }
    roles.restore();
    // The operator retries the denied write once it has the permission again.
    let node = server
        .cluster
        .wait_for("node", "node-b", PATIENCE, |node| taint::keys(node).any(|key| key == taint::KEY));
    node.unwrap_or_else(|error| panic!("{error:#}\n{}", operator.log()));
}

/// These permissions need a restart to test: an open watch outlives its permission, the operator lists only once, and it polls rarely.
fn is_read_at_the_start(line: &Permission) -> bool {
    (["list", "watch"].contains(&line.verb.as_str()) && line.resource != "configmaps")
        || line.resource == "felixconfigurations"
        || line.to_string() == "delete sluice.dev/xdpmitigations"
}

/// Waits for the API server's error message, which names the missing permission.
///
/// A restarted operator deletes nothing until the agents that it knows have connected or are overdue.
fn wait_until_reported(line: &Permission, mut said: impl FnMut() -> String) {
    let words = format!("cannot {} resource \"{}\"", line.verb, line.resource);
    // Logs are JSON, in which a quotation mark is escaped.
    let found = eventually(4 * PATIENCE, || Ok(said().replace('\\', "").contains(&words).then_some(())));
    found.unwrap_or_else(|_| panic!("{line}: no message contains '{words}':\n{}", said()));
}

fn wait_until_refused(server: &Server, line: &Permission) {
    let request = if WITH_APPLY.contains(&line.to_string().as_str()) {
        format!("patch sluice.dev/{}", line.resource)
    } else {
        line.to_string()
    };
    let found = eventually(PATIENCE, || Ok(refused(server).contains(&request).then_some(())));
    found.unwrap_or_else(|_| panic!("{line} was not refused, only {:?}", refused(server)));
}

/// Provokes the operator's API requests.
struct World<'a> {
    server: &'a Server,
    operator: &'a Operator,
    agent: &'a Agent<'a>,
    /// The stream of a node that has reported drift once.
    meddled: Stream,
}

impl World<'_> {
    fn new<'a>(server: &'a Server, operator: &'a Operator, agent: &'a Agent<'a>) -> World<'a> {
        let meddled = join(server, agent, "meddled");
        server.wait_for_condition("xdpnode/meddled", "Connected");
        let mut world = World { server, operator, agent, meddled };
        world.report_drift(1);
        wait_for(server, "meddled", "DriftRepaired", 1);
        world
    }

    /// Provokes a request that needs this permission, and waits until the operator reports the denial.
    fn exercise(&mut self, line: &Permission) {
        let server = self.server;
        match line.to_string().as_str() {
            "patch sluice.dev/xdpfilters/status" => make(server, "XdpFilter", "unwritten", FILTER),
            "create events.k8s.io/events" => make(server, "XdpFilter", "untold", FILTER),
            "patch sluice.dev/xdploadbalancers/status" => {
                make(server, "XdpLoadBalancer", "unwritten", BALANCER)
            }
            "create sluice.dev/xdploadbalancers" => services::apply(server, "unmade", json!({})),
            "patch /services/status" => services::apply(server, "unwritten", json!({})),
            "update sluice.dev/xdploadbalancers" => {
                services::serve(server, "edited");
                services::apply(server, "edited", json!({"ports": [{"port": 81}]}));
            }
            "delete sluice.dev/xdploadbalancers" => {
                services::serve(server, "deleted");
                server.kubectl(&["delete", "service", "deleted"]);
            }
            "patch sluice.dev/xdpaddresssets/status" => make(server, "XdpAddressSet", "unwritten", SET),
            "patch sluice.dev/xdpprotections/status" => make(server, "XdpProtection", "idle-too", PROTECTION),
            "patch sluice.dev/xdpaddresspools/status" => {
                make(server, "XdpAddressPool", "unwritten", "addresses: [198.19.0.1]")
            }
            "patch sluice.dev/xdpbgppeers/status" => make(server, "XdpBgpPeer", "unwritten", BGP_PEER),
            "create sluice.dev/xdpmitigations" => return self.flood(line, "unmade", 11),
            "patch sluice.dev/xdpmitigations" => return self.flood(line, "unapplied", 12),
            "patch sluice.dev/xdpmitigations/status" => return self.flood(line, "unwritten", 13),
            "create sluice.dev/xdpnodes" => drop(join(server, self.agent, "unmade")),
            "patch sluice.dev/xdpnodes" => drop(join(server, self.agent, "unapplied")),
            "patch sluice.dev/xdpnodes/status" => drop(join(server, self.agent, "unwritten")),
            "delete sluice.dev/xdpnodes" => {
                // The operator creates it now that it has that permission again.
                server.cluster.wait_for("xdpnode", "unmade", PATIENCE, |_| true).unwrap();
                server.kubectl(&["delete", "node", "unmade"]);
            }
            "patch events.k8s.io/events" => self.report_drift(2),
            // The node is unreachable, so the operator restores the taint.
            "patch /nodes" => _ = server.kubectl(&["taint", "node", "node-b", &format!("{}-", taint::KEY)]),
            "create authentication.k8s.io/tokenreviews" => {
                let said = self.agent.enroll(&server.token_of_pod("agent-b", &[AUDIENCE])).map(drop);
                let said = said.expect_err("enrollment needs a TokenReview");
                return wait_until_reported(line, || said.message().to_owned());
            }
            "create authorization.k8s.io/subjectaccessreviews" => {
                let said = Watcher::with_token(self.operator, &server.token("ann", &[])).map(drop);
                let said = said.expect_err("watching drops needs a SubjectAccessReview");
                return wait_until_reported(line, || said.message().to_owned());
            }
            "get /configmaps" => {
                let user = ClientCertificate::of_administrator(&server.cluster);
                let error =
                    || list_nodes(self.operator, &user, None).err().map(|status| status.message().to_owned());
                return wait_until_reported(line, || error().unwrap_or_default());
            }
            "list /configmaps" | "watch /configmaps" => return self.read_list(&line.verb),
            other => panic!("no step exercises {other}"),
        }
        wait_until_reported(line, || self.operator.log());
    }

    /// Floods a new protection until the operator reports that it lacks the permission.
    fn flood(&self, line: &Permission, name: &str, subnet: u8) {
        let switch = Switch::protected(self.server, self.operator, name, subnet, NO_NODE);
        switch.flood();
        wait_until_reported(line, || self.operator.log());
    }

    fn report_drift(&mut self, count: u64) {
        let (what, place) = ("program_detached".into(), "eth0".into());
        let drift = Drift { what, place, repaired: true, count, age_ms: 0 };
        self.agent.report(&mut self.meddled, Report { drift: vec![drift], ..Report::default() });
    }

    /// Creates a set that refers to a new ConfigMap, which makes the operator list and watch it.
    fn read_list(&self, name: &str) {
        let spec = format!("configMaps: [{{namespace: lists, name: {name}}}]");
        make(self.server, "XdpAddressSet", name, &spec);
        let says = |set: &Value| {
            set["status"]["error"]
                .as_str()
                .is_some_and(|error| error.contains("RBAC does not allow the operator to read it"))
        };
        self.server.cluster.wait_for("xdpaddressset", name, PATIENCE, says).unwrap();
    }
}

const FILTER: &str = "nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}";
const PROTECTION: &str = "nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}, \
                          targets: {cidrs: [198.18.0.0/24]}";
const BGP_PEER: &str =
    "address: 192.0.2.1, asn: 64512, localAsn: 64513, nodeSelector: {matchLabels: {role: none}}";
const SET: &str = "entries: [{cidr: 203.0.113.0/24}]";
const BALANCER: &str = "nodeSelector: {matchLabels: {role: none}}, interfaces: {names: [eth0]}, addresses: [203.0.113.8], \
                        ports: [{name: http, protocol: TCP, port: 80}], backends: {static: [{address: 192.0.2.11}]}";

fn make(server: &Server, kind: &str, name: &str, spec: &str) {
    let object = format!(
        "{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    );
    server.cluster.apply(&object).unwrap();
}

/// Creates a new node and connects its agent.
fn join(server: &Server, agent: &Agent<'_>, name: &str) -> Stream {
    let spec = json!({"serviceAccountName": "sluice-agent", "nodeName": name, "containers": [{"name": "agent", "image": "none"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    server.cluster.apply(&format!("{node}\n---\n{pod}")).unwrap();
    let identity = agent.enroll(&server.token_of_pod(name, &[AUDIENCE])).unwrap();
    agent.sync(&identity, name).unwrap()
}
