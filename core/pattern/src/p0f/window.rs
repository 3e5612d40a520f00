//! The order in which p0f looks for a divisor of the window.
//!
//! Only the first divisor that leaves no remainder counts. A window of 14,600 is therefore `mss*10` with an MSS of 1,400 too.

/// With a smaller MSS, p0f recognises no multiple.
pub const MIN_MSS: u16 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Mss,
    Mtu,
}

#[derive(Clone, Copy)]
pub enum Divisor {
    Constant(u16),
    MssPlus(i16),
    /// The MSS plus the packet's own IP and TCP headers.
    MssPlusHeaders,
}

/// The packets for which p0f tries a divisor.
#[derive(Clone, Copy)]
pub enum Scope {
    All,
    /// Those whose last timestamp option has a value other than 0.
    Timestamped,
    Ipv6,
}

/// The constants are the MSS of Ethernet for each IP version, without and with the 12 bytes of timestamps, and its MTU.
pub const DIVISORS: [(Unit, Divisor, Scope); 10] = [
    (Unit::Mss, Divisor::MssPlus(0), Scope::All),
    (Unit::Mss, Divisor::MssPlus(-12), Scope::Timestamped),
    (Unit::Mss, Divisor::Constant(1460), Scope::All),
    (Unit::Mss, Divisor::Constant(1448), Scope::All),
    (Unit::Mss, Divisor::Constant(1440), Scope::Ipv6),
    (Unit::Mss, Divisor::Constant(1428), Scope::Ipv6),
    (Unit::Mtu, Divisor::MssPlus(40), Scope::All),
    (Unit::Mtu, Divisor::MssPlusHeaders, Scope::All),
    (Unit::Mtu, Divisor::MssPlus(60), Scope::Ipv6),
    (Unit::Mtu, Divisor::Constant(1500), Scope::All),
];
