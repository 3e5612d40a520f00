//! Checks the state, speed and stability of a link.

use super::finding::{Finding, Severity, Subject};

/// A link is flapping if it has lost its carrier this often within the window below.
const FLAP_COUNT: usize = 3;
const FLAP_WINDOW_MS: i64 = 3_600_000;
/// Gigabit copper falls back to this speed when a wire pair is broken.
const FALLBACK_MBPS: u32 = 100;

pub(super) fn check(subject: &Subject<'_>, now_ms: i64) -> Vec<Finding> {
    [state(subject), duplex(subject), speed(subject), flapping(subject, now_ms)]
        .into_iter()
        .flatten()
        .collect()
}

/// Ignores unused interfaces that are disabled, and idle software devices such as a bridge without ports.
fn state(subject: &Subject<'_>) -> Option<Finding> {
    let Subject { nic, details, device } = subject;
    if nic.up || nic.details.is_none() {
        return None;
    }
    let is_member = subject.is_hardware() && !details.controller.is_empty();
    let is_used = subject.has_own_program() || nic.default_route || is_member;
    if !details.admin_up {
        if !is_used {
            return None;
        }
        let fix = format!("run `ip link set {device} up`");
        return Some(Finding::new(Severity::Warning, "LinkDisabled", "the interface is disabled", fix));
    }

    if !is_used && !subject.is_hardware() {
        return None;
    }
    let fix = if !details.physical_function.is_empty() {
        "check that the physical function is up, and that it has not disabled this function's link"
    } else if subject.is_hardware() {
        "check the cable, the transceiver and the switch port"
    } else {
        "bring up its peer or the interfaces below it"
    };
    let severity = if is_used { Severity::Warning } else { Severity::Note };
    Some(Finding::new(severity, "NoCarrier", "the interface is enabled but has no carrier", fix))
}

fn duplex(Subject { nic, details, device }: &Subject<'_>) -> Option<Finding> {
    if !nic.up || details.duplex != "half" {
        return None;
    }
    let fix = match details.autonegotiation {
        Some(false) => {
            format!("run `ethtool -s {device} autoneg on`, and enable autonegotiation on the switch port")
        }
        _ => "enable autonegotiation on the switch port".to_owned(),
    };
    let message = "the link runs at half duplex, so it loses packets to collisions under load";
    Some(Finding::new(Severity::Warning, "HalfDuplex", message, fix))
}

fn speed(Subject { nic, details, .. }: &Subject<'_>) -> Option<Finding> {
    let speed = nic.speed_mbps;
    let advertised = details.advertised_speed_mbps;
    let is_slow = nic.up && speed > 0 && speed < advertised;
    if !is_slow {
        return None;
    }
    let severity = if speed <= FALLBACK_MBPS { Severity::Warning } else { Severity::Note };
    let message = format!("the link runs at {speed} Mbit/s, but the NIC advertises {advertised} Mbit/s");
    let fix = "check the speed of the switch port, then the cable and the transceiver";
    Some(Finding::new(severity, "SlowLink", message, fix))
}

fn flapping(subject: &Subject<'_>, now_ms: i64) -> Option<Finding> {
    // A bridge loses its carrier whenever its last pod ends.
    if !subject.is_hardware() && !subject.nic.default_route {
        return None;
    }
    let losses = subject.details.carrier_losses.iter();
    let recent = losses.filter(|lost_ms| now_ms.saturating_sub(**lost_ms) < FLAP_WINDOW_MS).count();
    if recent < FLAP_COUNT {
        return None;
    }
    let message = format!("the link lost its carrier at least {recent} times in the last hour");
    let fix = "check the cable, the transceiver and the switch's log; some drivers also reset the link when XDP is \
               attached or a setting changes";
    Some(Finding::new(Severity::Warning, "LinkFlapping", message, fix))
}
