//! Describes the difference between two similar byte strings. One more prefix in a large set changes only a hash and a count in
//! its manifest.

use std::ops::Range;

use crate::v1::Splice;

/// Two differences become one splice if at most this many bytes lie between them, because a second splice costs as much.
const MAX_GAP: usize = 8;

/// Returns the splices that turn `from` into `to`.
pub fn splices(from: &[u8], to: &[u8]) -> Vec<Splice> {
    let start = common_length(from.iter(), to.iter());
    let common_suffix = common_length(from[start..].iter().rev(), to[start..].iter().rev());
    let old = &from[start..from.len() - common_suffix];
    let new = &to[start..to.len() - common_suffix];
    // If the lengths differ, the bytes have moved, so one splice replaces the whole middle.
    if old.len() != new.len() {
        return vec![Splice { at: start as u32, gone: old.len() as u32, new: new.to_vec() }];
    }
    let splice = |run: Range<usize>| Splice {
        at: (start + run.start) as u32,
        gone: run.len() as u32,
        new: new[run].to_vec(),
    };
    differences(old, new).into_iter().map(splice).collect()
}

/// Applies the splices. Returns `None` if they are out of order or beyond the end.
pub fn spliced(from: &[u8], splices: &[Splice]) -> Option<Vec<u8>> {
    let mut to = Vec::with_capacity(from.len());
    let mut read = 0;
    for Splice { at, gone, new } in splices {
        to.extend_from_slice(from.get(read..*at as usize)?);
        to.extend_from_slice(new);
        read = (*at as usize).checked_add(*gone as usize)?;
    }
    to.extend_from_slice(from.get(read..)?);
    Some(to)
}

fn common_length<'a>(old: impl Iterator<Item = &'a u8>, new: impl Iterator<Item = &'a u8>) -> usize {
    old.zip(new).take_while(|(old, new)| old == new).count()
}

/// Returns the ranges in which two strings of the same length differ.
fn differences(old: &[u8], new: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for at in (0..new.len()).filter(|&at| old[at] != new[at]) {
        match runs.last_mut() {
            Some(last) if at <= last.end + MAX_GAP => last.end = at + 1,
            _ => runs.push(at..at + 1),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_is_equal_is_not_sent() {
        let from: Vec<u8> = (0..200).collect();
        assert_eq!(splices(&from, &from), []);
        let mut to = from.clone();
        (to[50], to[52], to[150]) = (0, 0, 0);
        let sent: Vec<(u32, usize)> = splices(&from, &to).iter().map(|one| (one.at, one.new.len())).collect();
        assert_eq!(sent, [(50, 3), (150, 1)]);
        to.splice(100..100, [7; 32]);
        assert_eq!(splices(&from, &to).len(), 1);
    }

    #[test]
    fn what_does_not_fit_gives_nothing() {
        let splice = |at, gone| Splice { at, gone, new: vec![1] };
        for bad in [
            vec![splice(9, 0)],
            vec![splice(3, 9)],
            vec![splice(5, 1), splice(2, 0)],
            vec![splice(1, u32::MAX)],
        ] {
            assert_eq!(spliced(b"eight...", &bad), None, "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn what_is_spliced_is_the_other(
            from in vec(0u8..3, 0..60),
            edits in vec((0usize..60, any::<bool>(), 0u8..3), 0..6),
        ) {
            let mut to = from.clone();
            for (at, adds, byte) in edits {
                let at = at.min(to.len());
                if adds { to.insert(at, byte) } else if at < to.len() { to[at] = byte }
            }
            prop_assert_eq!(spliced(&from, &splices(&from, &to)), Some(to));
        }
    }
}
