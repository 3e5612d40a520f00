//! Values of the dimensions for IPv4 options and IPv6 extension headers.

/// The options of an IPv4 header, in `0..VALUES`: 0 without options, otherwise 1 plus a bitmask of the
/// options.
pub mod ip_options {
    pub const NONE: u32 = 0;
    /// The header is longer than 20 bytes. The option bits are added to this value.
    pub const PRESENT: u32 = 1;
    pub const VALUES: u32 = PRESENT + (1 << 8);

    pub const RECORD_ROUTE: u32 = 1;
    pub const TIMESTAMP: u32 = 1 << 1;
    pub const SECURITY: u32 = 1 << 2;
    pub const LSRR: u32 = 1 << 3;
    pub const STREAM_ID: u32 = 1 << 4;
    pub const SSRR: u32 = 1 << 5;
    pub const ROUTER_ALERT: u32 = 1 << 6;
    /// Any other option, except padding.
    pub const OTHER: u32 = 1 << 7;
}

/// One bit for each kind of IPv6 extension header. Truncated headers do not count.
pub mod extension_headers {
    pub const HOP_BY_HOP: u32 = 1;
    pub const ROUTING: u32 = 1 << 1;
    pub const FRAGMENT: u32 = 1 << 2;
    pub const AUTHENTICATION: u32 = 1 << 3;
    pub const DESTINATION_OPTIONS: u32 = 1 << 4;
    pub const MOBILITY: u32 = 1 << 5;
    pub const HIP: u32 = 1 << 6;
    pub const SHIM6: u32 = 1 << 7;
    pub const VALUES: u32 = 1 << 8;
}
