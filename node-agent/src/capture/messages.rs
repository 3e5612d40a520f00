//! Converts between the datapath's capture types and protobuf messages.

use sluice_abi::Stage;
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{CaptureCoverage, CaptureOptions, CapturedPacket, PacketOrigin};
use sluice_plan::Hook;
use sluice_proto::v1;

/// Decodes the operator's options. [`Capture::new`](sluice_datapath::Capture::new) validates the result.
pub fn options(options: v1::CaptureOptions) -> Result<CaptureOptions, String> {
    let v1::CaptureOptions { program, policy_uid, rule, verdicts, snap_length, rate } = options;
    let expression = if program.is_empty() {
        None
    } else {
        let decoded = sluice_plan::decode(&program);
        Some(decoded.map_err(|_| "the expression's program cannot be decoded: upgrade the agent")?)
    };
    let verdict = |number: i32| {
        XdpAction::try_from(number.cast_unsigned()).map_err(|_| format!("verdict {number} is unknown"))
    };
    Ok(CaptureOptions {
        expression,
        policy: non_empty(policy_uid),
        rule: non_empty(rule),
        verdicts: verdicts.into_iter().map(verdict).collect::<Result<_, _>>()?,
        snap_length,
        rate,
    })
}

/// Protobuf encodes an absent string as an empty one.
fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

pub fn coverage(CaptureCoverage { captured, missed, problem }: CaptureCoverage) -> v1::CaptureCoverage {
    let problem = if !missed.is_empty() {
        let cause =
            problem.as_deref().unwrap_or("the plan is not applied there; see `kubectl sluice status`");
        format!("cannot capture on {}: {cause}", missed.join(", "))
    } else if captured.is_empty() {
        "no Sluice program is attached: apply a policy that selects one of its interfaces".into()
    } else {
        String::new()
    };
    v1::CaptureCoverage { interfaces: captured, problem }
}

pub fn origin(
    PacketOrigin { interface, hook, verdict, stage, owner, audited }: PacketOrigin,
) -> v1::PacketOrigin {
    let (policy_uid, name) = owner.map_or_default(|owner| (owner.policy, owner.name));
    let stage = match (stage, name.as_str()) {
        (Stage::Failsafe, _) => "Failsafe",
        (Stage::Balancer, _) => "LoadBalancer",
        // Only a packet whose headers would evade the rules is dropped before them.
        (Stage::None, _) if verdict == XdpAction::Drop => "Malformed",
        (Stage::None, _) | (Stage::Filter, "_default") => "Default",
        (Stage::Filter, "_malformed") => "Malformed",
        (Stage::Filter, "_established") => "Established",
        (Stage::Filter, _) => "Filter",
    };
    let hook = match hook {
        Hook::Xdp => "Xdp",
        Hook::TcIngress => "TcIngress",
        Hook::TcEgress => "TcEgress",
    };
    let would_drop = audited.map(|rule| v1::AuditedRule {
        policy_uid: rule.policy,
        name: rule.name,
        policy: String::new(),
    });
    v1::PacketOrigin {
        interface,
        hook: hook.to_owned(),
        verdict: verdict as i32,
        stage: stage.to_owned(),
        policy_uid,
        name,
        would_drop,
        ..v1::PacketOrigin::default()
    }
}

pub fn packet(CapturedPacket { origin, unix_nanos, length, bytes }: CapturedPacket) -> v1::CapturedPacket {
    v1::CapturedPacket { origin: origin as u32, at: unix_nanos, length, packet: bytes }
}
