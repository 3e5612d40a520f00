//! The parts of XDR (RFC 4506) that sFlow uses: big-endian words, and byte strings padded to four bytes.

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the datagram is truncated")]
    Truncated,
    #[error("the datagram has version {0}: configure the sender for sFlow version 5")]
    Version(u32),
    #[error("the agent address has the unknown type {0}")]
    AddressType(u32),
}

#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn words(&mut self, words: &[u32]) {
        words.iter().for_each(|word| self.0.extend(word.to_be_bytes()));
    }

    pub fn hyper(&mut self, value: u64) {
        self.0.extend(value.to_be_bytes());
    }

    pub fn opaque(&mut self, bytes: &[u8]) {
        self.words(&[bytes.len() as u32]);
        self.0.extend(bytes);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }

    /// Writes a format number, then the length of what `body` writes, then the body.
    pub fn tagged(&mut self, format: u32, body: impl FnOnce(&mut Writer)) {
        // The 0 is a placeholder for the length.
        self.words(&[format, 0]);
        let start = self.0.len();
        body(self);
        let length = (self.0.len() - start) as u32;
        self.0[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }
}

pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn word(&mut self) -> Result<u32, DecodeError> {
        let (word, rest) = self.0.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*word))
    }

    pub fn words<const N: usize>(&mut self) -> Result<[u32; N], DecodeError> {
        let mut words = [0; N];
        for word in &mut words {
            *word = self.word()?;
        }
        Ok(words)
    }

    /// Reads a byte string. It tolerates missing padding at the very end, which some senders omit.
    pub fn opaque(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.word()? as usize;
        let bytes = self.0.get(..length).ok_or(DecodeError::Truncated)?;
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Ok(bytes)
    }

    /// Returns a format number and a reader of its body.
    pub fn tagged(&mut self) -> Result<(u32, Reader<'a>), DecodeError> {
        Ok((self.word()?, Reader(self.opaque()?)))
    }
}
