//! Impersonation (`as` in a kubeconfig), with the permission checks and implicit groups of the API server.

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use kube::Client;
use tonic::Status;

use super::{AUTHENTICATED, review_access};

const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";
const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// Returns the user that `target` (a `UserInfo` in JSON) names, if `caller` may impersonate every part of it.
pub async fn impersonate(client: &Client, caller: &UserInfo, target: &[u8]) -> Result<UserInfo, Status> {
    let malformed =
        || Status::invalid_argument("the impersonation request names no user; set `as` in the kubeconfig");
    let target: UserInfo = serde_json::from_slice(target).map_err(|_| malformed())?;
    let name = target.username.clone().filter(|name| !name.is_empty()).ok_or_else(malformed)?;
    for permission in required_permissions(&name, &target) {
        if !review_access(client, caller, permission.clone()).await? {
            let user = caller.username.as_deref().unwrap_or_default();
            let resource = permission.resource.as_deref().unwrap_or_default();
            let name = permission.name.as_deref().unwrap_or_default();
            return Err(Status::permission_denied(format!("{user} may not impersonate {resource} {name}")));
        }
    }
    let groups = with_implicit_groups(&name, target.groups.clone().unwrap_or_default());
    Ok(UserInfo { groups: Some(groups), ..target })
}

fn required_permissions(name: &str, target: &UserInfo) -> Vec<ResourceAttributes> {
    let permission_on = |group: &str, resource: &str, name: &str| ResourceAttributes {
        verb: Some("impersonate".to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        name: Some(name.to_owned()),
        ..ResourceAttributes::default()
    };
    let mut required = vec![match service_account(name) {
        Some((namespace, account)) => ResourceAttributes {
            namespace: Some(namespace.to_owned()),
            ..permission_on("", "serviceaccounts", account)
        },
        None => permission_on("", "users", name),
    }];
    required.extend(target.groups.iter().flatten().map(|group| permission_on("", "groups", group)));
    required.extend(target.uid.iter().map(|uid| permission_on(AUTHENTICATION_GROUP, "uids", uid)));
    for (key, values) in target.extra.iter().flatten() {
        required.extend(values.iter().map(|value| ResourceAttributes {
            subresource: Some(key.clone()),
            ..permission_on(AUTHENTICATION_GROUP, "userextras", value)
        }));
    }
    required
}

fn with_implicit_groups(name: &str, mut groups: Vec<String>) -> Vec<String> {
    if groups.is_empty()
        && let Some((namespace, _)) = service_account(name)
    {
        groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    }
    if !groups.iter().any(|group| group == UNAUTHENTICATED) {
        let implicit_group = if name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
        groups.push(implicit_group.to_owned());
    }
    groups
}

/// Returns the namespace and name of a service account's user name.
fn service_account(name: &str) -> Option<(&str, &str)> {
    let (namespace, account) = name.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_valid = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
    };
    (is_valid(namespace) && is_valid(account)).then_some((namespace, account))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_the_target_needs_a_permission() {
        let target = serde_json::json!({"uid": "7", "groups": ["ops"], "extra": {"scopes": ["view"]}});
        let target: UserInfo = serde_json::from_value(target).unwrap();
        let describe = |one: ResourceAttributes| {
            [one.namespace, one.resource, one.subresource, one.name]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join("/")
        };
        let required =
            |name| required_permissions(name, &target).into_iter().map(describe).collect::<Vec<_>>();
        assert_eq!(required("ann"), ["users/ann", "groups/ops", "uids/7", "userextras/scopes/view"]);
        assert_eq!(required("system:serviceaccount:web:deploy")[0], "web/serviceaccounts/deploy");
    }

    #[test]
    fn implicit_groups_are_those_of_the_api_server() {
        let account = "system:serviceaccount:web:deploy";
        assert_eq!(with_implicit_groups("ann", Vec::new()), [AUTHENTICATED]);
        assert_eq!(with_implicit_groups(ANONYMOUS, Vec::new()), [UNAUTHENTICATED]);
        assert_eq!(with_implicit_groups(account, vec!["ops".into()]), ["ops", AUTHENTICATED]);
        let expected = ["system:serviceaccounts", "system:serviceaccounts:web", AUTHENTICATED];
        assert_eq!(with_implicit_groups(account, Vec::new()), expected);
    }
}
