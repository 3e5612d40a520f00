//! Writes packets with their verdicts as pcapng.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use byteorder_slice::LittleEndian;
use pcap_file::pcapng::PcapNgWriter;
use pcap_file::pcapng::blocks::PcapNgBlock;
use pcap_file::pcapng::blocks::enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption};
use pcap_file::pcapng::blocks::interface_description::{
    InterfaceDescriptionBlock, InterfaceDescriptionOption,
};
use pcap_file::pcapng::blocks::{ENHANCED_PACKET_BLOCK, RawBlock};
use pcap_file::{DataLink, Endianness, PcapError};
use sluice_crds::printable;

use super::Frame;
use crate::evaluate::Decision;

/// The option code `epb_verdict` of the pcapng draft.
const VERDICT: u16 = 7;
/// The verdict type `Linux_eBPF_XDP`, whose value has eight bytes.
const OF_XDP: u8 = 2;
const NANOSECONDS: u8 = 9;
/// Bytes of the option that ends the options.
const END_OF_OPTIONS: usize = 4;
/// Bytes of a block around its body: type, and length twice.
const BLOCK_FRAME: usize = 12;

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

    pub fn create(path: &Path) -> anyhow::Result<Writer> {
        Writer::with_mode(path, 0o666)
    }

    /// On Unix, a new file is readable only by its owner.
    pub fn create_private(path: &Path) -> anyhow::Result<Writer> {
        Writer::with_mode(path, 0o600)
    }

    fn with_mode(path: &Path, mode: u32) -> anyhow::Result<Writer> {
        if Writer::is_standard_output(path)? {
            return Writer::new(Path::new("standard output"), Box::new(io::stdout()));
        }
        let file = sluice_atomic_file::options_with_mode(mode).create(true).truncate(true).open(path);
        Writer::new(path, Box::new(file.with_context(|| path.display().to_string())?))
    }

    fn new(path: &Path, out: Box<dyn Write>) -> anyhow::Result<Writer> {
        let out = PcapNgWriter::with_endianness(BufWriter::new(out), Endianness::Little);
        Ok(Writer { path: path.to_owned(), out: out.map_err(|error| failed(path, error))? })
    }

    /// Adds an interface description and returns its number. `name` may be empty.
    pub fn interface(&mut self, name: &str, description: &str) -> anyhow::Result<u32> {
        let number = self.out.interfaces().len() as u32;
        let mut interface = InterfaceDescriptionBlock::new(DataLink::ETHERNET, 0);
        if !name.is_empty() {
            interface.options.push(InterfaceDescriptionOption::IfName(printable(name)));
        }
        interface.options.extend([
            InterfaceDescriptionOption::IfDescription(printable(description)),
            InterfaceDescriptionOption::IfTsResol(NANOSECONDS),
        ]);
        self.out.write_block(&interface.into_block()).map_err(|error| failed(&self.path, error))?;
        Ok(number)
    }

    pub fn write(&mut self, interface: u32, frame: &Frame, decision: &Decision) -> anyhow::Result<()> {
        self.write_with_comment(interface, frame, decision, decision.words())
    }

    pub fn write_with_comment(
        &mut self,
        interface: u32,
        frame: &Frame,
        decision: &Decision,
        comment: String,
    ) -> anyhow::Result<()> {
        let block = packet_block(interface, frame, vec![EnhancedPacketOption::Comment(printable(&comment))]);
        let mut body = Vec::new();
        block.write_to::<LittleEndian, _>(&mut body)?;
        // pcap-file has no verdict option, so insert one before the end-of-options marker.
        let end = body.len() - END_OF_OPTIONS;
        body.splice(end..end, verdict(decision));
        let length = u32::try_from(body.len() + BLOCK_FRAME).context("a packet of more than 4 GB")?;
        let raw = RawBlock {
            type_: ENHANCED_PACKET_BLOCK,
            initial_len: length,
            body: body.into(),
            trailer_len: length,
        };
        self.out.write_raw_block(&raw).map_err(|error| failed(&self.path, error))?;
        Ok(())
    }

    /// Writes a packet without a verdict.
    pub fn write_plain(&mut self, interface: u32, frame: &Frame) -> anyhow::Result<()> {
        let block = packet_block(interface, frame, Vec::new()).into_block();
        self.out.write_block(&block).map(drop).map_err(|error| failed(&self.path, error))
    }

    pub fn flush(&mut self) -> anyhow::Result<()> {
        self.out.get_mut().flush().with_context(|| self.path.display().to_string())
    }

    pub fn finish(mut self) -> anyhow::Result<()> {
        // libpcap rejects a file without an interface.
        if self.out.interfaces().is_empty() {
            self.interface("", "no packets were captured")?;
        }
        self.out.into_inner().flush().with_context(|| self.path.display().to_string())
    }
}

fn packet_block<'a>(
    interface_id: u32,
    frame: &'a Frame,
    options: Vec<EnhancedPacketOption<'a>>,
) -> EnhancedPacketBlock<'a> {
    let (original_len, data) = (frame.bytes.len() as u32, (&frame.bytes[..frame.captured]).into());
    EnhancedPacketBlock { interface_id, timestamp: frame.time, original_len, data, options }
}

/// Encodes the option: code, length, verdict type and `enum xdp_action`, padded to a multiple of four bytes.
fn verdict(decision: &Decision) -> Vec<u8> {
    let action: u64 = match decision.verdict {
        "Aborted" => 0,
        "Drop" => 1,
        "Tx" => 3,
        "Redirect" => 4,
        _ => 2,
    };
    let value = [&[OF_XDP][..], &action.to_le_bytes()].concat();
    let padding = value.len().next_multiple_of(4) - value.len();
    let head = [VERDICT.to_le_bytes(), (value.len() as u16).to_le_bytes()].concat();
    [&head[..], &value, &[0; 3][..padding]].concat()
}

fn failed(path: &Path, error: PcapError) -> anyhow::Error {
    match error {
        // A closed pipe must stay recognisable.
        PcapError::IoError(error) => anyhow::Error::new(error).context(path.display().to_string()),
        error => anyhow!("{}: {error}", path.display()),
    }
}
