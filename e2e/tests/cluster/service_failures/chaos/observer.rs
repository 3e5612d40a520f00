//! Watches Services, pods and filters with kubectl, and writes their changes to the journal.

use std::io::BufReader;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::Cluster;

use super::journal::{Journal, NEVER, Pod, Target};

/// The watches, or `None` once they have been stopped.
type Watches = Arc<Mutex<Option<Vec<Child>>>>;
/// Handles an object, and whether it was deleted.
type Handler = fn(&Journal, &Value, bool);

pub struct Observer(Watches);

impl Observer {
    pub fn start(cluster: &Cluster, journal: &Journal) -> Observer {
        let watches: Watches = Arc::new(Mutex::new(Some(Vec::new())));
        let handlers: [(&str, Handler); 3] = [("services", service), ("pods", pod), ("xdpfilters", filter)];
        for (kind, handler) in handlers {
            let arguments =
                ["get", kind, "--namespace=lan", "--watch", "--output-watch-events", "--output=json"];
            let (command, journal, watches) =
                (cluster.kubectl_command(&arguments), journal.clone(), watches.clone());
            spawn(move || {
                follow(command, &watches, |event| {
                    handler(&journal, &event["object"], event["type"] == "DELETED")
                })
            });
        }
        Observer(watches)
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        for mut watch in self.0.lock().unwrap().take().into_iter().flatten() {
            _ = (watch.kill(), watch.wait());
        }
    }
}

/// Starts the watch again whenever the API server ends it.
fn follow(mut command: Command, watches: &Watches, handle: impl Fn(&Value)) {
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    loop {
        let events = {
            let mut running = watches.lock().unwrap();
            let Some(running) = running.as_mut() else { return };
            running.push(command.spawn().unwrap());
            running.last_mut().unwrap().stdout.take().unwrap()
        };
        serde_json::Deserializer::from_reader(BufReader::new(events))
            .into_iter()
            .map_while(Result::ok)
            .for_each(|event| handle(&event));
        sleep(Duration::from_secs(1));
    }
}

fn condition<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|one| one["type"] == name).unwrap_or(&Value::Null)
}

fn service(journal: &Journal, service: &Value, is_deleted: bool) {
    let (name, ready) =
        (service["metadata"]["name"].as_str().unwrap(), condition(service, "sluice.dev/Ready"));
    let Some(vip) = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().filter(|_| !is_deleted)
    else {
        return;
    };
    if name == "a-rival" {
        return;
    }
    let (now, is_ready) = (journal.now(), ready["status"] == "True");
    let mut entries = journal.write();
    let changes = entries.readiness.entry(name.to_owned()).or_default();
    let has_changed = changes.last().is_none_or(|(_, was_ready)| *was_ready != is_ready);
    if has_changed {
        changes.push((now, is_ready));
        entries.notes.push((now, format!("Service {name}: Ready {} {}", ready["status"], ready["message"])));
    }
    for port in service["spec"]["ports"].as_array().unwrap() {
        let number = |field: &str| port[field].as_u64().unwrap() as u16;
        let (vip, node_port) = (SocketAddr::new(vip.parse().unwrap(), number("port")), number("nodePort"));
        // A port that is added again gets another node port.
        match entries.targets.iter_mut().find(|target| (target.vip, target.node_port) == (vip, node_port)) {
            Some(target) if is_ready && has_changed => target.ready = target.ready.min(now),
            Some(_) => {}
            None => entries.targets.push(Target {
                service: name.to_owned(),
                vip,
                node_port,
                is_local: service["spec"]["externalTrafficPolicy"] == "Local",
                from: now,
                ready: if is_ready && has_changed { now } else { NEVER },
                until: NEVER,
            }),
        }
    }
}

fn pod(journal: &Journal, pod: &Value, is_deleted: bool) {
    let (Some(name), Some(node)) = (pod["metadata"]["name"].as_str(), pod["spec"]["nodeName"].as_str())
    else {
        return;
    };
    let (now, mut entries) = (journal.now(), journal.write());
    if !entries.pods.contains_key(name) {
        entries.pods.insert(name.to_owned(), Pod { node: node.to_owned(), scheduled: now, deleted: NEVER });
        entries.notes.push((now, format!("pod {name} is on {node}")));
    }
    let known = entries.pods.get_mut(name).unwrap();
    if known.deleted == NEVER && (is_deleted || pod["metadata"]["deletionTimestamp"].is_string()) {
        known.deleted = now;
        entries.notes.push((now, format!("pod {name} on {node} terminates")));
    }
}

fn filter(journal: &Journal, filter: &Value, _is_deleted: bool) {
    let stalled = condition(filter, "Stalled");
    if filter["metadata"]["name"] == "committed" && stalled["status"] == "True" {
        journal.write().stalls.push((journal.now(), format!("XdpFilter committed: {}", stalled["reason"])));
    }
}
