//! Reads the names of counters.
//!
//! A rule's counter has the rule's name. Built-in counters begin with an underscore, as `_default` does. The counter of a
//! load balancer's backend is named `VIP:PORT/PROTOCOL>BACKEND`.

pub fn is_built_in(name: &str) -> bool {
    name.starts_with('_')
}

/// Whether the name contains a VIP. An IPv4 address has dots and an IPv6 address has colons, but a rule's name has neither.
pub fn is_of_vip(name: &str) -> bool {
    name.contains(['.', ':'])
}

/// Returns the backend's address if this is the counter of a load balancer's backend.
pub fn backend(name: &str) -> Option<&str> {
    let (_vip, backend) = name.split_once('>')?;
    Some(backend)
}
