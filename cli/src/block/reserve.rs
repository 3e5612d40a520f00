//! Disk space that `standalone` sets aside for the block list, because logs can fill a disk during an attack.

use std::fs::File;
use std::io;
use std::path::Path;

/// The name in the operator's data directory.
const FILE: &str = "block-reserve";
/// A file system allocates whole blocks, and the directory may grow too.
const SLACK_BYTES: u64 = 16 << 10;

/// Creates or refills the reserve, as far as the disk allows.
#[cfg(feature = "full")]
pub fn fill(data: &Path) {
    use std::io::Read;

    /// Enough for about a hundred changes of a short list.
    const BYTES: u64 = 2 << 20;
    let append = || -> io::Result<u64> {
        let mut file = File::options().append(true).create(true).open(data.join(FILE))?;
        let missing = BYTES.saturating_sub(file.metadata()?.len());
        io::copy(&mut io::repeat(0).take(missing), &mut file)
    };
    if let Err(error) = append() {
        tracing::debug!(%error, "cannot reserve disk space for the block list");
    }
}

/// Frees enough of the reserve for a file of this size.
pub fn release(data: &Path, bytes: usize) -> io::Result<()> {
    let file = File::options().write(true).open(data.join(FILE))?;
    file.set_len(file.metadata()?.len().saturating_sub(bytes as u64 + SLACK_BYTES))
}
