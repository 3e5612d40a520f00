//! IP protocol numbers, and their keywords in IANA's "Assigned Internet Protocol Numbers".

pub const ICMP: u8 = 1;
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
pub const GRE: u8 = 47;
pub const ESP: u8 = 50;
pub const ICMPV6: u8 = 58;
pub const SCTP: u8 = 132;

/// Parses a name in any case, or a decimal number without leading zeros.
pub fn protocol_number(text: &str) -> Option<u8> {
    if text.starts_with(|c: char| c.is_ascii_digit()) && text.bytes().all(|b| b.is_ascii_digit()) {
        let has_leading_zero = text.len() > 1 && text.starts_with('0');
        return if has_leading_zero { None } else { text.parse().ok() };
    }
    NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(number, _)| *number)
}

/// Returns the name that IANA gives a protocol number.
pub fn protocol_name(number: u8) -> Option<&'static str> {
    NAMES.iter().find(|(known, _)| *known == number).map(|(_, name)| *name)
}

/// Returns all names, in the order of their numbers.
pub fn protocol_names() -> impl Iterator<Item = &'static str> {
    NAMES.iter().map(|(_, name)| *name)
}

#[rustfmt::skip]
const NAMES: &[(u8, &str)] = &[
    (0, "HOPOPT"), (1, "ICMP"), (2, "IGMP"), (3, "GGP"), (4, "IPv4"), (5, "ST"), (6, "TCP"), (7, "CBT"),
    (8, "EGP"), (9, "IGP"), (10, "BBN-RCC-MON"), (11, "NVP-II"), (12, "PUP"), (13, "ARGUS"), (14, "EMCON"),
    (15, "XNET"), (16, "CHAOS"), (17, "UDP"), (18, "MUX"), (19, "DCN-MEAS"), (20, "HMP"), (21, "PRM"),
    (22, "XNS-IDP"), (23, "TRUNK-1"), (24, "TRUNK-2"), (25, "LEAF-1"), (26, "LEAF-2"), (27, "RDP"),
    (28, "IRTP"), (29, "ISO-TP4"), (30, "NETBLT"), (31, "MFE-NSP"), (32, "MERIT-INP"), (33, "DCCP"),
    (34, "3PC"), (35, "IDPR"), (36, "XTP"), (37, "DDP"), (38, "IDPR-CMTP"), (39, "TP++"), (40, "IL"),
    (41, "IPv6"), (42, "SDRP"), (43, "IPv6-Route"), (44, "IPv6-Frag"), (45, "IDRP"), (46, "RSVP"),
    (47, "GRE"), (48, "DSR"), (49, "BNA"), (50, "ESP"), (51, "AH"), (52, "I-NLSP"), (53, "SWIPE"),
    (54, "NARP"), (55, "Min-IPv4"), (56, "TLSP"), (57, "SKIP"), (58, "IPv6-ICMP"), (59, "IPv6-NoNxt"),
    (60, "IPv6-Opts"), (62, "CFTP"), (64, "SAT-EXPAK"), (65, "KRYPTOLAN"), (66, "RVD"), (67, "IPPC"),
    (69, "SAT-MON"), (70, "VISA"), (71, "IPCV"), (72, "CPNX"), (73, "CPHB"), (74, "WSN"), (75, "PVP"),
    (76, "BR-SAT-MON"), (77, "SUN-ND"), (78, "WB-MON"), (79, "WB-EXPAK"), (80, "ISO-IP"), (81, "VMTP"),
    (82, "SECURE-VMTP"), (83, "VINES"), (84, "IPTM"), (85, "NSFNET-IGP"), (86, "DGP"), (87, "TCF"),
    (88, "EIGRP"), (89, "OSPFIGP"), (90, "Sprite-RPC"), (91, "LARP"), (92, "MTP"), (93, "AX.25"),
    (94, "IPIP"), (95, "MICP"), (96, "SCC-SP"), (97, "ETHERIP"), (98, "ENCAP"), (100, "GMTP"),
    (101, "IFMP"), (102, "PNNI"), (103, "PIM"), (104, "ARIS"), (105, "SCPS"), (106, "QNX"), (107, "A/N"),
    (108, "IPComp"), (109, "SNP"), (110, "Compaq-Peer"), (111, "IPX-in-IP"), (112, "VRRP"), (113, "PGM"),
    (115, "L2TP"), (116, "DDX"), (117, "IATP"), (118, "STP"), (119, "SRP"), (120, "UTI"), (121, "SMP"),
    (122, "SM"), (123, "PTP"), (124, "ISIS over IPv4"), (125, "FIRE"), (126, "CRTP"), (127, "CRUDP"),
    (128, "SSCOPMCE"), (129, "IPLT"), (130, "SPS"), (131, "PIPE"), (132, "SCTP"), (133, "FC"),
    (134, "RSVP-E2E-IGNORE"), (135, "Mobility Header"), (136, "UDPLite"), (137, "MPLS-in-IP"),
    (138, "manet"), (139, "HIP"), (140, "Shim6"), (141, "WESP"), (142, "ROHC"), (143, "Ethernet"),
    (144, "AGGFRAG"), (145, "NSH"), (146, "Homa"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_after_manet_have_their_assigned_numbers() {
        let numbers = ["manet", "hip", "shim6", "rohc", "ethernet"].map(protocol_number);
        assert_eq!(numbers, [138, 139, 140, 142, 143].map(Some));
    }
}
