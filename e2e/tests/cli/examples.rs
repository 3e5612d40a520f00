//! Tests that every file in `docs/examples` is safe to apply to a cluster unmodified.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::run::{CliOutput, cli};

/// Packets that a node exchanges with any host, without their IP header.
const WITH_ANY_HOST: [(&str, &str); 13] = [
    ("SSH", "tcp dport=22 flags=S"),
    ("HTTP", "tcp dport=80 flags=S"),
    ("HTTPS", "tcp dport=443 flags=S"),
    ("HTTP/3", "udp dport=443"),
    ("API server", "tcp dport=6443 flags=S"),
    ("NodePort", "tcp dport=30080 flags=S"),
    ("UDP NodePort", "udp dport=30053"),
    ("TCP reply", "tcp sport=443 dport=40000 flags=S,A"),
    ("DNS query", "udp dport=53"),
    ("DNS over TCP", "tcp dport=53 flags=S"),
    ("DNS reply", "udp sport=53 dport=40000"),
    ("DNS reply to a port that NAT chose", "udp sport=53 dport=5353"),
    ("NTP reply", "udp sport=123 dport=40000 / payload 24020600"),
];

/// Packets between nodes and pods: further IP header fields, and the layers above.
const INSIDE_THE_CLUSTER: [(&str, &str); 13] = [
    ("kubelet", "/ tcp dport=10250 flags=S"),
    ("etcd", "/ tcp dport=2380 flags=S"),
    ("operator", "/ tcp dport=9443 flags=S"),
    ("metrics", "/ tcp dport=9464 flags=S"),
    ("mail relay", "/ tcp dport=25 flags=A"),
    ("BGP", "ttl=1 dscp=48 / tcp dport=179 flags=S"),
    ("VXLAN", "/ udp dport=4789"),
    ("Linux VXLAN", "/ udp dport=8472"),
    ("Geneve", "/ udp dport=6081"),
    ("WireGuard", "/ udp dport=51820"),
    ("IP in IP", "/ ip / tcp dport=8080"),
    ("jumbo frame", "/ tcp dport=8080 flags=A / payload size=8000"),
    ("fragmented DNS reply", "flags=MF / udp sport=53 dport=40000 / payload size=1400"),
];

fn examples() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml"));
    assert!(files.len() >= 6, "{files:?}");
    files
}

fn object(file: &Path) -> Value {
    serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

fn ordinary_packets() -> Vec<(String, String)> {
    let mut packets = Vec::new();
    for header in
        ["ip src=10.0.0.1 dst=10.0.0.2", "ip src=192.0.2.1 dst=203.0.113.1", "ip6 src=fd00::1 dst=fd00::2"]
    {
        let packet = |(name, layers)| (format!("{name} ({header})"), format!("{header} / {layers}"));
        packets.extend(WITH_ANY_HOST.map(packet));
    }
    let inside =
        |(name, rest): (&str, &str)| (name.to_owned(), format!("ip src=10.244.1.5 dst=10.244.2.7 {rest}"));
    packets.extend(INSIDE_THE_CLUSTER.map(inside));
    packets.push(("tagged frame".into(), "eth dst=02:00:5e:00:00:01 / vlan id=100 / ip / tcp".into()));
    packets.push(("path MTU discovery".into(), "ip dscp=48 / icmp type=3 code=4".into()));
    packets
}

/// Runs `kubectl sluice test` on an example, at all hooks that are given. No node address is set, so no failsafe port helps.
fn check(example: &Path, hooks: &[&str], packets: &[(String, String)], verdict: &str) -> CliOutput {
    let case = |hook: &str, (name, packet): &(String, String)| json!({"name": format!("{name} at {hook}"), "packet": packet, "hook": hook, "expect": {"verdict": verdict}});
    let tests: Vec<Value> =
        hooks.iter().flat_map(|hook| packets.iter().map(|packet| case(hook, packet))).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({"tests": tests}).to_string()).unwrap();
    let fleet = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(fleet.path(), "clusterNetworks: [10.0.0.0/8, 'fd00::/8']").unwrap();
    CliOutput::of(cli().args(["test", "-f"]).arg(example).arg("--fleet").arg(fleet.path()).arg(file.path()))
}

#[test]
fn no_example_drops_ordinary_traffic() {
    let mut failures = Vec::new();
    for example in examples().into_iter().filter(|file| object(file)["kind"] == "XdpFilter") {
        let (spec, mut packets) = (&object(&example)["spec"], ordinary_packets());
        if spec["defaultAction"] == "Drop" {
            // An allow-list exists to drop outsiders. It must keep the cluster working, on nodes that opt in.
            assert!(spec["nodeSelector"].is_object(), "{}", example.display());
            packets.retain(|(_, packet)| packet.contains("src=10.") || packet.contains("src=fd00:"));
        }
        let said = check(&example, &["Xdp", "TcIngress", "TcEgress"], &packets, "Pass");
        if said.code != 0 {
            let lines: Vec<&str> = said.out.lines().filter(|line| !line.starts_with("ok")).collect();
            failures.push(format!("{}:\n{}\n{}", example.display(), lines.join("\n"), said.err));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn examples_still_drop_their_targets() {
    for (file, hook, packet) in [
        ("xdpfilter.yaml", "Xdp", "ip / tcp dport=23 flags=S"),
        ("xdpfilter.yaml", "Xdp", "ip / udp dport=5001"),
        ("xdpfilter.yaml", "Xdp", "ip flags=MF / udp sport=53 dport=40000 / payload size=1400"),
        ("xdpfilter-fields.yaml", "Xdp", "ip6 / routing / udp"),
        ("xdpfilter-egress.yaml", "TcEgress", "ip src=127.0.0.1 / udp"),
        ("xdpfilter-egress.yaml", "TcEgress", "ip / tcp dport=25"),
        ("xdpfilter-rollout.yaml", "Xdp", "ip / udp sport=123 dport=40000 / payload 9700032a"),
    ] {
        let example = examples().into_iter().find(|example| example.ends_with(file)).unwrap();
        check(&example, &[hook], &[(file.to_owned(), packet.to_owned())], "Drop").succeeds();
    }
}

#[test]
fn no_example_fetches_a_feed_or_claims_a_real_address() {
    let prefix = |text: &str| sluice_admit::parse_prefix(text).unwrap();
    let documentation = ["203.0.113.0/24", "198.51.100.0/24", "2001:db8::/32"].map(prefix);
    for example in examples() {
        let spec = &object(&example)["spec"];
        assert!(spec["feeds"].is_null(), "{}", example.display());
        for address in spec["addresses"].as_array().into_iter().flatten() {
            let ends = address.as_str().unwrap().split('-').map(prefix);
            let has_all = |net: &ipnet::IpNet| ends.clone().all(|end| net.contains(&end));
            assert!(documentation.iter().any(has_all), "{}", example.display());
        }
    }
}
