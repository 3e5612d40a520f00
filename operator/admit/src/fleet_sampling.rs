//! Validates `sampling` and `sflow` of the fleet configuration.

use sluice_plan::{Fleet, SamplingBudget, Sflow};

use crate::error::Validator;

/// The samples per second that an agent can read from the kernel's ring without loss.
const MAX_NODE_SAMPLES: u32 = 10_000;
const MAX_FLEET_SAMPLES: u32 = 1_000_000;
const MAX_COLLECTORS: usize = 4;
const MAX_SENDERS: usize = 256;

pub(crate) fn check(fleet: &Fleet, validator: &mut Validator) {
    let SamplingBudget { max_samples_per_second: per_node, max_fleet_samples_per_second: per_fleet } =
        fleet.sampling;
    validator.within(per_node, 1..=MAX_NODE_SAMPLES, "sampling.maxSamplesPerSecond");
    validator.within(per_fleet, 1..=MAX_FLEET_SAMPLES, "sampling.maxFleetSamplesPerSecond");
    check_sflow(&fleet.sflow, validator);
}

fn check_sflow(Sflow { collectors, listen, senders }: &Sflow, validator: &mut Validator) {
    validator.at_most(collectors.len(), MAX_COLLECTORS, "sflow.collectors");
    for (index, address) in collectors.iter().enumerate() {
        if address.port() == 0 || address.ip().is_unspecified() {
            let message = format!(
                "{address} cannot receive datagrams: write an address and a port, such as 192.0.2.9:6343"
            );
            validator.reject(format!("sflow.collectors[{index}]"), message);
        }
    }
    validator.at_most(senders.len(), MAX_SENDERS, "sflow.senders");
    let message = "the listener would accept nothing: list the prefixes of the switches, or remove listen";
    validator.require(listen.is_none() || !senders.is_empty(), "sflow.senders", message);
    let message =
        "senders has no effect without it: write an address such as 0.0.0.0:6343, or remove senders";
    validator.require(listen.is_some() || senders.is_empty(), "sflow.listen", message);
}

#[cfg(test)]
mod tests {
    use sluice_plan::Webhook;

    use crate::admit_fleet;

    use super::*;

    #[test]
    fn each_wrong_field_is_named() {
        let mut fleet = Fleet::default();
        fleet.sampling.max_samples_per_second = 0;
        fleet.sflow.collectors.push("192.0.2.9:0".parse().unwrap());
        fleet.sflow.listen = "0.0.0.0:6343".parse().ok();
        let secret = Webhook { url: Some("ftp://secret".to_owned()), ..Webhook::default() };
        fleet.notifications.webhooks = vec![Webhook::default(), secret];
        let errors = admit_fleet(fleet).unwrap_err();
        let paths: Vec<&str> = errors.iter().map(|error| error.path.as_str()).collect();
        let webhooks = ["notifications.webhooks[0]", "notifications.webhooks[1].url"];
        assert_eq!(
            paths,
            [&["sampling.maxSamplesPerSecond", "sflow.collectors[0]", "sflow.senders"][..], &webhooks]
                .concat()
        );
        assert!(errors.iter().all(|error| !error.message.contains("secret")));
    }
}
