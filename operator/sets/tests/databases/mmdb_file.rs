//! Writes small MaxMind DB files, following the format's specification.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq)]
pub enum Record {
    Empty,
    Node(usize),
    /// An offset into the data section.
    Data(usize),
}

/// Returns an IPv6 database with the usual aliases of IPv4. The networks must not overlap, and the first must be IPv4.
pub fn mmdb(networks: &[(&str, Value)]) -> Vec<u8> {
    let (mut nodes, mut data) = (vec![[Record::Empty; 2]], Vec::new());
    for (network, value) in networks {
        insert(&mut nodes, network, Record::Data(data.len()));
        encode(value, &mut data);
    }
    // The first network has created one node for each of the 96 zero bits before IPv4.
    for alias in ["::ffff:0:0/96", "2001::/32", "2002::/16"] {
        insert(&mut nodes, alias, Record::Node(96));
    }
    file(&nodes, &data)
}

pub fn file(nodes: &[[Record; 2]], data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in nodes.iter().flatten() {
        let number = match *record {
            Record::Empty => nodes.len(),
            Record::Node(node) => node,
            Record::Data(offset) => nodes.len() + 16 + offset,
        };
        bytes.extend(&(number as u32).to_be_bytes()[1..]);
    }
    bytes.extend([&[0; 16][..], data, b"\xab\xcd\xefMaxMind.com"].concat());
    let metadata = json!({
        "binary_format_major_version": 2, "binary_format_minor_version": 0, "build_epoch": 1, "database_type": "Test",
        "description": {"en": "Test"}, "ip_version": 6, "languages": ["en"], "node_count": nodes.len(), "record_size": 24,
    });
    encode(&metadata, &mut bytes);
    bytes
}

fn insert(nodes: &mut Vec<[Record; 2]>, network: &str, record: Record) {
    let net: IpNet = network.parse().expect("a prefix");
    let (address, length) = match net.addr() {
        IpAddr::V4(address) => (u128::from(address.to_bits()), net.prefix_len() + 96),
        IpAddr::V6(address) => (address.to_bits(), net.prefix_len()),
    };
    let (bit, mut node) = (|depth: u8| (address >> (127 - depth)) as usize & 1, 0);
    for depth in 0..length - 1 {
        if nodes[node][bit(depth)] == Record::Empty {
            nodes[node][bit(depth)] = Record::Node(nodes.len());
            nodes.push([Record::Empty; 2]);
        }
        let Record::Node(next) = nodes[node][bit(depth)] else {
            panic!("{network} overlaps another network")
        };
        node = next;
    }
    nodes[node][bit(length - 1)] = record;
}

fn encode(value: &Value, bytes: &mut Vec<u8>) {
    match value {
        Value::String(text) => {
            head(2, text.len(), bytes);
            bytes.extend(text.bytes());
        }
        Value::Array(items) => {
            head(11, items.len(), bytes);
            items.iter().for_each(|item| encode(item, bytes));
        }
        Value::Object(fields) => {
            head(7, fields.len(), bytes);
            for (key, value) in fields {
                encode(&key.as_str().into(), bytes);
                match value.as_u64() {
                    Some(number) => encode_number(key, number, bytes),
                    None => encode(value, bytes),
                }
            }
        }
        other => panic!("{other} has no encoding here"),
    }
}

/// The metadata prescribes the width of each of its numbers.
fn encode_number(key: &str, number: u64, bytes: &mut Vec<u8>) {
    let (kind, width) = match key {
        "build_epoch" => (9, 8),
        _ if key.ends_with("_version") || key == "record_size" => (5, 2),
        _ => (6, 4),
    };
    head(kind, width, bytes);
    bytes.extend(&number.to_be_bytes()[8 - width..]);
}

fn head(kind: u8, size: usize, bytes: &mut Vec<u8>) {
    let short = if kind < 8 { kind << 5 } else { 0 };
    bytes.push(short | size.min(29) as u8);
    bytes.extend(kind.checked_sub(7).filter(|extended| *extended > 0));
    bytes.extend(size.checked_sub(29).map(|rest| u8::try_from(rest).expect("a short value")));
}
