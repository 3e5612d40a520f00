//! Feeds a parser from a stream, one record at a time. It never waits for bytes beyond that record, so a live capture works.

use std::io::{ErrorKind, Read};

use pcap_parser::nom::{Err, IResult, Needed};

use crate::error::CaptureError;

/// The size of the largest record, which is also libpcap's limit for a pcapng block.
const MAX_RECORD_BYTES: usize = 16 << 20;

pub(crate) struct Input<'a> {
    source: Box<dyn Read + 'a>,
    /// The bytes of the current record so far.
    record: Vec<u8>,
    /// The position of the current record.
    offset: u64,
}

impl<'a> Input<'a> {
    pub fn new(source: Box<dyn Read + 'a>) -> Input<'a> {
        Input { source, record: Vec::new(), offset: 0 }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    pub fn record(&self) -> &[u8] {
        &self.record
    }

    pub fn damaged(&self, problem: &'static str) -> CaptureError {
        CaptureError::Damaged { offset: self.offset, problem }
    }

    /// Moves on to the next record. Returns false at the end of the capture.
    pub fn advance(&mut self) -> Result<bool, CaptureError> {
        self.offset += self.record.len() as u64;
        self.record.clear();
        self.read_up_to(1)?;
        Ok(!self.record.is_empty())
    }

    /// Reads until the record has `length` bytes.
    pub fn fill(&mut self, length: usize) -> Result<(), CaptureError> {
        self.read_up_to(length.min(MAX_RECORD_BYTES))?;
        match self.record.len() {
            read if read >= length => Ok(()),
            MAX_RECORD_BYTES => Err(self.damaged("a record is longer than 16 MiB")),
            _ => Err(CaptureError::Truncated { offset: self.offset }),
        }
    }

    /// Reads as many bytes as a streaming parser asks for. `parse` returns `None` for an invalid record.
    pub fn parse<T>(&mut self, parse: impl Fn(&[u8]) -> Step<T>) -> Result<Option<T>, CaptureError> {
        loop {
            match parse(&self.record) {
                Step::Done(value) => return Ok(value),
                Step::Needs(missing_bytes) => self.fill(self.record.len().saturating_add(missing_bytes))?,
            }
        }
    }

    fn read_up_to(&mut self, length: usize) -> Result<(), CaptureError> {
        let missing = length.saturating_sub(self.record.len()) as u64;
        match self.source.by_ref().take(missing).read_to_end(&mut self.record) {
            Ok(_) => Ok(()),
            Err(error) => Err(match error.kind() {
                ErrorKind::UnexpectedEof => CaptureError::Truncated { offset: self.offset },
                ErrorKind::InvalidInput | ErrorKind::InvalidData => self.damaged("the gzip data is invalid"),
                _ => error.into(),
            }),
        }
    }
}

/// A parser's result without its borrows.
pub(crate) enum Step<T> {
    /// `None` for an invalid record.
    Done(Option<T>),
    /// The parser needs at least this many more bytes.
    Needs(usize),
}

impl<T> Step<T> {
    /// Converts the result of a streaming parser, and applies `convert` to a complete record.
    pub fn of<P, E>(result: IResult<&[u8], P, E>, convert: impl FnOnce(P) -> T) -> Step<T> {
        match result {
            Ok((_, parsed)) => Step::Done(Some(convert(parsed))),
            Err(Err::Incomplete(Needed::Size(more))) => Step::Needs(more.get()),
            Err(Err::Incomplete(Needed::Unknown)) => Step::Needs(1),
            Err(_) => Step::Done(None),
        }
    }
}
