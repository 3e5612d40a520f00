//! Compares the operator's RBAC permissions with its requests in the API server's audit log.

use std::collections::BTreeSet;

use serde_json::Value;
use sluice_testkit::process::eventually;

use super::PATIENCE;
use super::roles::Roles;
use super::server::{NAMESPACE, Server};

/// Each entry is a verb, a group and a resource, such as `list sluice.dev/xdpfilters`.
type Permissions = BTreeSet<String>;

/// A server-side apply needs these permissions to create an object, but the audit log shows only the patch.
pub const WITH_APPLY: [&str; 2] = ["create sluice.dev/xdpmitigations", "create sluice.dev/xdpnodes"];

/// Checks that the operator used exactly the granted permissions, and that the test provoked every denied request.
pub fn each_permission_is_used(server: &Server) {
    let mut granted: Permissions = Roles::read(server).lines().iter().map(ToString::to_string).collect();
    for right in WITH_APPLY {
        assert!(granted.remove(right), "{right}");
    }
    assert!(granted.len() > 20 && granted.contains("patch sluice.dev/xdpfilters/status"), "{granted:?}");
    let all_used = || {
        let used = requests(server).into_iter().filter(|(_, refused)| !refused).map(|(right, _)| right);
        let used: Permissions = used.collect();
        let idle: Vec<_> = granted.difference(&used).cloned().collect();
        anyhow::ensure!(idle.is_empty(), "granted and never used: {idle:?}");
        assert!(used.is_subset(&granted), "used but not granted: {:?}", used.difference(&granted));
        Ok(Some(()))
    };
    // The audit log lags behind the responses.
    eventually(PATIENCE, || Ok(all_used().ok().flatten())).unwrap_or_else(|_| all_used().map(drop).unwrap());
    let tried = ["list /configmaps", "watch /configmaps"].map(str::to_owned);
    let refused = refused(server);
    assert!(refused.iter().all(|right| tried.contains(right)), "refused: {refused:?}");
}

/// Returns the operator's requests that the API server denied.
pub fn refused(server: &Server) -> Permissions {
    requests(server).into_iter().filter(|(_, refused)| *refused).map(|(right, _)| right).collect()
}

/// Returns the operator's resource requests, and whether each was denied. Discovery is open to all accounts and is left out.
fn requests(server: &Server) -> Vec<(String, bool)> {
    let account = format!("system:serviceaccount:{NAMESPACE}:sluice-operator");
    let text = std::fs::read_to_string(server.cluster.audit_log()).unwrap();
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let of_account = events.filter(|event| event["user"]["username"] == account.as_str());
    let requests = of_account.filter(|event| event["objectRef"]["resource"].is_string());
    let request = |event: Value| {
        let word = |field: &str| event["objectRef"][field].as_str().unwrap_or_default().to_owned();
        let below = Some(word("subresource")).filter(|below| !below.is_empty());
        let resource = [word("resource")].into_iter().chain(below).collect::<Vec<_>>().join("/");
        let verb = event["verb"].as_str().unwrap_or_default();
        (format!("{verb} {}/{resource}", word("apiGroup")), event["responseStatus"]["code"] == 403)
    };
    requests.map(request).collect()
}
