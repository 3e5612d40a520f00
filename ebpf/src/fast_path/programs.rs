//! Defines the programs that the agent copies into the fast path.

/// Defines a program `fast_NAME_NUMBER` for each shape with one of these numbers. Its arguments follow the context and the headers.
macro_rules! programs {
    ($name:ident for $numbers:tt $arguments:tt) => { programs!($name for $numbers $arguments -> u32); };
    ($name:ident for [$($number:literal)*] $arguments:tt -> $result:ty) => { $(programs!($name, $number, $arguments, $result);)* };
    ($name:ident, $number:literal, ($($argument:ident: $type:ty),*), $result:ty) => {
        const _: () = {
            #[unsafe(export_name = concat!("fast_", stringify!($name), "_", $number))]
            #[unsafe(link_section = "xdp.frags")]
            extern "C" fn program(context: *mut $crate::frame::Context, network: *mut u8, $($argument: $type),*) -> $result {
                let shape = const { sluice_abi::shape::Shape::numbered($number) };
                $name(context, $crate::headers::Headers { network, shape }, $($argument),*)
            }
        };
    };
}
pub(super) use programs;
