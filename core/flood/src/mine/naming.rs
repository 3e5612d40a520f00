//! Names the attack vector of a pattern.

use crate::mine::condition::Conditions;
use crate::mine::field::Field;
use crate::mine::library;
use crate::mine::packet::{ACK, FIN, Fragment, GRE, ICMP, ICMPV6, RST, SYN, TCP, UDP};

/// Returns a name that is valid as a DNS label.
pub(crate) fn vector(conditions: &Conditions) -> String {
    let protocol = match conditions.protocol() {
        Some(TCP) => "tcp",
        Some(UDP) => "udp",
        Some(ICMP) => "icmp",
        Some(ICMPV6) => "icmpv6",
        Some(GRE) => "gre",
        Some(50) => "esp",
        _ => "ip-protocol",
    };
    if conditions.get(Field::Fragment).is_some_and(|kinds| kinds.contains(Fragment::Later as u32)) {
        return format!("{protocol}-fragments");
    }
    if conditions.names().is_some_and(|names| names.on_the_wire().is_none()) {
        return "dns-random-subdomains".to_owned();
    }
    let reflector = conditions.value(Field::SourcePort).and_then(library::find);
    if let (Some(UDP), Some(vector)) = (conditions.protocol(), reflector) {
        return vector.name();
    }
    if conditions.iter().any(|condition| matches!(condition.field, Field::Extension(number) if number != 44))
    {
        return "ipv6-extension-header-flood".to_owned();
    }
    let flags = conditions.tcp_flags().map(|(_, set)| set & (SYN | ACK | RST | FIN));
    let is_from_servers = conditions.exact(Field::SourcePort).is_some();
    let name = match (flags, conditions.value(Field::Icmp).map(|kind| kind >> 8)) {
        (Some(SYN), _) => "syn-flood",
        (Some(ACK), _) => "ack-flood",
        (Some(set), _) if set == SYN | ACK && is_from_servers => "syn-ack-reflection",
        (Some(set), _) if set == SYN | ACK => "syn-ack-flood",
        (Some(set), _) if set & RST != 0 => "rst-flood",
        (Some(set), _) if set & FIN != 0 => "fin-flood",
        (_, Some(8 | 128)) => return format!("{protocol}-echo-flood"),
        _ => return format!("{protocol}-flood"),
    };
    name.to_owned()
}
