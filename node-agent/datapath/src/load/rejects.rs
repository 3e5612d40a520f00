//! Marks the entries of the action Reject in the kernel's table, and finds the marks again.

use sluice_abi::{Entry, reject};

use crate::records::records;

/// Returns the table of entries with a mark on each of `rejects`.
pub fn marked(entries: &[u8], rejects: &[u16]) -> Vec<u8> {
    let mut entries = entries.to_vec();
    let (elements, _) = entries.as_chunks_mut::<{ size_of::<Entry>() }>();
    for &number in rejects {
        if let Some(bytes) = elements.get_mut(usize::from(number)) {
            let entry = Entry { setting: reject::SETTING, ..bytemuck::pod_read_unaligned(bytes) };
            bytes.copy_from_slice(bytemuck::bytes_of(&entry));
        }
    }
    entries
}

/// The inverse of [`marked`]. Returns the table without marks, and the entries that had one.
pub fn unmarked(entries: &[u8]) -> (Vec<u8>, Vec<u16>) {
    let mut entries: Vec<Entry> = records(entries).collect();
    let mut rejects = Vec::new();
    for (number, entry) in (0..).zip(&mut entries) {
        if entry.rejects() {
            entry.setting = 0;
            rejects.push(number);
        }
    }
    (bytemuck::cast_slice(&entries).to_vec(), rejects)
}
