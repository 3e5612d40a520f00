//! Validates an XdpProtection.

mod upstream;

use std::time::Duration;

use sluice_crds::{
    Defences, Kind, MAX_BASELINE_FACTOR, MAX_MITIGATIONS, NeverDrop, ProtectionMode as ApiMode,
    Threshold as ApiThreshold, XdpProtection, XdpProtectionSpec,
};
use sluice_policy::{Defence, ObjectRef, Protection, ProtectionMode, Threshold};

use crate::addresses::prefixes;
use crate::duration::duration;
use crate::error::{ValidationError, Validator};
use crate::names::{check_name, set_names};
use crate::{capacity, selection};

const DEFAULT_HOLD_DOWN: Duration = Duration::from_secs(60);
const DEFAULT_MAX_MITIGATIONS: u32 = 16;

/// # Errors
/// Returns every invalid field.
pub fn admit_protection(api_protection: &XdpProtection) -> Result<Protection, Vec<ValidationError>> {
    let object = ObjectRef {
        kind: Kind::XdpProtection.name().to_owned(),
        namespace: String::new(),
        name: api_protection.metadata.name.clone().unwrap_or_default(),
        uid: api_protection.metadata.uid.clone().unwrap_or_default(),
        generation: api_protection.metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    let XdpProtectionSpec {
        node_selector,
        interfaces,
        targets,
        mode,
        threshold,
        never_drop,
        hold_down,
        max_mitigations,
        defences,
        services,
        upstream,
    } = &api_protection.spec;
    validator.require(
        targets.as_ref().is_none_or(|targets| !targets.cidrs.is_empty()),
        "spec.targets",
        "no prefix is set: write cidrs, or remove targets to protect every destination",
    );
    let hold_down = hold_down.as_ref().and_then(|text| duration(text, "spec.holdDown", &mut validator));
    let hold_down = hold_down.unwrap_or(DEFAULT_HOLD_DOWN);
    validator.require(hold_down.as_secs() >= 1, "spec.holdDown", "holdDown is too short: write 1s or more");
    let max_mitigations = max_mitigations.unwrap_or(DEFAULT_MAX_MITIGATIONS);
    validator.within(max_mitigations, 1..=MAX_MITIGATIONS, "spec.maxMitigations");
    let NeverDrop { cidrs, sets } = never_drop.clone().unwrap_or_default();
    let capacities = capacity::services(services, &mut validator);
    let protection = Protection {
        object,
        nodes: selection::nodes(node_selector.as_ref(), "spec.nodeSelector", &mut validator),
        interfaces: selection::interfaces(interfaces, &mut validator),
        targets: prefixes(&targets.clone().unwrap_or_default().cidrs, "spec.targets.cidrs", &mut validator),
        mode: match mode {
            ApiMode::Auto => ProtectionMode::Auto,
            ApiMode::Approve => ProtectionMode::Approve,
            ApiMode::Observe => ProtectionMode::Observe,
        },
        threshold: admit_threshold(threshold.unwrap_or_default(), &mut validator),
        never_drop: prefixes(&cidrs, "spec.neverDrop.cidrs", &mut validator),
        never_drop_sets: set_names(&sets, "spec.neverDrop.sets", &mut validator),
        hold_down,
        max_mitigations,
        disabled_defences: disabled(defences.unwrap_or_default()),
        has_automatic_share: defences.and_then(|defences| defences.fair_share)
            == Some(sluice_crds::UpstreamMode::Auto),
        upstream: upstream.as_ref().map(|upstream| upstream::admit(upstream, &mut validator)),
        capacities: capacities.new_flows,
        request_capacities: capacities.requests,
        connection_limits: capacities.connections,
    };
    validator.finish(protection)
}

fn disabled(defences: Defences) -> Vec<Defence> {
    let Defences {
        syn_challenge,
        out_of_state_tcp,
        unrequested_udp,
        heavy_sources,
        fair_share: _,
        no_receiver,
        echo_limit,
        dns_truncation,
    } = defences;
    let settings = [
        (syn_challenge, Defence::SynChallenge),
        (out_of_state_tcp, Defence::OutOfStateTcp),
        (unrequested_udp, Defence::UnrequestedUdp),
        (heavy_sources, Defence::HeavySources),
        (no_receiver, Defence::NoReceiver),
        (echo_limit, Defence::EchoLimit),
        (dns_truncation, Defence::DnsTruncation),
    ];
    settings.into_iter().filter(|(setting, _)| *setting == Some(false)).map(|(_, defence)| defence).collect()
}

fn admit_threshold(threshold: ApiThreshold, validator: &mut Validator) -> Threshold {
    let ApiThreshold { packets_per_second, bits_per_second, baseline_factor } = threshold;
    let default = Threshold::default();
    for (rate, name) in [(packets_per_second, "packetsPerSecond"), (bits_per_second, "bitsPerSecond")] {
        validator.require(
            rate != Some(0),
            &format!("spec.threshold.{name}"),
            "0 is out of range: write 1 or more",
        );
    }
    let baseline_factor = baseline_factor.unwrap_or(default.baseline_factor);
    validator.within(baseline_factor, 2..=MAX_BASELINE_FACTOR, "spec.threshold.baselineFactor");
    Threshold {
        packets_per_second: packets_per_second.unwrap_or(default.packets_per_second),
        bits_per_second: bits_per_second.unwrap_or(default.bits_per_second),
        baseline_factor,
    }
}
