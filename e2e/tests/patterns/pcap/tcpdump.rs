//! Asks tcpdump which frames an expression selects.

use std::process::Command;
use std::time::Duration;

use pcap_file::pcap::{PcapPacket, PcapReader, PcapWriter};
use tempfile::NamedTempFile;

/// A capture file in which each frame's time in seconds is its number.
pub struct Capture {
    file: NamedTempFile,
    frames: usize,
}

impl Capture {
    pub fn new(frames: &[Vec<u8>]) -> Capture {
        let mut writer = PcapWriter::new(Vec::new()).expect("a capture header");
        for (number, frame) in (0..).zip(frames) {
            let packet = PcapPacket::new(Duration::from_secs(number), frame.len() as u32, frame).unwrap();
            writer.write_packet(&packet).expect("a frame fits the capture");
        }
        // AppArmor lets tcpdump read files with this suffix.
        let file = NamedTempFile::with_suffix(".pcap").expect("a temporary file");
        std::fs::write(&file, writer.into_inner()).expect("the capture is written");
        Capture { file, frames: frames.len() }
    }

    /// Returns tcpdump's message if it rejects the expression. The expression must have no host name, which tcpdump would resolve.
    pub fn select(&self, expression: &str) -> Result<Vec<bool>, String> {
        // In libpcap, `protochain` can loop forever on a crafted frame.
        let mut command = Command::new("timeout");
        command
            .args(["--verbose", "30", "tcpdump", "-n", "-w", "-", "-r"])
            .arg(self.file.path())
            .args(["--", expression]);
        let output = command.output().expect("timeout runs");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let mut selected = vec![false; self.frames];
        let mut reader = PcapReader::new(&output.stdout[..]).expect("tcpdump writes a capture");
        while let Some(packet) = reader.next_packet() {
            selected[packet.expect("tcpdump writes whole frames").timestamp().as_secs() as usize] = true;
        }
        Ok(selected)
    }
}
