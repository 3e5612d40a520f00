//! Lists with several columns.

use super::{assert_read, assert_rejected};

#[test]
fn extra_columns_are_ignored() {
    assert_read(&[
        ("192.0.2.7\t10\n198.51.100.0\t3\n", "192.0.2.7/32 198.51.100.0/32"),
        ("192.0.2.7 10\n192.0.2.8 30\n192.0.2.21 12\n", "192.0.2.7/32 192.0.2.8/32 192.0.2.21/32"),
        ("192.0.2.0/24,NL,NL-NH,Town,\n", "192.0.2.0/24"),
        ("192.0.2.7 scanned us, twice\n", "192.0.2.7/32"),
        ("192.0.2.7|ssh|2026-01-01\n", "192.0.2.7/32"),
        ("2026-01-01 10:00:00,192.0.2.7,443\n", "192.0.2.7/32"),
        ("\"192.0.2.0/24\",\"a, b\"\n,,\n", "192.0.2.0/24"),
    ]);
}

#[test]
fn semicolon_still_begins_a_comment() {
    assert_read(&[
        ("192.0.2.7;scan\n", "192.0.2.7/32"),
        ("192.0.2.7;10\n", "192.0.2.7/32"),
        ("192.0.2.0 ; 24 hits\n", "192.0.2.0/32"),
        ("192.0.2.7 ; 198.51.100.9\n", "192.0.2.7/32"),
        ("192.0.2.7 ; \"open\n192.0.2.9\n", "192.0.2.7/32 192.0.2.9/32"),
        (";198.51.100.0/24;old\n192.0.2.7\n", "192.0.2.7/32"),
    ]);
}

#[test]
fn two_columns_can_form_one_entry() {
    assert_read(&[
        ("192.0.2.0\t192.0.2.255\t24\t100\n", "192.0.2.0/24"),
        ("192.0.2.0;192.0.2.255\n", "192.0.2.0/24"),
        ("192.0.2.0;255.255.255.0\n", "192.0.2.0/24"),
        ("192.0.2.0;/24\n", "192.0.2.0/24"),
        (
            "10.0.0.0,10.0.2.255,NL\n10.1.0.0,10.1.0.7,BE\n10.2.0.1,10.2.0.2,DE\n",
            "10.0.0.0/23 10.0.2.0/24 10.1.0.0/29 10.2.0.1/32 10.2.0.2/32",
        ),
    ]);
}

#[test]
fn header_names_the_columns() {
    assert_read(&[
        ("ip\n192.0.2.7\n", "192.0.2.7/32"),
        ("Name,IP Address\nx,192.0.2.7\n", "192.0.2.7/32"),
        ("Netz;Grund\n192.0.2.0/24;scan\n", "192.0.2.0/24"),
        ("Blocked networks\n\nnetwork;why\n192.0.2.0/24;scan\n", "192.0.2.0/24"),
        ("network;length\n192.0.2.0;24\n", "192.0.2.0/24"),
        ("Network Address,CIDR Notation\n192.0.2.0,/24\n", "192.0.2.0/24"),
        ("Network,Wildcard\n192.0.2.0,0.0.0.255\n", "192.0.2.0/24"),
        ("IP,Ending IP\n192.0.2.0,192.0.2.255\n", "192.0.2.0/24"),
        ("ip,score\n192.0.2.7,0.5\n", "192.0.2.7/32"),
        ("ip,count\n192.0.2.0,24\n", "192.0.2.0/32"),
        ("ip,why,netmask\n192.0.2.0,scan,255.255.255.0\n", "192.0.2.0/24"),
        ("start_ip,end_ip\n192.0.2.1,192.0.2.2\n", "192.0.2.1/32 192.0.2.2/32"),
        ("end,start\n192.0.2.255,192.0.2.0\n", "192.0.2.0/24"),
        ("note,ip\n\"two\nlines\",192.0.2.7\na;b\tc,192.0.2.9\n", "192.0.2.7/32 192.0.2.9/32"),
        ("ip,reporter\n192.0.2.7,198.51.100.9\n", "192.0.2.7/32"),
        ("note;ip\n;192.0.2.7\nx;192.0.2.9\n", "192.0.2.7/32 192.0.2.9/32"),
        ("note\tip\n\t192.0.2.7\nx\t192.0.2.9\n", "192.0.2.7/32 192.0.2.9/32"),
        ("ip,note\n192.0.2.7,\"seen with\n10.0.0.0/8\n\"\n192.0.2.9,x\n", "192.0.2.7/32 192.0.2.9/32"),
    ]);
}

#[test]
fn ambiguous_tables_are_rejected_with_the_cause() {
    assert_rejected(&[
        ("192.0.2.0;24\n", "may be a prefix length"),
        ("198.51.100.7\n192.0.2.0 24\n", "line 2:"),
        ("Network,Prefix Size\n192.0.2.0,24\n", "may be a prefix length"),
        ("IP;Maske\n192.0.2.0;24\n", "may be a prefix length"),
        ("network,size\n192.0.2.0,256\n", "or a size"),
        ("Source,Protocol,Length\n192.0.2.7,UDP,28\n", "such as a packet size"),
        ("ip,length\n192.0.2.7,74\n", "such as a packet size"),
        ("192.0.2.7\t\"open\n198.51.100.9\tx\n203.0.113.5\t\"y\"\n", "open quote"),
        ("192.0.2.7; 198.51.100.9; 203.0.113.5\n", "more than one address"),
        ("192.0.2.1 - 20\n", "line 1:"),
        ("192.0.2.0,256\n", "or a size"),
        ("192.0.2.1,198.51.100.9\n", "more than one address"),
        ("198.51.100.9 192.0.2.1\n", "more than one address"),
        ("10.0.0.0/8, 192.0.2.0/24\n", "more than one address"),
        ("10.0.0.0/8;192.0.2.0/24\n", "more than one address"),
        ("src_ip,dst_ip\n192.0.2.1,198.51.100.9\n", "more than one address"),
        ("host,attacker\n203.0.113.1,192.0.2.7\n", "choose a column with spec.columns"),
        ("attacker,ip\n192.0.2.7,203.0.113.1\n", "more than one address"),
        ("ip,peer\n203.0.113.1,\n203.0.113.1,192.0.2.7\n", "line 3:"),
        (";Network;Why\n;192.0.2.0/24;scan\n", "empty first column"),
        ("ip,note\n", "header without entries"),
        ("192.0.2.300,x\n192.0.2.7,y\n", "line 1:"),
        ("ip,note\n192.0.2.300,x\n", "line 2:"),
        ("ip,note\nunknown,x\n192.0.2.7,y\n", "line 2:"),
        ("ip,note\n192.0.2.7,\"open\n192.0.2.9,x\n", "open quote"),
    ]);
}
