//! Decodes a capture file written by the CLI with Wireshark.

use std::path::Path;
use std::process::Command;

use sluice_e2e::harness::cluster::output;

/// A packet as tshark decodes it.
#[derive(Debug, PartialEq, Eq)]
pub struct Shown {
    pub interface: String,
    /// Unix time in seconds, with nine decimal places.
    pub time: String,
    /// `enum xdp_action` of the verdict.
    pub action: u64,
    /// The frame's original length. `captured` is the length in the file.
    pub length: usize,
    pub captured: usize,
    pub comment: String,
}

/// Returns the packets that match a display filter. An empty filter matches all.
pub fn packets(capture: &Path, filter: &str) -> Vec<Shown> {
    let mut command = Command::new("tshark");
    // Ignore the user's Wireshark preferences.
    command.env("WIRESHARK_CONFIG_DIR", capture.parent().unwrap());
    command.args(["-n", "-T", "fields", "-E", "separator=/t", "-Y", filter]);
    let fields = ["interface_name", "time_epoch", "verdict.ebpf_xdp", "len", "cap_len", "comment"];
    fields.iter().for_each(|field| _ = command.args(["-e", &format!("frame.{field}")]));
    // tshark fails if the file is corrupt.
    let said = output(command.arg("-r").arg(capture)).unwrap();
    said.lines().map(shown).collect()
}

fn shown(line: &str) -> Shown {
    let fields: Vec<&str> = line.split('\t').collect();
    let [interface, time, action, length, captured, comment] = fields[..] else {
        panic!("expected six fields: {line}")
    };
    Shown {
        interface: interface.to_owned(),
        time: time.to_owned(),
        action: action.parse().unwrap_or_else(|error| panic!("{error}: not an XDP verdict: {line}")),
        length: length.parse().unwrap(),
        captured: captured.parse().unwrap(),
        comment: comment.to_owned(),
    }
}
