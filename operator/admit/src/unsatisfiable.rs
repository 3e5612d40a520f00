//! Rejects combinations of fields that no packet satisfies, each with its own fix.
//!
//! Other matches that accept no packet are valid, and lint warns about them.

use sluice_policy::match_space::{Field, Header, PacketKind};
use sluice_policy::{Match, NO_VLAN, PrefixSet, TcpFlags};

use crate::error::Validator;

const _: () = assert!(sluice_crds::NO_VLAN == NO_VLAN);

pub(crate) fn check(matches: &Match, path: &str, validator: &mut Validator) {
    check_protocols(matches, path, validator);
    check_patterns(matches, path, validator);
    check_vlans(matches, path, validator);
    check_families(matches, path, validator);
}

/// Whether the match restricts a transport field, and lists only protocols that lack it.
fn lacks_protocol_for(field: Field, matches: &Match) -> bool {
    let Header::Transport(protocols) = field.header() else { return false };
    field.is_restricted(matches)
        && !matches.protocols.is_empty()
        && !protocols.iter().any(|protocol| matches.protocols.contains(protocol))
}

fn check_protocols(matches: &Match, path: &str, validator: &mut Validator) {
    if lacks_protocol_for(Field::SourcePort, matches) || lacks_protocol_for(Field::DestinationPort, matches) {
        let message = "ports never match, because none of the protocols has ports: add TCP, UDP, UDPLite, SCTP or \
             DCCP to protocols, or remove the ports";
        validator.reject(path, message);
    }
    if lacks_protocol_for(Field::TcpFlags, matches) {
        validator.reject(
            path,
            "tcpFlags never match without the protocol TCP: add TCP to protocols, or remove tcpFlags",
        );
    }
    if lacks_protocol_for(Field::Icmp, matches) {
        let message =
            "icmp never matches without an ICMP protocol: add ICMP or IPv6-ICMP to protocols, or remove icmp";
        validator.reject(path, message);
    }
    if !matches.icmp.is_empty() && (matches.has_ports() || matches.tcp_flags.is_some()) {
        validator.reject(path, "icmp combined with ports or tcpFlags never matches: write two rules");
    }
}

fn check_patterns(matches: &Match, path: &str, validator: &mut Validator) {
    let has_dns = matches.patterns.dns.is_some();
    let has_p0f = !matches.patterns.p0f.is_empty();
    let has_icmp = !matches.icmp.is_empty();
    if has_dns && has_p0f {
        validator.reject(path, "dns matches only UDP, and p0f only TCP: write two rules");
        return;
    }
    if has_dns && (lacks_protocol_for(Field::DnsName, matches) || has_icmp || matches.tcp_flags.is_some()) {
        validator.reject(
            path,
            "dns matches only UDP, which the other fields exclude: remove protocols, icmp and tcpFlags",
        );
    }
    let TcpFlags { set, unset } = matches.tcp_flags.unwrap_or_default();
    let excludes_syn = unset & TcpFlags::OF_P0F.set != 0 || set & TcpFlags::OF_P0F.unset != 0;
    if has_p0f && (lacks_protocol_for(Field::P0f, matches) || has_icmp || excludes_syn) {
        validator.reject(path, "p0f matches only TCP SYN packets, which the other fields exclude: remove protocols, icmp and tcpFlags");
    }
}

fn check_vlans(matches: &Match, path: &str, validator: &mut Validator) {
    let no_tag = NO_VLAN..=NO_VLAN;
    let is_untagged = !matches.outer_vlan.is_empty() && matches.outer_vlan.iter().all(|ids| *ids == no_tag);
    if is_untagged && !matches.inner_vlan.is_empty() && !matches.inner_vlan.contains(&no_tag) {
        let message = "a packet without an outer tag has no inner one: add ids to outer, or none to inner";
        validator.reject(format!("{path}.vlans"), message);
    }
}

fn check_families(matches: &Match, path: &str, validator: &mut Validator) {
    if PacketKind::WITHOUT_LATER_FRAGMENTS.into_iter().any(|kind| fits_family(matches, kind)) {
        return;
    }
    let has_ip_ether_type = has_value_in(Field::EtherType, matches, PacketKind::V4)
        || has_value_in(Field::EtherType, matches, PacketKind::V6);
    let message = if !has_ip_ether_type {
        "IP fields never match, because etherTypes has neither IPv4 nor IPv6: add IPv4 or IPv6 to etherTypes, or \
         remove the IP fields"
    } else {
        "the fields are of different address families and never match the same packet: write one rule for IPv4 and \
             one for IPv6"
    };
    validator.reject(path, message);
}

/// Whether every field of the match is meant for packets of this kind.
fn fits_family(matches: &Match, kind: PacketKind) -> bool {
    if kind == PacketKind::NoIp && matches.has_layer4_fields() {
        return false;
    }
    Field::restricted_by(matches).all(|field| field.header().is_in(kind))
        && has_value_in(Field::EtherType, matches, kind)
        && has_value_in(Field::Icmp, matches, kind)
        && matches.sources.iter().chain(&matches.destinations).all(|addresses| names_family(addresses, kind))
}

/// Whether the match accepts a value of the field that occurs in packets of this kind.
fn has_value_in(field: Field, matches: &Match, kind: PacketKind) -> bool {
    field.accepted(matches, kind).is_none_or(|accepted| accepted.meets(&field.values(kind)))
}

/// Whether the addresses can include the IP family of `kind`. It ignores the exceptions, because a rule that excepts all of
/// its addresses is valid.
fn names_family(addresses: &PrefixSet, kind: PacketKind) -> bool {
    let has_prefix = if kind.is_v4() { !addresses.v4.is_empty() } else { !addresses.v6.is_empty() };
    has_prefix || addresses.is_open() || !addresses.sets.is_empty()
}
