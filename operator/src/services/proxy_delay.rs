//! Delays a new Service's Ready condition until kube-proxy can have loaded its address.
//!
//! kube-proxy learns the address from the Service's status, and writes its rules at most once per second.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use sluice_index::ingress_addresses;
use sluice_problem::{Problem, Reason};
use tokio::time::Instant;

use super::status::{Status, is_ready};

const DELAY: Duration = Duration::from_secs(2);

/// By Service uid, the end of the delay.
#[derive(Default)]
pub struct ProxyDelay(BTreeMap<String, Instant>);

impl ProxyDelay {
    /// Keeps `status` from becoming Ready during the delay.
    pub fn apply(&mut self, service: &Service, status: &mut Status, now: Instant) {
        let Status::Served { addresses, ready } = status else { return };
        let uid = service.uid().unwrap_or_default();
        let published = ingress_addresses(service);
        if addresses.iter().any(|address| !published.contains(address)) {
            self.0.insert(uid.clone(), now + DELAY);
        }
        if ready.is_ok() && !is_ready(service) && self.0.get(&uid).is_some_and(|end| now < *end) {
            *ready = Err(Problem::new(Reason::Pending, "waiting for kube-proxy to load the address"));
        }
    }

    /// Forgets the delays that had ended at `begun`, and returns the end of the next one.
    pub fn end_pass(&mut self, begun: Instant) -> Option<Instant> {
        self.0.retain(|_, end| begun < *end);
        self.0.values().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_is_ready_two_seconds_after_it_gets_its_address() {
        let published = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}});
        let published: Service = serde_json::from_value(published).unwrap();
        let (mut delay, start) = (ProxyDelay::default(), Instant::now());
        for (second, service, expected) in [
            (0, &published, true),
            (1, &Service::default(), false),
            (2, &published, false),
            (3, &published, true),
        ] {
            let now = start + Duration::from_secs(second);
            let mut status =
                Status::Served { addresses: vec![[203, 0, 113, 1].into()], ready: Ok(String::new()) };
            delay.apply(service, &mut status, now);
            assert_eq!(matches!(status, Status::Served { ready: Ok(_), .. }), expected, "{second}");
            assert_eq!(delay.end_pass(now).is_none(), expected, "{second}");
        }
    }
}
