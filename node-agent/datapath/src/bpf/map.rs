//! Creates, reads, writes and freezes BPF maps as raw bytes.
//!
//! Whole maps are transferred in batches, and small changes one element at a time.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{Ordering, fence};

use sluice_abi::MapShape;

use super::info::{MapInfo, map_info};
use super::syscall::{call, call_for_fd, object_name};

const MAP_CREATE: libc::c_int = 0;
const LOOKUP_ELEM: libc::c_int = 1;
const UPDATE_ELEM: libc::c_int = 2;
const DELETE_ELEM: libc::c_int = 3;
const MAP_FREEZE: libc::c_int = 22;
const LOOKUP_BATCH: libc::c_int = 24;
const UPDATE_BATCH: libc::c_int = 26;

#[repr(C)]
struct CreateAttr {
    kind: u32,
    key: u32,
    value: u32,
    entries: u32,
    flags: u32,
    inner: u32,
    numa_node: u32,
    name: [u8; 16],
}

#[repr(C)]
struct ElementAttr {
    map: u32,
    padding: u32,
    key: u64,
    value: u64,
    flags: u64,
}

#[repr(C)]
#[derive(Default)]
struct BatchAttr {
    in_batch: u64,
    out_batch: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
    element_flags: u64,
    flags: u64,
}

pub fn create_map(name: &str, shape: &MapShape) -> io::Result<OwnedFd> {
    // The kernel takes the shape of inner maps from a template.
    let template = shape.inner.map(|inner| create_map(name, inner)).transpose()?;
    let mut attr = CreateAttr {
        kind: shape.kind,
        key: shape.key,
        value: shape.value,
        entries: shape.entries,
        flags: shape.flags,
        inner: template.as_ref().map_or(0, |template| template.as_raw_fd() as u32),
        numa_node: 0,
        name: object_name(name),
    };

    call_for_fd(MAP_CREATE, &mut attr)
}

/// Sets one value of a map that is not per CPU.
///
/// Other CPUs can see this thread's earlier writes to any map before they see a part of this one. The words of one value have no order.
pub fn update(map: BorrowedFd<'_>, key: &[u8], value: &[u8]) -> io::Result<()> {
    let info = map_info(map)?;
    check_len(key.len(), info.key_size)?;
    check_len(value.len(), info.value_size)?;
    // The kernel copies an array's value with plain stores, which arm64 may reorder, and a system call promises no barrier. It makes
    // those stores in this thread, so a barrier in user space orders them too.
    fence(Ordering::SeqCst);
    call_on_element(UPDATE_ELEM, map, key, value.as_ptr() as u64)
}

/// Sets `count` elements; `keys` and `values` hold them one after another.
pub fn update_batch(map: BorrowedFd<'_>, keys: &[u8], values: &[u8], count: u32) -> io::Result<()> {
    if count == 0 {
        return Ok(());
    }
    let info = map_info(map)?;
    check_len(keys.len(), info.key_size * count)?;
    check_len(values.len(), info.value_size * count)?;
    let mut attr = BatchAttr {
        keys: keys.as_ptr() as u64,
        values: values.as_ptr() as u64,
        count,
        map: map.as_raw_fd() as u32,
        ..BatchAttr::default()
    };
    call(UPDATE_BATCH, &mut attr).map(drop)
}

/// Reads one value of a map that is not per CPU.
pub fn lookup(map: BorrowedFd<'_>, key: &[u8], value: &mut [u8]) -> io::Result<()> {
    let info = map_info(map)?;
    check_len(key.len(), info.key_size)?;
    check_len(value.len(), info.value_size)?;
    call_on_element(LOOKUP_ELEM, map, key, value.as_mut_ptr() as u64)
}

/// Sets the values of all CPUs of some elements of a per-CPU array to zero.
pub fn zero_per_cpu(map: BorrowedFd<'_>, indices: &[u32], cpus: usize) -> io::Result<()> {
    /// Limits the size of the buffer, which holds one value per element and CPU.
    const BATCH_SIZE: usize = 1024;
    let info = map_info(map)?;
    check_len(size_of::<u32>(), info.key_size)?;
    let stride = (info.value_size as usize).next_multiple_of(8) * cpus;
    let zeros = vec![0u8; stride * BATCH_SIZE.min(indices.len())];
    for indices in indices.chunks(BATCH_SIZE) {
        let mut attr = BatchAttr {
            keys: indices.as_ptr() as u64,
            values: zeros.as_ptr() as u64,
            count: indices.len() as u32,
            map: map.as_raw_fd() as u32,
            ..BatchAttr::default()
        };
        call(UPDATE_BATCH, &mut attr)?;
    }
    Ok(())
}

/// Sets elements of a per-CPU map to `value` on every CPU. `keys` holds the concatenated keys.
#[cfg(feature = "bench")]
pub fn update_per_cpu(map: BorrowedFd<'_>, keys: &[u8], value: &[u8], cpus: usize) -> io::Result<()> {
    let info = map_info(map)?;
    check_len(value.len(), info.value_size)?;
    let count = keys.len() / info.key_size as usize;
    check_len(keys.len(), info.key_size * count as u32)?;
    let mut padded = value.to_vec();
    padded.resize(value.len().next_multiple_of(8), 0);
    let values = padded.repeat(cpus * count);
    let mut attr = BatchAttr {
        keys: keys.as_ptr() as u64,
        values: values.as_ptr() as u64,
        count: count as u32,
        map: map.as_raw_fd() as u32,
        ..BatchAttr::default()
    };
    call(UPDATE_BATCH, &mut attr).map(drop)
}

/// Missing keys are `NotFound`.
pub fn delete(map: BorrowedFd<'_>, key: &[u8]) -> io::Result<()> {
    check_len(key.len(), map_info(map)?.key_size)?;
    call_on_element(DELETE_ELEM, map, key, 0)
}

/// Returns the id of the object at an index of an array of maps or programs.
pub fn inner_id(outer: BorrowedFd<'_>, index: u32) -> io::Result<Option<u32>> {
    let mut id = [0; 4];
    match lookup(outer, &index.to_ne_bytes(), &mut id) {
        Ok(()) => Ok(Some(u32::from_ne_bytes(id))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Empties an index of an array of maps or programs. Looking first saves the kernel's wait for running programs.
pub fn remove_inner(outer: BorrowedFd<'_>, index: u32) -> io::Result<()> {
    if inner_id(outer, index)?.is_none() {
        return Ok(());
    }
    match delete(outer, &index.to_ne_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Makes the map permanently read-only to user space.
pub fn freeze(map: BorrowedFd<'_>) -> io::Result<()> {
    let mut fd = map.as_raw_fd() as u32;
    call(MAP_FREEZE, &mut fd).map(drop)
}

/// Callers check this before [`freeze`], which fails with `EBUSY` on a frozen map.
pub fn is_frozen(map: BorrowedFd<'_>) -> io::Result<bool> {
    let info = std::fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", map.as_raw_fd()))?;
    Ok(info.lines().any(|line| line.strip_prefix("frozen:").is_some_and(|value| value.trim() == "1")))
}

/// A key and its value.
pub type Element = (Vec<u8>, Vec<u8>);

/// Returns every element, in the kernel's order.
pub fn read_all(map: BorrowedFd<'_>) -> io::Result<Vec<Element>> {
    let info = map_info(map)?;
    let Batch { keys, values } = read_range(map, &info, 0, info.max_entries, info.value_size as usize)?;
    let elements = keys
        .chunks_exact(info.key_size as usize)
        .zip(values.chunks_exact(info.value_size as usize))
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect();
    Ok(elements)
}

/// Returns the values of an array that is not per CPU, one after another.
pub fn array_values(map: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    let info = map_info(map)?;
    Ok(read_range(map, &info, 0, info.max_entries, info.value_size as usize)?.values)
}

/// Like [`array_values`], for `count` elements from index `first`.
pub fn array_range(map: BorrowedFd<'_>, first: u32, count: u32) -> io::Result<Vec<u8>> {
    let info = map_info(map)?;
    Ok(read_range(map, &info, first, count, info.value_size as usize)?.values)
}

/// Whether an array's concatenated values equal `values`.
pub fn holds(map: BorrowedFd<'_>, values: &[u8]) -> io::Result<bool> {
    /// Elements per read. A small batch stays in the CPU cache until it is compared.
    const BATCH_SIZE: u32 = 64;
    let info = map_info(map)?;
    check_len(values.len(), info.value_size * info.max_entries)?;
    let stride = info.value_size as usize;
    for (first, expected) in
        (0..).step_by(BATCH_SIZE as usize).zip(values.chunks(BATCH_SIZE as usize * stride))
    {
        let count = (expected.len() / stride) as u32;
        if read_range(map, &info, first, count, stride)?.values != expected {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads `count` elements of a per-CPU array, starting at `first`. Each has one value per possible CPU,
/// padded to a multiple of 8 bytes.
pub fn per_cpu_elements(
    map: BorrowedFd<'_>,
    first: u32,
    count: u32,
    cpus: usize,
) -> io::Result<Vec<Vec<u8>>> {
    let info = map_info(map)?;
    let stride = (info.value_size as usize).next_multiple_of(8) * cpus;
    let values = read_range(map, &info, first, count, stride)?.values;
    Ok(values.chunks_exact(stride).map(<[u8]>::to_vec).collect())
}

/// The concatenated keys and the concatenated values of some elements.
struct Batch {
    keys: Vec<u8>,
    values: Vec<u8>,
}

/// Reads `count` elements in one batch, starting at index `first`. For a hash map, `first` must be 0.
fn read_range(
    map: BorrowedFd<'_>,
    info: &MapInfo,
    first: u32,
    count: u32,
    stride: usize,
) -> io::Result<Batch> {
    if count == 0 {
        return Ok(Batch { keys: Vec::new(), values: Vec::new() });
    }
    let mut keys = vec![0u8; count as usize * info.key_size as usize];
    let mut values = vec![0u8; count as usize * stride];
    // The batch cursor is the previous key for an array, and a bucket number for a hash map.
    let previous_key = first.wrapping_sub(1).to_ne_bytes();
    let mut cursor = vec![0u8; (info.key_size as usize).max(8)];
    let mut attr = BatchAttr {
        in_batch: if first == 0 { 0 } else { previous_key.as_ptr() as u64 },
        out_batch: cursor.as_mut_ptr() as u64,
        keys: keys.as_mut_ptr() as u64,
        values: values.as_mut_ptr() as u64,
        count,
        map: map.as_raw_fd() as u32,
        ..BatchAttr::default()
    };
    match call(LOOKUP_BATCH, &mut attr) {
        // `ENOENT` marks the end of the map. The elements before it have been read.
        Err(error) if error.raw_os_error() != Some(libc::ENOENT) => return Err(error),
        _ => {}
    }
    keys.truncate(attr.count as usize * info.key_size as usize);
    values.truncate(attr.count as usize * stride);
    Ok(Batch { keys, values })
}

/// The kernel takes key and value sizes from the map, so a shorter slice would be accessed out of bounds.
fn check_len(length: usize, expected: u32) -> io::Result<()> {
    if length == expected as usize {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{length} bytes where the map has {expected}")))
}

fn call_on_element(command: libc::c_int, map: BorrowedFd<'_>, key: &[u8], value: u64) -> io::Result<()> {
    let mut attr =
        ElementAttr { map: map.as_raw_fd() as u32, padding: 0, key: key.as_ptr() as u64, value, flags: 0 };
    call(command, &mut attr).map(drop)
}
