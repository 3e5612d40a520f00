//! Tests the HTB qdisc in a private namespace, without an agent.

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::UdpSocket;

use nix::net::if_::if_nametoindex;
use nix::sys::socket::{setsockopt, sockopt};
use sluice_tc::{Error, HANDLE, ShapeClass, Tc};
use sluice_testkit::netns::enter_new_without_ipv6;
use sluice_testkit::process::run;

/// Runs a command line and returns its output.
fn sh(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    run(words[0], &words[1..]).unwrap()
}

/// Moves the test to a new namespace with the interface `nic`. Its neighbour 10.0.0.2 never answers.
fn enter_namespace() -> u32 {
    enter_new_without_ipv6().unwrap();
    sh("ip link add nic txqueuelen 1 type veth peer name wire");
    sh("ip addr add 10.0.0.1/24 dev nic");
    sh("ip link set wire up");
    sh("ip link set nic up");
    sh("ip neigh add 10.0.0.2 lladdr 02:00:00:00:00:02 dev nic");
    if_nametoindex("nic").unwrap()
}

/// Uses a new connection each time, as an agent does after a restart.
async fn set(nic: u32, classes: &[(u16, u64)]) -> Result<(), Error> {
    let class = |&(minor, bytes_per_second): &(u16, u64)| ShapeClass {
        minor,
        bytes_per_second,
        queue_bytes: 1 << 20,
    };
    Tc::open()?.set_shaping(nic, &classes.iter().map(class).collect::<Vec<_>>()).await
}

fn send(minor: u16, packets: usize) {
    let socket = UdpSocket::bind("10.0.0.1:0").unwrap();
    setsockopt(&socket, sockopt::Priority, &(i32::from(HANDLE) << 16 | i32::from(minor))).unwrap();
    for _ in 0..packets {
        socket.send_to(&[0; 1000], "10.0.0.2:9").unwrap();
    }
}

fn root() -> serde_json::Value {
    serde_json::from_str::<serde_json::Value>(&sh("tc -s -j qdisc show dev nic root")).unwrap()[0].take()
}

#[tokio::test]
async fn classes_are_added_changed_repaired_and_removed() {
    let nic = enter_namespace();
    let default = sh("tc qdisc show dev nic");
    set(nic, &[(1, 125_000), (2, 12_500_000_000)]).await.unwrap();
    let classes = || sh("tc class show dev nic");
    let wanted = classes();
    assert!(
        wanted.contains("rate 1Mbit ceil 1Mbit") && wanted.contains("rate 100Gbit ceil 100Gbit"),
        "{wanted}"
    );
    assert_eq!(Tc::open().unwrap().owned().await.unwrap(), BTreeSet::from([nic]));

    sh("tc class change dev nic classid 51ce:1 htb rate 5Mbit");
    sh("tc class add dev nic parent 51ce: classid 51ce:7 htb rate 5Mbit");
    set(nic, &[(1, 125_000), (2, 12_500_000_000)]).await.unwrap();
    assert_eq!(classes(), wanted);

    assert_matches!(set(nic, &[(1, 5), (1, 6)]).await, Err(Error::InvalidClass { minor: 1 }));
    assert_matches!(set(nic, &[(3, 0)]).await, Err(Error::InvalidClass { minor: 3 }));
    assert_eq!(classes(), wanted);

    set(nic, &[]).await.unwrap();
    assert_eq!(sh("tc qdisc show dev nic"), default);
    assert_eq!(Tc::open().unwrap().owned().await.unwrap(), BTreeSet::new());
}

#[tokio::test]
async fn a_new_rate_keeps_the_queue_and_other_traffic_bypasses_it() {
    let nic = enter_namespace();
    set(nic, &[(1, 100)]).await.unwrap();
    send(1, 30);
    set(nic, &[(1, 200)]).await.unwrap();
    assert!(sh("tc class show dev nic").contains("rate 1600bit"));
    // No class has the number 2.
    send(2, 500);
    let root = root();
    assert!(root["qlen"].as_u64().is_some_and(|queued| (20..30).contains(&queued)), "{root}");
    assert_eq!((&root["options"]["direct_packets_stat"], &root["drops"]), (&500.into(), &0.into()), "{root}");
    assert_eq!(root["options"]["direct_qlen"], 10_240);
}

#[tokio::test]
async fn another_owners_qdisc_is_neither_replaced_nor_removed() {
    let nic = enter_namespace();
    for (qdisc, named) in [("1: htb", "htb 1:"), ("51ce: tbf rate 1Mbit burst 10k limit 10k", "tbf 51ce:")] {
        sh(&format!("tc qdisc add dev nic root handle {qdisc}"));
        let before = sh("tc qdisc show dev nic");
        let error = set(nic, &[(1, 125_000)]).await.unwrap_err();
        assert_matches!(error, Error::ForeignQdisc { .. }, "{error}");
        assert!(error.to_string().contains(named) && error.to_string().contains("dev nic root"), "{error}");
        set(nic, &[]).await.unwrap();
        assert_eq!(sh("tc qdisc show dev nic"), before);
        sh("tc qdisc del dev nic root");
    }
    sh("tc qdisc add dev nic clsact");
    set(nic, &[(1, 125_000)]).await.unwrap();
    set(nic, &[]).await.unwrap();
    assert!(sh("tc qdisc show dev nic").contains("clsact"));
}
