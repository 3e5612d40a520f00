//! Emits the code that reads options one by one, for layouts with bad, repeated or variable-length options.
//!
//! Programs have no loops, so the code is a trie of the layouts. It stops at the first option that no layout has.

use sluice_plan::match_program::Operation::{Add, Subtract};
use sluice_plan::match_program::Relation::{Above, Below, Equal};
use sluice_plan::match_program::{Builder, Label, Operand};
use sluice_policy::pattern::{P0fLayout, P0fQuirk};

use super::dispatch::dispatch;
use super::facts::{CURSOR, LEFT, SCRATCH, TCP, mark, mark_unless};
use super::options::{self, Size, TCP_HEADER};
use super::signatures::Signatures;
use super::{headers, values};

const KIND_OFFSET: u32 = 0;
const LENGTH_OFFSET: u32 = 1;
const KIND_AND_LENGTH_BYTES: u64 = 2;
const END_OF_LIST_BYTES: u64 = 1;

type Group<'s> = (&'s P0fLayout, &'s Signatures);

/// Emits code that exits with the result if the packet has one of the layouts, and otherwise jumps to `miss`.
pub fn emit(code: &mut Builder, groups: &[Group], miss: Label) {
    let fixed_part = u64::from(TCP_HEADER);
    headers::load_tcp_length(code, LEFT);
    code.jump_if(LEFT, Below, fixed_part, miss);
    code.set(CURSOR, TCP);
    advance(code, fixed_part.into());
    emit_options_from(code, groups, 0, None, miss);
}

/// Continues after the `depth` options that the groups share. `aborted` is the target for a last option that is unreadable.
fn emit_options_from(
    code: &mut Builder,
    groups: &[Group],
    depth: usize,
    aborted: Option<Label>,
    miss: Label,
) {
    // The group whose layout ends here, if there is one.
    let ending_here = groups.iter().find(|(layout, _)| next_kind(layout, depth).is_none());
    let no_bytes_left = code.label();
    code.jump_if(LEFT, Equal, 0, no_bytes_left);
    if depth < P0fLayout::MAX_OPTIONS {
        load_option_byte(code, KIND_OFFSET);
        let by_kind = groups.iter().filter_map(|group| Some((next_kind(group.0, depth)?.into(), *group)));
        dispatch(code, SCRATCH, by_kind, miss, |code, kind, groups| match kind as u8 {
            options::END_OF_LIST => end_of_list(code, groups, miss),
            kind => option(code, kind, groups, depth, miss),
        });
    }
    // Options beyond p0f's limit arrive here too.
    if let Some(aborted) = aborted {
        code.bind(aborted);
    }
    if let Some((_, signatures)) = ending_here {
        // Bytes remain that are no readable option. A clean end jumps past this mark.
        mark(code, P0fQuirk::BadOptions);
        code.bind(no_bytes_left);
        signatures.emit(code);
    } else {
        code.bind(no_bytes_left);
        code.jump(miss);
    }
}

fn next_kind(layout: &P0fLayout, depth: usize) -> Option<u8> {
    match layout.kinds.get(depth) {
        Some(kind) => Some(*kind),
        None if layout.padding.is_some() => Some(options::END_OF_LIST),
        None => None,
    }
}

fn option(code: &mut Builder, kind: u8, groups: &[Group], depth: usize, miss: Label) {
    let aborted = code.label();
    match options::size(kind) {
        Size::Fixed(1) => advance(code, 1.into()),
        Size::Fixed(size) => {
            let size = u64::from(size);
            code.jump_if(LEFT, Below, size, aborted);
            load_option_byte(code, LENGTH_OFFSET);
            mark_unless(code, P0fQuirk::BadOptions, SCRATCH, Equal, size);
            // All groups share the options before this one.
            let (layout, _) = groups[0];
            let is_repeated = layout.kinds[..depth].contains(&kind);
            values::read(code, kind, CURSOR, 0, is_repeated);
            advance(code, size.into());
        }
        Size::Declared(sizes) => {
            code.jump_if(LEFT, Below, KIND_AND_LENGTH_BYTES, aborted);
            load_option_byte(code, LENGTH_OFFSET);
            code.jump_if(SCRATCH, Below, u64::from(*sizes.start()), aborted);
            code.jump_if(SCRATCH, Above, u64::from(*sizes.end()), aborted);
            code.jump_if(SCRATCH, Above, LEFT, aborted);
            advance(code, SCRATCH.into());
        }
    }
    emit_options_from(code, groups, depth + 1, Some(aborted), miss);
}

fn end_of_list(code: &mut Builder, groups: &[Group], miss: Label) {
    let by_length = groups.iter().filter_map(|(layout, signatures)| {
        Some((END_OF_LIST_BYTES + u64::from(layout.padding?), *signatures))
    });
    dispatch(code, LEFT, by_length, miss, |code, length, signatures| {
        let padding_bytes = length - END_OF_LIST_BYTES;
        values::read_padding(code, padding_bytes as u8, CURSOR, 0);
        signatures[0].emit(code);
    });
}

/// Loads a byte of the current option into `SCRATCH`.
fn load_option_byte(code: &mut Builder, offset: u32) {
    code.load(SCRATCH, 1, Some(CURSOR), offset);
}

fn advance(code: &mut Builder, bytes: Operand) {
    code.compute(CURSOR, Add, bytes);
    code.compute(LEFT, Subtract, bytes);
}
