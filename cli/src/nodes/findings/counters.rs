//! Checks a NIC's error counters. A growing counter is a warning, and an old one is a note.

use sluice_proto::v1::NicErrorCounter;

use super::finding::{Finding, Severity, Subject};

pub(super) fn check(subject: &Subject<'_>) -> Vec<Finding> {
    subject.details.errors.iter().filter_map(|counter| finding(subject, counter)).collect()
}

fn finding(subject: &Subject<'_>, counter: &NicErrorCounter) -> Option<Finding> {
    let device = &subject.device;
    let (reason, description, fix) = match counter.name.as_str() {
        "rxCrc" => {
            let fix = "replace the cable or the transceiver, and check that both ends use the same FEC mode";
            ("CrcErrors", "frames with a bad checksum", fix.to_owned())
        }
        "rxMissed" => ("MissedPackets", "packets lost to a full receive ring", missed_packets_fix(subject)),
        "rxErrors" if !are_crc_errors(subject, counter) => {
            let fix = format!(
                "run `ip -s -s link show {device}` for the kind; length errors suggest an MTU mismatch"
            );
            ("ReceiveErrors", "receive errors", fix)
        }
        "txErrors" if subject.is_hardware() => {
            let fix = format!(
                "run `ip -s -s link show {device}` for the kind, and search `dmesg` for transmit timeouts"
            );
            ("TransmitErrors", "transmit errors", fix)
        }
        "txErrors" => {
            let fix =
                "if the interface is a tunnel, check the route to its remote end and the MTU of that path";
            ("TransmitErrors", "transmit errors", fix.to_owned())
        }
        _ => return None,
    };

    let count = counter.count;
    Some(match counter.grew_within_seconds {
        0 => {
            let message = format!("{description}: {count}, not growing");
            Finding::new(Severity::Note, reason, message, format!("if the count grows again, {fix}"))
        }
        seconds => {
            let message =
                format!("{description}: at least {count}, with new ones in the last {}", period(seconds));
            Finding::new(Severity::Warning, reason, message, fix)
        }
    })
}

/// Whether `CrcErrors` already explains the receive errors, which include CRC errors.
fn are_crc_errors(subject: &Subject<'_>, receive_errors: &NicErrorCounter) -> bool {
    let crc = subject.details.errors.iter().find(|counter| counter.name == "rxCrc");
    let Some(crc) = crc else { return false };
    let is_crc_growing = crc.grew_within_seconds > 0;
    let are_errors_growing = receive_errors.grew_within_seconds > 0;
    is_crc_growing || (!are_errors_growing && receive_errors.count <= crc.count)
}

fn missed_packets_fix(Subject { nic, details, device }: &Subject<'_>) -> String {
    if let Some(ring) = details.rx_ring.filter(|ring| ring.size < ring.max) {
        format!("enlarge the ring with `ethtool -G {device} rx {}`, which may reset the link", ring.max)
    } else if nic.channels < details.max_channels {
        format!("add queues with `ethtool -L {device} combined N`, up to the number of CPUs")
    } else {
        "spread the NIC's interrupts over more CPUs, or spread the traffic over more nodes".to_owned()
    }
}

/// Formats the time in minutes, or from two hours on in hours. It rounds up, so that "in the last N minutes" stays true.
fn period(seconds: u32) -> String {
    match seconds.div_ceil(60) {
        minutes @ ..120 => format!("{minutes} minutes"),
        minutes => format!("{} hours", minutes.div_ceil(60)),
    }
}
