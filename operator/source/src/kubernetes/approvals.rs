//! Reads the approval annotations of XdpMitigations.

use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use kube::{Api, Client, ResourceExt};
use sluice_crds::{APPROVAL_ANNOTATION, Kind, XdpMitigation};
use sluice_index::{Desired, SourceError};
use tokio::sync::mpsc;

use super::reflector::reflect;
use super::short_watches;

pub struct Approvals(Store<DeserializeGuard<XdpMitigation>>);

impl Approvals {
    pub fn watch(client: Client, changed: mpsc::Sender<()>) -> Approvals {
        Approvals(reflect(Api::all(client), short_watches(), changed))
    }

    pub fn read(&self, desired: &mut Desired) {
        let mut mitigations = self.0.state();
        // The store has no order, and a reordered list of problems would look like a change.
        mitigations.sort_by_key(|mitigation| mitigation.name_any());
        for mitigation in mitigations {
            let name = mitigation.name_any();
            match mitigation.annotations().get(APPROVAL_ANNOTATION).map(String::as_str) {
                None => {}
                Some(value @ ("approved" | "rejected")) => {
                    desired.approvals.insert(name, value == "approved");
                }
                Some(other) => desired.problems.push(SourceError {
                    place: format!("{}/{name}", Kind::XdpMitigation),
                    message: format!(
                        "the annotation {APPROVAL_ANNOTATION} is {other:?}: write approved or rejected"
                    ),
                }),
            }
        }
    }
}
