//! Reaches the only element of a map without a lookup.

/// Returns the address of the only element of a map. It takes one instruction, where a lookup takes eight.
/// It needs an `unsafe` block, in which `$type` must be the type of the element.
macro_rules! direct_value {
    ($map:path => $type:ty) => {{
        let value: *mut $type;
        core::arch::asm!(
            "{0} = {map} ll", "{0} ^= {marker}", out(reg) value, map = sym $map,
            marker = const sluice_abi::fast_path::DIRECT_VALUE, options(pure, nomem, nostack),
        );
        value
    }};
}
pub(crate) use direct_value;
