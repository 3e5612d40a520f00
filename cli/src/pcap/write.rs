//! Writes packets with their verdicts as pcapng.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use pcap_file::pcapng::blocks::enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption};
use pcap_file::pcapng::blocks::interface_description::{
    InterfaceDescriptionBlock, InterfaceDescriptionOption, InterfaceTsResolution,
};
use pcap_file::pcapng::blocks::opt_common::{CommonOption, UnknownOption};
use pcap_file::pcapng::{PcapNgBlock, PcapNgWriteError, PcapNgWriter};
use pcap_file::{DataLink, Endianness};
use sluice_atomic_file::{PRIVATE_MODE, make_private, options_with_mode};
use sluice_crds::printable;

use super::Frame;
use crate::evaluate::Decision;

/// The option code `epb_verdict` of the pcapng draft.
const VERDICT_OPTION: u16 = 7;
/// The verdict type `Linux_eBPF_XDP`, whose value has eight bytes.
const XDP_VERDICT_TYPE: u8 = 2;
/// The format counts nanoseconds in 64 bits.
const LATEST_TIME: Duration = Duration::from_nanos(u64::MAX);
const NO_SNAP_LENGTH: u32 = 0;
/// The values of the kernel's `enum xdp_action`.
const XDP_ABORTED: u64 = 0;
const XDP_DROP: u64 = 1;
const XDP_PASS: u64 = 2;
const XDP_TX: u64 = 3;
const XDP_REDIRECT: u64 = 4;

pub struct Writer {
    path: PathBuf,
    out: PcapNgWriter<BufWriter<Box<dyn Write>>>,
}

impl Writer {
    /// Whether `path` is `-`.
    ///
    /// # Errors
    /// The path is `-`, and standard output is a terminal.
    pub fn is_standard_output(path: &Path) -> anyhow::Result<bool> {
        let is_dash = path == Path::new("-");
        ensure!(
            !is_dash || !io::stdout().is_terminal(),
            "-w - would write binary data to the terminal: pipe it to `tcpdump -nr -`, or omit -w"
        );
        Ok(is_dash)
    }

    /// On Unix, only the owner can read the file, even if it existed before.
    pub fn create(path: &Path) -> anyhow::Result<Writer> {
        if Writer::is_standard_output(path)? {
            return Writer::new(Path::new("standard output"), Box::new(io::stdout()));
        }
        let file = options_with_mode(PRIVATE_MODE).create(true).truncate(true).open(path);
        let file = file.with_context(|| path.display().to_string())?;
        // Some file systems, such as FAT, have no modes.
        if let Err(error) = make_private(&file) {
            eprintln!(
                "warning: other users may be able to read {}: cannot change its mode: {error}",
                path.display()
            );
        }
        Writer::new(path, Box::new(file))
    }

    fn new(path: &Path, out: Box<dyn Write>) -> anyhow::Result<Writer> {
        let out = PcapNgWriter::with_endianness(BufWriter::new(out), Endianness::Little);
        Ok(Writer { path: path.to_owned(), out: out.map_err(|error| write_error(path, error))? })
    }

    pub fn unnamed_interface(&mut self, description: &str) -> anyhow::Result<u32> {
        self.interface("", description)
    }

    /// Adds an interface description and returns its number. `name` may be empty.
    pub fn interface(&mut self, name: &str, description: &str) -> anyhow::Result<u32> {
        let number = self.out.interfaces().len() as u32;
        let mut interface = InterfaceDescriptionBlock::new(DataLink::ETHERNET, NO_SNAP_LENGTH);
        if !name.is_empty() {
            interface.options.push(InterfaceDescriptionOption::IfName(printable(name)));
        }
        interface.options.extend([
            InterfaceDescriptionOption::IfDescription(printable(description)),
            InterfaceDescriptionOption::IfTsResol(InterfaceTsResolution::NANO),
        ]);
        self.out.write_block(&interface.into_block()).map_err(|error| write_error(&self.path, error))?;
        Ok(number)
    }

    pub fn write(&mut self, interface: u32, frame: &Frame, decision: &Decision) -> anyhow::Result<()> {
        self.write_with_comment(interface, frame, decision, decision.describe())
    }

    pub fn write_with_comment(
        &mut self,
        interface: u32,
        frame: &Frame,
        decision: &Decision,
        comment: String,
    ) -> anyhow::Result<()> {
        let comment = CommonOption::Comment(printable(&comment));
        let options = [comment, verdict(decision)].map(EnhancedPacketOption::Common);
        self.write_packet(interface, frame, options.into())
    }

    /// Writes a packet without a verdict.
    pub fn write_plain(&mut self, interface: u32, frame: &Frame) -> anyhow::Result<()> {
        self.write_packet(interface, frame, Vec::new())
    }

    fn write_packet(
        &mut self,
        interface_id: u32,
        frame: &Frame,
        options: Vec<EnhancedPacketOption>,
    ) -> anyhow::Result<()> {
        let block = EnhancedPacketBlock {
            interface_id,
            timestamp: frame.time.min(LATEST_TIME),
            original_len: frame.bytes.len() as u32,
            data: frame.bytes[..frame.captured].into(),
            options,
        };
        self.out.write_pcapng_block(block).map_err(|error| write_error(&self.path, error))?;
        Ok(())
    }

    pub fn flush(&mut self) -> anyhow::Result<()> {
        self.out.get_mut().flush().with_context(|| self.path.display().to_string())
    }

    pub fn finish(mut self) -> anyhow::Result<()> {
        // libpcap rejects a file without an interface.
        if self.out.interfaces().is_empty() {
            self.unnamed_interface("no packets were captured")?;
        }
        self.out.into_inner().flush().with_context(|| self.path.display().to_string())
    }
}

/// Returns the option with the verdict type and `enum xdp_action`.
fn verdict(decision: &Decision) -> CommonOption<'static> {
    let action: u64 = match decision.verdict {
        "Aborted" => XDP_ABORTED,
        "Drop" | "Reject" => XDP_DROP,
        "Tx" => XDP_TX,
        "Redirect" => XDP_REDIRECT,
        _ => XDP_PASS,
    };
    let value = [&[XDP_VERDICT_TYPE][..], &action.to_le_bytes()].concat();
    CommonOption::Unknown(UnknownOption { code: VERDICT_OPTION, value: value.into() })
}

fn write_error(path: &Path, error: PcapNgWriteError) -> anyhow::Error {
    match error {
        // A closed pipe must stay recognisable.
        PcapNgWriteError::Io(error) => anyhow::Error::new(error).context(path.display().to_string()),
        error => anyhow!("{}: {error}", path.display()),
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_can_read_a_new_or_overwritten_capture() {
        use std::fs::{self, Permissions};
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        let old = directory.path().join("old.pcapng");
        fs::write(&old, "an earlier capture").unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o644)).unwrap();
        for path in [old, directory.path().join("new.pcapng")] {
            Writer::create(&path).unwrap().finish().unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600, "{path:?}");
        }
    }
}
