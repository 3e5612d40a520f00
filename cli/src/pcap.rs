//! Opens captures, and reports the packets that were skipped or converted.

mod write;

use std::cmp::Ordering;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;

use anyhow::{Context, bail};
use sluice_capture::{CaptureError, Reader};

pub use sluice_capture::Frame;
pub use write::Writer;

/// The Ethernet frames of a capture. Dropping it prints the reader's notes to standard error.
pub struct Frames {
    name: String,
    reader: Reader<'static>,
    /// Whether a frame was read. If none was, the command fails with an error, which makes the notes redundant.
    has_frames: bool,
}

/// Opens a file, or standard input for `-`.
pub fn open(path: &Path) -> anyhow::Result<Frames> {
    let name = path.display().to_string();
    let reader = if path == Path::new("-") {
        Reader::new(io::stdin().lock())
    } else {
        Reader::new(BufReader::new(File::open(path).with_context(|| name.clone())?))
    };
    Ok(Frames { reader: reader.with_context(|| name.clone())?, name, has_frames: false })
}

impl Frames {
    pub fn next_frame(&mut self) -> anyhow::Result<Option<Frame>> {
        let frame = self.reader.next_frame()?;
        if frame.is_some() {
            self.has_frames = true;
        }
        Ok(frame)
    }

    /// Returns the next frame with its number in the capture, where skipped packets count too.
    pub fn next_numbered(&mut self) -> anyhow::Result<Option<(u64, Frame)>> {
        match self.next_frame() {
            Ok(frame) => Ok(frame.map(|frame| (self.reader.packets(), frame))),
            Err(error) if matches!(error.downcast_ref(), Some(CaptureError::AllSkipped { .. })) => Err(error),
            Err(error) => Err(error.context(format!("packet {}", self.reader.packets() + 1))),
        }
    }

    /// Returns the frame with this number.
    pub fn find(mut self, wanted: u64) -> anyhow::Result<Frame> {
        let name = self.name.clone();
        while let Some((number, frame)) = self.next_numbered().with_context(|| name.clone())? {
            match number.cmp(&wanted) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(frame),
                Ordering::Greater => break,
            }
        }
        let packets = self.reader.packets();
        if packets < wanted {
            bail!("{name} has {packets} packets, and no packet {wanted}");
        }
        bail!("{name}: packet {wanted} is neither Ethernet nor IP: choose another packet")
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        if !self.has_frames {
            return;
        }
        for note in self.reader.notes() {
            eprintln!("note: {}: {note}", self.name);
        }
    }
}
