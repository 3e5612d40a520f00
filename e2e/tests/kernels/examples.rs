//! Tests the shipped examples on a virtio uplink, with the agent confined by containerd's default AppArmor profile.

use std::fs;
use std::path::Path;

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::packets::simple;
use sluice_e2e::packets::{Extension, Ipv6, udp};
use sluice_testkit::netns::mac;
use sluice_testkit::process::{Process, run};

use super::guest::{
    self, CLIENT_MAC, FRAMES, TIMEOUT, configure, received, send, wait_for_drops, wait_for_status,
};

const CONFINED: [&str; 3] = ["aa-exec", "--profile=containerd-default", "--"];
/// Where the chart mounts the host's bpf file system in the agent's pod.
const POD_BPFFS: &str = "/host/bpffs";
const NODE: [u8; 4] = [10, 80, 1, 2];
const CLIENT: [u8; 4] = [10, 80, 1, 1];

/// Files and names of the XDP examples that need no other host.
const EXAMPLES: [(&str, &str); 3] =
    [("xdpfilter.yaml", "edge"), ("xdpfilter-fields.yaml", "fields"), ("xdpfilter-rollout.yaml", "ntp")];

/// Replaces the node's veth uplink with a virtio NIC, so that the agent's own connection also crosses the filter.
fn use_virtio_uplink(fleet: &Fleet) {
    let node = &fleet.edges[0].netns;
    configure(node, "link del eth0");
    guest::move_nic(guest::EXAMPLES_UPLINK, node, "eth0");
    configure(node, "addr add 10.80.1.2/24 dev eth0; link set eth0 up; route add default via 10.80.1.1");
    configure(&fleet.hub, "link set wire mtu 1500; addr add 10.80.1.1/24 dev wire");
}

fn start_confined_agent(fleet: &Fleet) -> Process {
    Process::start("edge-1", &fleet.options.directory, fleet.agent_command(0, &CONFINED).unwrap()).unwrap()
}

/// Returns the kernel memory of per-CPU allocations, in MiB.
fn per_cpu_mib() -> u64 {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap();
    let line = meminfo.lines().find_map(|line| line.strip_prefix("Percpu:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn a_confined_agent_enforces_the_examples_with_exact_counters() {
    let (mut fleet, _directory) = guest::fleet("exm", guest::EXAMPLES_CLIENT);
    use_virtio_uplink(&fleet);
    run("apparmor_parser", &["-Kr", &std::env::var("SLUICE_APPARMOR_PROFILE").unwrap()]).unwrap();
    for (file, _) in EXAMPLES {
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples").join(file);
        fleet.write_policy(file, &fs::read_to_string(example).unwrap()).unwrap();
    }
    fleet.start_operator().unwrap();

    // The control: the profile is in effect, and it denies the host's own path.
    let mut denied = start_confined_agent(&fleet);
    assert!(!denied.wait(TIMEOUT).unwrap().success());
    assert!(denied.log().contains("Permission denied"), "{}", denied.log());

    fs::create_dir_all(POD_BPFFS).unwrap();
    run("mount", &["--bind", "/sys/fs/bpf", POD_BPFFS]).unwrap();
    fleet.bpffs_mount = POD_BPFFS.into();
    let before = per_cpu_mib();
    fleet.edges[0].agent = Some(start_confined_agent(&fleet));
    for (_, name) in EXAMPLES {
        wait_for_status(&fleet, name, |status| status.ready == "True");
    }
    let cpus = aya::util::nr_cpus().unwrap().get();
    let used = per_cpu_mib().saturating_sub(before);
    println!("the agent added {used} MiB to {before} MiB of per-CPU memory on {cpus} possible CPUs");
    assert!(used < 64);
    // Linux 6.12 does not count qemu's hot-pluggable CPUs as possible CPUs, so only the 6.1 guest has 240.
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    assert!(cpus >= 240 || !release.starts_with("6.1."));

    the_examples_filter_frames(&fleet);
}

fn the_examples_filter_frames(fleet: &Fleet) {
    let to = mac(&fleet.edges[0].netns, "eth0").unwrap();
    let routed = Ipv6::behind(vec![Extension::short(43)]).packet(17, &udp(4000, 7));
    let dropped = [
        ("bad-nets", simple::udp(CLIENT_MAC, to, [198, 51, 100, 7], NODE, 4000, 7)),
        ("udp-flood", simple::udp(CLIENT_MAC, to, CLIENT, NODE, 4000, 5001)),
        ("syn-elsewhere", simple::syn(CLIENT_MAC, to, CLIENT, NODE, 4000, 25)),
        ("routing-headers", [&to[..], &CLIENT_MAC, &[0x86, 0xdd], &routed].concat()),
    ];
    let (echo, flooded) = (guest::listen(fleet, 7), guest::listen(fleet, 5001));
    for (_, frame) in &dropped {
        send(fleet, frame.clone());
    }
    send(fleet, simple::udp(CLIENT_MAC, to, CLIENT, NODE, 4000, 7));
    assert_eq!((received(&echo, FRAMES), received(&flooded, 0)), (FRAMES, 0));
    for (rule, _) in dropped {
        wait_for_drops(fleet, rule, FRAMES);
    }
}
