//! Decodes a table, and reports an invalid one.

use bytemuck::Pod;

use crate::error::{Error, Result};
use crate::records::records;

/// Decodes a table from bytes of any alignment.
pub fn elements<T: Pod>(table: &'static str, bytes: &[u8]) -> Result<Vec<T>> {
    if !bytes.len().is_multiple_of(size_of::<T>()) {
        let detail = format!("{} bytes, not a multiple of the element size {}", bytes.len(), size_of::<T>());
        return Err(Error::InvalidPlan { table, detail });
    }
    Ok(records(bytes).collect())
}

pub fn ensure(is_valid: bool, table: &'static str, detail: impl FnOnce() -> String) -> Result<()> {
    if is_valid { Ok(()) } else { Err(Error::InvalidPlan { table, detail: detail() }) }
}
