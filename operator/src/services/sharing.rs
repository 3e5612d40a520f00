//! Finds the Services whose sharing key has no effect. They keep their own address, and are not Ready.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_index::ServiceKey;
use sluice_policy::AddressPool;
use sluice_problem::{Problem, Reason};

use super::request::{ADDRESSES_ANNOTATION, Request, sharing_key};
use super::status::Status;

/// A Service that has a sharing key and an address.
struct Member<'a> {
    service: &'a Service,
    key: ServiceKey,
    addresses: &'a [IpAddr],
}

/// Reports each Service that has an older one with its key, and shares no address with any.
pub fn report<'a>(services: impl Iterator<Item = (&'a Service, &'a mut Status)>, pools: &[AddressPool]) {
    let mut groups = BTreeMap::<String, Vec<_>>::new();
    for (service, status) in services {
        if let Some(key) = sharing_key(service)
            && let Status::Served { addresses, ready } = status
            && !addresses.is_empty()
        {
            groups
                .entry(key)
                .or_default()
                .push((Member { service, key: ServiceKey::of(service), addresses }, ready));
        }
    }

    for (key, mut group) in groups {
        group.sort_by_key(|(member, _)| (member.service.creation_timestamp(), member.key.clone()));
        let (members, results): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let mut users = BTreeMap::<IpAddr, usize>::new();
        for address in members.iter().flat_map(|member| member.addresses) {
            *users.entry(*address).or_default() += 1;
        }
        for (position, ready) in results.into_iter().enumerate().skip(1) {
            let member = &members[position];
            if member.addresses.iter().any(|address| users[address] > 1) {
                continue;
            }
            // Other faults come first, because they stop the traffic.
            let has_fault = ready.as_ref().is_err_and(|problem| problem.reason != Reason::Pending);
            if !has_fault && let Some(obstacle) = obstacle(member, &members[..position], pools) {
                let message = format!(
                    "the Service has an address of its own despite the sharing key {key:?}: {obstacle}"
                );
                *ready = Err(Problem::new(Reason::NotShared, message));
            }
        }
    }
}

/// Describes why the Service has not joined the `older` ones, and the fix. Returns `None` if it has asked for its own address.
fn obstacle(member: &Member, older: &[Member], pools: &[AddressPool]) -> Option<String> {
    let request = Request::of(member.service).ok().filter(|request| request.addresses.is_empty())?;
    let namespace = &member.key.namespace;
    let permitted = older.iter().find_map(|other| {
        let may_share =
            |address: &&IpAddr| AddressPool::may_share(pools, **address, namespace, &other.key.namespace);
        Some((other, other.addresses.iter().find(may_share)?))
    });
    // A tenant that guesses a key must not learn who uses it.
    let Some((other, address)) = permitted else {
        return Some(
            "a Service of another namespace has that key: ask an administrator to list both namespaces in spec.sharing of the \
             XdpAddressPool, or choose another key"
                .to_owned(),
        );
    };
    let name = &other.key;
    if Request::of(other.service).is_ok_and(|other| other.ports.overlaps(&request.ports)) {
        return Some(format!(
            "Service {name} uses one of its ports: change that port, or choose another key"
        ));
    }
    Some(format!(
        "a key does not move a running Service: to join Service {name}, add the annotation {ADDRESSES_ANNOTATION}={address}"
    ))
}
