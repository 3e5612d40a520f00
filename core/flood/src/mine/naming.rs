//! Names the attack vector of a pattern.

use crate::mine::condition::Conditions;
use crate::mine::field::{Field, icmp_type_of};
use crate::mine::library;
use crate::mine::packet::{
    ACK, ECHO_REQUEST, ECHO_REQUEST_V6, ESP, FIN, FRAGMENT_HEADER, Fragment, GRE, ICMP, ICMPV6, RST, SYN,
    TCP, UDP,
};

/// Returns a name that is valid as a DNS label.
pub(crate) fn vector(conditions: &Conditions) -> String {
    let protocol = match conditions.protocol() {
        Some(TCP) => "tcp",
        Some(UDP) => "udp",
        Some(ICMP) => "icmp",
        Some(ICMPV6) => "icmpv6",
        Some(GRE) => "gre",
        Some(ESP) => "esp",
        _ => "ip-protocol",
    };
    if conditions.get(Field::Fragment).is_some_and(|kinds| kinds.contains(Fragment::Later as u32)) {
        return format!("{protocol}-fragments");
    }
    let has_wildcard_names = conditions.names().is_some_and(|names| names.on_the_wire().is_none());
    if has_wildcard_names {
        return "dns-random-subdomains".to_owned();
    }
    let reflector = conditions.value(Field::SourcePort).and_then(library::find);
    if let (Some(UDP), Some(vector)) = (conditions.protocol(), reflector) {
        return vector.name();
    }
    let is_unusual_extension = |field| matches!(field, Field::Extension(number) if number != FRAGMENT_HEADER);
    if conditions.iter().any(|condition| is_unusual_extension(condition.field)) {
        return "ipv6-extension-header-flood".to_owned();
    }
    let flags = conditions.tcp_flags().map(|(_, set)| set & (SYN | ACK | RST | FIN));
    let is_from_servers = conditions.exact(Field::SourcePort).is_some();
    let icmp_type = conditions.value(Field::Icmp).map(icmp_type_of);
    let name = match (flags, icmp_type) {
        (Some(SYN), _) => "syn-flood",
        (Some(ACK), _) => "ack-flood",
        (Some(set), _) if set == SYN | ACK && is_from_servers => "syn-ack-reflection",
        (Some(set), _) if set == SYN | ACK => "syn-ack-flood",
        (Some(set), _) if set & RST != 0 => "rst-flood",
        (Some(set), _) if set & FIN != 0 => "fin-flood",
        (_, Some(ECHO_REQUEST | ECHO_REQUEST_V6)) => return format!("{protocol}-echo-flood"),
        _ => return format!("{protocol}-flood"),
    };
    name.to_owned()
}
