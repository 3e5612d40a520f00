//! Validates the actions Redirect and Shape, steering rules, and the hooks and modes that they need.

use sluice_crds::{
    Cidr, Fallback, MAX_QUEUE, MAX_QUEUE_BYTES, MAX_STEERING_RULES, MIN_QUEUE_BYTES, Redirect as ApiRedirect,
    Shape as ApiShape, SteeringProtocol, SteeringRule as ApiSteeringRule,
};
use sluice_plan::protocol::{SCTP, TCP, UDP};
use sluice_policy::steering::TargetName;
use sluice_policy::{Action, AttachMode, Filter, Hook, Redirect, RedirectTarget, Shape, SteeringRule};

use crate::addresses::prefix;
use crate::error::Validator;

const UNITS: [(&str, f64); 4] = [("gbit", 1e9), ("mbit", 1e6), ("kbit", 1e3), ("bit", 1.0)];
const MIN_BITS_PER_SECOND: f64 = 8e3;
const MAX_BITS_PER_SECOND: f64 = 1e11;
/// The default queue holds the traffic of a twentieth of a second.
const QUEUES_PER_SECOND: u64 = 20;
/// The default queue holds at least two merged packets.
const MIN_DEFAULT_QUEUE_BYTES: u64 = 128 << 10;

pub(crate) fn redirect(redirect: &ApiRedirect, path: &str, validator: &mut Validator) -> Redirect {
    let ApiRedirect { interface, socket, fallback } = redirect;
    let target = match (interface, socket) {
        (Some(name), None) => {
            let is_plain = !name.contains(|c: char| c.is_whitespace() || c.is_control() || "/:".contains(c));
            let valid = TargetName::from(name).ok().filter(|name| is_plain && !name.is_empty());
            if valid.is_none() {
                let message = format!(
                    "\"{name}\" is not a valid interface name: write a name as ip link shows it, of at most 63 bytes"
                );
                validator.reject(format!("{path}.interface"), message);
            }
            RedirectTarget::Interface(valid.unwrap_or_default())
        }
        (None, Some(name)) => {
            validator.label(name, &format!("{path}.socket"));
            RedirectTarget::Socket(TargetName::from(name).unwrap_or_default())
        }
        _ => {
            validator.reject(path, "a redirect needs one target: write either interface or socket");
            RedirectTarget::Socket(TargetName::new())
        }
    };
    Redirect { target, fallback_drops: *fallback == Some(Fallback::Drop) }
}

pub(crate) fn shape(shape: &ApiShape, path: &str, validator: &mut Validator) -> Shape {
    let ApiShape { rate, queue_bytes } = shape;
    let bytes_per_second = validator.parsed(parse_rate(rate), &format!("{path}.rate")).unwrap_or_default();
    if let Some(bytes) = queue_bytes.filter(|bytes| !(MIN_QUEUE_BYTES..=MAX_QUEUE_BYTES).contains(bytes)) {
        let message =
            format!("{bytes} is out of range: write a number from {MIN_QUEUE_BYTES} to {MAX_QUEUE_BYTES}");
        validator.reject(format!("{path}.queueBytes"), message);
    }
    let default =
        (bytes_per_second / QUEUES_PER_SECOND).clamp(MIN_DEFAULT_QUEUE_BYTES, MAX_QUEUE_BYTES.into());
    Shape { bytes_per_second, queue_bytes: queue_bytes.unwrap_or(default as u32) }
}

/// Returns bytes per second. It rejects `Mbps`, which tc reads as megabytes and most people as megabits.
fn parse_rate(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let bits = UNITS.iter().find_map(|(unit, factor)| {
        let number = lower.strip_suffix(unit)?.trim_end();
        let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if !is_plain {
            return None;
        }
        Some(number.parse::<f64>().ok()? * factor)
    });
    match bits {
        None => Err(format!(
            "\"{text}\" is not a rate: write bits per second, such as 500kbit, 20Mbit or 2.5Gbit"
        )),
        Some(bits) if (MIN_BITS_PER_SECOND..=MAX_BITS_PER_SECOND).contains(&bits) => {
            Ok((bits / 8.0).round() as u64)
        }
        Some(_) => Err(format!("\"{text}\" is out of range: write a rate from 8kbit to 100Gbit")),
    }
}

pub(crate) fn rules(api_rules: &[ApiSteeringRule], validator: &mut Validator) -> Vec<SteeringRule> {
    validator.at_most(api_rules.len(), MAX_STEERING_RULES, "spec.steering");
    let admit = |(index, api_rule)| rule(api_rule, &format!("spec.steering[{index}]"), validator);
    api_rules.iter().take(MAX_STEERING_RULES).enumerate().map(admit).collect()
}

fn rule(api_rule: &ApiSteeringRule, path: &str, validator: &mut Validator) -> SteeringRule {
    let ApiSteeringRule { name, queue, protocol, source, destination, source_port, destination_port } =
        api_rule;
    validator.label(name, &format!("{path}.name"));
    if *queue > MAX_QUEUE {
        let message = format!("{queue} exceeds the highest queue: write at most {MAX_QUEUE}");
        validator.reject(format!("{path}.queue"), message);
    }
    let mut side = |cidr: &Option<Cidr>, field: &str| {
        validator.parsed(prefix(cidr.as_ref()?.as_str()), &format!("{path}.{field}"))
    };
    let source = side(source, "source");
    let destination = side(destination, "destination");
    validator.require(
        source.zip(destination).is_none_or(|(from, to)| from.addr().is_ipv6() == to.addr().is_ipv6()),
        path,
        "source and destination are of different IP families: write one rule for each family",
    );
    let protocol = match protocol {
        SteeringProtocol::Tcp => TCP,
        SteeringProtocol::Udp => UDP,
        SteeringProtocol::Sctp => SCTP,
    };
    SteeringRule {
        name: name.clone(),
        queue: *queue,
        protocol,
        source,
        destination,
        source_port: *source_port,
        destination_port: *destination_port,
    }
}

/// Rejects what the filter's hook or attach mode cannot do.
pub(crate) fn check_placement(filter: &Filter, validator: &mut Validator) {
    let is_xdp = filter.hook == Hook::Xdp;
    for (index, rule) in filter.rules.iter().enumerate() {
        let problems = [
            (
                matches!(rule.action, Action::Redirect(_)) && !is_xdp,
                "action",
                "Redirect needs hook Xdp: remove attach.hook, or move the rule to another filter",
            ),
            (
                matches!(rule.action, Action::Shape(_)) && filter.hook != Hook::TcEgress,
                "action",
                "Shape queues outgoing packets: write attach.hook: TcEgress and select the interface that they \
                 leave by, or use RateLimit for incoming packets",
            ),
            (
                !rule.matches.patterns.queues.is_empty() && !is_xdp,
                "match.queues",
                "queues needs hook Xdp: remove attach.hook, or remove queues",
            ),
            (
                rule.action == Action::Challenge && !is_xdp,
                "action",
                "Challenge needs hook Xdp: remove attach.hook, or move the rule to another filter",
            ),
            (
                rule.action.ban_seconds().is_some() && !is_xdp,
                "rateLimit.banFor",
                "banFor needs hook Xdp: remove attach.hook, or move the rule to another filter",
            ),
            (
                rule.matches.patterns.connection.is_some() && !is_xdp,
                "match.connection",
                "connection needs hook Xdp: remove attach.hook, or move the rule to another filter",
            ),
        ];
        for (_, field, message) in problems.into_iter().filter(|(applies, ..)| *applies) {
            validator.reject(format!("spec.rules[{index}].{field}"), message);
        }
    }
    validator.require(
        filter.steering.is_empty() || filter.hook != Hook::TcEgress,
        "spec.steering",
        "steering applies only to incoming packets: remove it, or use another hook",
    );
    if filter.attach == AttachMode::Offload
        && let Err(problems) = sluice_compile::offload::compile(filter)
    {
        for unsupported in problems {
            validator.reject(unsupported.path, unsupported.message);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn rates_are_read_as_tc_writes_them() {
        for (text, bytes) in [
            ("8kbit", 1000),
            ("20Mbit", 2_500_000),
            ("2.5gbit", 312_500_000),
            ("1 Mbit", 125_000),
            ("8000bit", 1000),
        ] {
            assert_eq!(parse_rate(text), Ok(bytes), "{text}");
        }
        for text in ["", "20", "20Mbps", "Mbit", "-1Mbit", "1e3kbit", "infbit", "1.2.3Mbit"] {
            assert!(parse_rate(text).is_err_and(|message| message.contains("is not a rate")), "{text}");
        }
        for text in ["0Mbit", "7kbit", "101Gbit"] {
            assert!(parse_rate(text).is_err_and(|message| message.contains("out of range")), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_text_is_rejected_or_within_the_range(text in "[0-9.eE+-]{0,12}.?[kMG]?(bit)?") {
            prop_assert!(parse_rate(&text).ok().is_none_or(|bytes| (1000..=12_500_000_000).contains(&bytes)));
        }
    }
}
