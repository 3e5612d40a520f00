//! `kubectl sluice simulate` replays a capture through the eBPF program or the interpreter.

mod printer;

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use same_file::Handle;

use crate::args::Simulate;
use crate::evaluate::{self, Decision, Interpreter, Kernel};
use crate::pcap::{self, Frame, Frames, Writer};
use crate::policies::Policies;
use printer::Printer;

/// The number of the one interface in the file of `--write`.
const ONLY_INTERFACE: u32 = 0;

pub fn run(args: &Simulate) -> anyhow::Result<()> {
    if let Some(write) = &args.write {
        let name = write.display();
        ensure!(!is_same_file(&args.pcap, write), "--write {name} is the capture itself: name another file");
    }
    let policies = evaluate::read_for(&args.policies, &args.place)?;
    let mut frames = pcap::open(&args.pcap)?;
    let evaluator = Evaluator::new(&policies, args)?;
    let mut writer = args.write.as_deref().map(Writer::create).transpose()?;
    if let Some(writer) = &mut writer {
        writer.unnamed_interface("verdicts of kubectl sluice simulate")?;
        if evaluator.kernel.is_none() && !policies.balancers.is_empty() {
            eprintln!("note: --interpret writes balanced packets without their tunnel headers");
        }
    }

    let is_piped = match &args.write {
        Some(path) => Writer::is_standard_output(path)?,
        None => false,
    };
    let mut printer = (!is_piped).then(|| Printer::new(args.output, &policies));
    let outcome = run_packets(&mut frames, &evaluator, printer.as_mut(), writer.as_mut());
    // The verdicts so far stay valid after an error.
    if let Some(printer) = printer {
        printer.finish()?;
    }
    evaluator.report_rejected_frames();
    if let Some(writer) = writer {
        writer.finish()?;
    }
    outcome.with_context(|| args.pcap.display().to_string())
}

/// Whether both paths lead to the same regular file, so that writing would truncate the capture.
fn is_same_file(capture: &Path, write: &Path) -> bool {
    // Opening a named pipe would block.
    let open = |path: &Path| if path.is_file() { Handle::from_path(path).ok() } else { None };
    let capture = if capture == Path::new("-") { Handle::stdin().ok() } else { open(capture) };
    capture.is_some() && capture == open(write)
}

fn run_packets(
    frames: &mut Frames,
    evaluator: &Evaluator,
    mut printer: Option<&mut Printer>,
    mut writer: Option<&mut Writer>,
) -> anyhow::Result<()> {
    let mut clock = Clock::default();
    while let Some((number, frame)) = frames.next_numbered()? {
        let elapsed = clock.advance_to(frame.time);
        let (decision, transmitted) = evaluator.decide(&frame, elapsed)?;
        if let Some(printer) = &mut printer {
            printer.print(number, &decision)?;
        }
        if let Some(writer) = &mut writer {
            writer.write(ONLY_INTERFACE, &rewritten(frame, transmitted), &decision)?;
        }
    }
    Ok(())
}

/// Returns the frame as the load balancer transmits it. The bytes that the capture lacks stay uncaptured.
fn rewritten(frame: Frame, transmitted: Option<Vec<u8>>) -> Frame {
    let Some(bytes) = transmitted else { return frame };
    let uncaptured = frame.bytes.len() - frame.captured;
    Frame { captured: bytes.len().saturating_sub(uncaptured), bytes, time: frame.time }
}

/// Derives the time for rate limits from packet timestamps.
#[derive(Default)]
struct Clock {
    started_at: Option<Duration>,
    elapsed: Duration,
}

impl Clock {
    /// Takes a packet's timestamp, and returns the time since the first packet.
    ///
    /// An out-of-order packet gets the previous packet's time. Captures from several queues have such packets.
    fn advance_to(&mut self, time: Duration) -> Duration {
        let started_at = *self.started_at.get_or_insert(time);
        self.elapsed = self.elapsed.max(time.saturating_sub(started_at));
        self.elapsed
    }
}

struct Evaluator {
    interpreter: Interpreter,
    /// `None` if only the interpreter runs.
    kernel: Option<Kernel>,
    /// Frames with a whole Ethernet header that the kernel could not run.
    rejected: Cell<u64>,
}

impl Evaluator {
    fn new(policies: &Policies, args: &Simulate) -> anyhow::Result<Evaluator> {
        let place = &args.place;
        let kernel = if args.interpret { None } else { Kernel::load(policies, place)? };
        Ok(Evaluator { interpreter: Interpreter::new(policies, place), kernel, rejected: Cell::new(0) })
    }

    /// Returns the decision, and the frame that the kernel's program would transmit.
    fn decide(&self, frame: &Frame, time: Duration) -> anyhow::Result<(Decision, Option<Vec<u8>>)> {
        let packet = self.interpreter.parse(&frame.bytes);
        let by_kernel = match &self.kernel {
            // The kernel's failsafe needs the node's addresses.
            Some(_) if self.interpreter.assumes_failsafe(&frame.bytes) => None,
            Some(kernel) if kernel.accepts(&frame.bytes) => {
                let decision = kernel.decide_at(&packet, time)?;
                if decision.is_none() {
                    self.rejected.set(self.rejected.get() + 1);
                }
                decision
            }
            _ => None,
        };
        let (decision, transmitted) =
            by_kernel.unwrap_or_else(|| (self.interpreter.decide_at(&frame.bytes, time), None));
        Ok((Decision { guess: frame.is_cut(self.interpreter.reads_to(&packet)), ..decision }, transmitted))
    }

    fn report_rejected_frames(&self) {
        let count = self.rejected.get();
        if count > 0 {
            eprintln!(
                "note: the interpreter decided {count} frames that this kernel cannot run as test frames, such as jumbo \
                 frames at a tc hook; they had rate limits of their own, so use --interpret for exact rates"
            );
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_capture_is_recognized_through_links() {
        let place = tempfile::tempdir().expect("a directory");
        let [capture, other, link, linked] = ["a", "b", "c", "d"].map(|name| place.path().join(name));
        fs::write(&capture, "packets").expect("written");
        fs::write(&other, "packets").expect("written");
        std::os::unix::fs::symlink(&capture, &link).expect("linked");
        fs::hard_link(&capture, &linked).expect("linked");
        for (write, expected) in [(&capture, true), (&link, true), (&linked, true), (&other, false)] {
            assert_eq!(is_same_file(&capture, write), expected, "{}", write.display());
        }
        assert!(!is_same_file(&capture, &place.path().join("new")));
        assert!(!is_same_file(Path::new("/dev/null"), Path::new("/dev/null")), "a device is not truncated");
    }
}
