//! Emits the code that recognises well-formed layouts in which every option has a fixed position.

use sluice_plan::match_program::Operation::And;
use sluice_plan::match_program::Relation::NotEqual;
use sluice_plan::match_program::{Builder, Label};
use sluice_policy::pattern::P0fLayout;

use super::dispatch::dispatch;
use super::facts::{SCRATCH, TCP, WORD};
use super::options::{self, Size, TCP_HEADER};
use super::signatures::Signatures;
use super::values;

pub struct Template<'s> {
    /// The whole TCP header. The layout determines the kind and length bytes, and `None` is any byte.
    bytes: Vec<Option<u8>>,
    /// The offset and kind of each option.
    options: Vec<(u32, u8)>,
    /// The offset of the end-of-list option and the bytes behind it.
    end_of_list: Option<(u32, u8)>,
    signatures: &'s Signatures,
}

impl<'s> Template<'s> {
    /// Whether every option has a fixed size, and none replaces the value of another.
    pub fn fits(layout: &P0fLayout) -> bool {
        let kinds = &layout.kinds;
        let repeats =
            |(index, kind): (usize, &u8)| options::has_value(*kind) && kinds[..index].contains(kind);
        options::fixed_length(layout).is_some() && !kinds.iter().enumerate().any(repeats)
    }

    /// The layout must [fit](Template::fits).
    pub fn new(layout: &P0fLayout, signatures: &'s Signatures) -> Template<'s> {
        let mut bytes = vec![None; TCP_HEADER.into()];
        let mut options = Vec::new();
        for &kind in &layout.kinds {
            let Size::Fixed(size) = options::size(kind) else { unreachable!("the layout fits a template") };
            let start = bytes.len();
            options.push((start as u32, kind));
            bytes.extend([Some(kind), Some(size)]);
            // This adds the value bytes. For `nop`, which has only one byte, it removes the length byte.
            bytes.resize(start + usize::from(size), None);
        }
        let end_of_list = layout.padding.map(|padding| (bytes.len() as u32, padding));
        if let Some(padding) = layout.padding {
            bytes.push(Some(options::END_OF_LIST));
            bytes.resize(bytes.len() + usize::from(padding), None);
        }
        Template { bytes, options, end_of_list, signatures }
    }

    /// Compares all determined bytes, with as few loads as possible.
    fn verify(&self, code: &mut Builder, mismatch: Label) {
        let mut next = 0;
        while let Some(first) = (next..self.bytes.len()).find(|position| self.bytes[*position].is_some()) {
            let span =
                self.bytes[first..].iter().take(8).rposition(Option::is_some).map_or(1, |last| last + 1);
            let size = span.next_power_of_two();
            // A load beyond the header could fail.
            let start = first.min(self.bytes.len() - size);
            next = start + size;
            let mut mask = 0_u64;
            let mut value = 0_u64;
            for byte in &self.bytes[start..next] {
                mask <<= 8;
                value <<= 8;
                if let Some(byte) = byte {
                    mask |= 0xff;
                    value |= u64::from(*byte);
                }
            }
            code.load(SCRATCH, size as u8, Some(TCP), start as u32);
            if self.bytes[start..next].contains(&None) {
                code.compute(SCRATCH, And, mask);
            }
            code.jump_if(SCRATCH, NotEqual, value, mismatch);
        }
    }

    fn emit(&self, code: &mut Builder, mismatch: Label) {
        self.verify(code, mismatch);
        for &(offset, kind) in &self.options {
            // A template has no repeated option.
            let is_repeated = false;
            values::read(code, kind, TCP, offset, is_repeated);
        }
        if let Some((offset, padding)) = self.end_of_list {
            values::read_padding(code, padding, TCP, offset);
        }
        self.signatures.emit(code);
    }
}

/// Emits code that exits with the result if a template fits the packet, and otherwise jumps to `mismatch` with the facts
/// unchanged.
/// [`WORD`] holds the length of the TCP header.
pub fn emit(code: &mut Builder, templates: &[Template], mismatch: Label) {
    let by_length = templates.iter().map(|template| (template.bytes.len() as u64, template));
    dispatch(code, WORD, by_length, mismatch, |code, _, candidates| choose(code, candidates, mismatch));
}

/// Narrows down templates of one length by the first option in which they differ.
fn choose(code: &mut Builder, candidates: &[&Template], mismatch: Label) {
    let first = candidates[0];
    let differs =
        |position: &usize| candidates.iter().any(|other| other.bytes[*position] != first.bytes[*position]);
    let Some(offset) = (0..first.bytes.len()).find(differs) else { return first.emit(code, mismatch) };
    code.load(SCRATCH, 1, Some(TCP), offset as u32);
    let by_kind = candidates.iter().filter_map(|template| Some((template.bytes[offset]?.into(), *template)));
    dispatch(code, SCRATCH, by_kind, mismatch, |code, _, candidates| choose(code, candidates, mismatch));
}
