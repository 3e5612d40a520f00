//! Validates `notifications` and `addressWebhooks` of the fleet configuration.

use sluice_plan::{AddressWebhook, Fleet, Webhook};

use crate::error::Validator;

const MAX_WEBHOOKS: usize = 8;

pub(crate) fn check(fleet: &Fleet, validator: &mut Validator) {
    validator.at_most(fleet.notifications.webhooks.len(), MAX_WEBHOOKS, "notifications.webhooks");
    for (index, Webhook { url, url_from_env, format: _ }) in fleet.notifications.webhooks.iter().enumerate() {
        check_url(
            url.as_deref(),
            url_from_env.as_deref(),
            &format!("notifications.webhooks[{index}]"),
            validator,
        );
    }

    validator.at_most(fleet.address_webhooks.len(), MAX_WEBHOOKS, "addressWebhooks");
    for (index, AddressWebhook { name, url, url_from_env }) in fleet.address_webhooks.iter().enumerate() {
        let path = format!("addressWebhooks[{index}]");
        validator.label(name, &format!("{path}.name"));
        let is_first = fleet.address_webhooks[..index].iter().all(|earlier| earlier.name != *name);
        validator.require(is_first, &format!("{path}.name"), "an earlier webhook has this name: rename one");
        check_url(url.as_deref(), url_from_env.as_deref(), &path, validator);
    }
}

fn check_url(url: Option<&str>, url_from_env: Option<&str>, path: &str, validator: &mut Validator) {
    validator.require(
        url.is_some() != url_from_env.is_some(),
        path,
        "write exactly one of url and urlFromEnv",
    );
    // The message omits the URL, which often contains a secret.
    let is_http =
        |text: &str| url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    let message = "is not an HTTP or HTTPS URL: write one such as https://hooks.example/sluice";
    validator.require(url.is_none_or(is_http), &format!("{path}.url"), message);
}
