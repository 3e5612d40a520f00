//! Checks the chart's pods against the path rules of containerd's default AppArmor profile.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{find, render};

/// The profile denies writes below /sys except in /sys/fs/cgroup, and in most of /proc. All of /proc counts as denied here.
fn denies_writes(path: &Path) -> bool {
    path.starts_with("/proc") || (path.starts_with("/sys") && !path.starts_with("/sys/fs/cgroup"))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the container's writable mounts and every absolute path in its arguments and environment.
fn paths(container: &Value) -> Vec<&Path> {
    let mounts = items(&container["volumeMounts"]).filter(|mount| mount["readOnly"] != true);
    let variables = items(&container["env"]).map(|variable| &variable["value"]);
    let words = mounts.map(|mount| &mount["mountPath"]).chain(items(&container["args"])).chain(variables);
    let values = words.filter_map(Value::as_str).filter_map(|word| word.rsplit('=').next());
    values.map(Path::new).filter(|path| path.is_absolute()).collect()
}

/// The pods that `kubectl sluice detach` creates copy the agent's mounts and paths, so they are covered as well.
#[test]
fn no_pod_writes_where_the_default_profile_denies_it() {
    let objects = render(&["agent.readinessTaint=true", "operator.replicas=3"]).unwrap();
    let pods: Vec<&Value> =
        objects.iter().filter_map(|object| object.pointer("/spec/template/spec")).collect();
    assert_eq!(pods.len(), 5, "agent, operator, their image checks and the uninstall hook");
    for pod in pods {
        for container in items(&pod["containers"]).chain(items(&pod["initContainers"])) {
            let denied: Vec<&Path> =
                paths(container).into_iter().filter(|path| denies_writes(path)).collect();
            assert!(denied.is_empty(), "{} uses {denied:?}", container["name"]);
        }
    }
}

/// Returns the host directory behind the agent's `--bpffs`.
fn pins_on_host(settings: &[&str]) -> PathBuf {
    let objects = render(settings).unwrap();
    let pod = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"]["spec"];
    let agent = &pod["containers"][0];
    let pins =
        items(&agent["args"]).find_map(|argument| argument.as_str()?.strip_prefix("--bpffs=")).unwrap();
    let [mount, volume] = [&agent["volumeMounts"], &pod["volumes"]]
        .map(|list| items(list).find(|item| item["name"] == "bpffs").unwrap());
    let relative = Path::new(pins).strip_prefix(mount["mountPath"].as_str().unwrap()).unwrap();
    Path::new(volume["hostPath"]["path"].as_str().unwrap()).join(relative)
}

/// An upgraded agent must find the pins of the agent that it replaces.
#[test]
fn pins_keep_their_path_on_the_host() {
    assert_eq!(pins_on_host(&[]), Path::new("/sys/fs/bpf/sluice"));
    assert_eq!(pins_on_host(&[r#"agent.bpffsPath="/run/bpf""#]), Path::new("/run/bpf/sluice"));
}
