//! Tests that multicast and its group management survive a default-drop filter that allows the group.
//!
//! The hub is a snooping bridge and the querier. It forwards a group only to ports that keep answering its queries.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::eventually;
use socket2::SockRef;

const PATIENCE: Duration = Duration::from_secs(20);
/// The bridge forgets a member that has not reported for this long.
const MEMBERSHIP: Duration = Duration::from_secs(2);
const PORT: u16 = 5000;
const DATAGRAMS: usize = 20;

const ALLOWED: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(239, 1, 1, 1)), IpAddr::V6(Ipv6Addr::new(0xff15, 0, 0, 0, 0, 0, 0, 0x101))];
const OTHERS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(239, 1, 1, 2)), IpAddr::V6(Ipv6Addr::new(0xff15, 0, 0, 0, 0, 0, 0, 0x102))];

/// The rule names a port, so it does not pass the queries and reports that are addressed to the group.
const FILTER: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: video}
spec:
  interfaces: {names: [lan]}
  defaultAction: Drop
  rules:
  - name: stream
    action: Pass
    match:
      destinations: {cidrs: [239.1.1.1/32, 'ff15::101/128']}
      protocols: [UDP]
      destinationPorts: ['5000']
";

/// Connects the node's `lan` to the port `member` of the hub's bridge `switch`.
fn add_switch(fleet: &Fleet, igmp_version: u8, mld_version: u8) {
    let hub = &fleet.hub;
    // With the older versions, a host would otherwise repeat its first report up to ten seconds later.
    for key in ["net.ipv4.conf.default.igmpv2", "net.ipv6.conf.default.mldv1"] {
        fleet.edges[0].netns.sysctl(&format!("{key}_unsolicited_report_interval"), "1000").unwrap();
    }
    let ip = |command: &str| hub.ip(&command.split_whitespace().collect::<Vec<_>>()).unwrap();
    let lan =
        End { netns: &fleet.edges[0].netns, interface: "lan", addresses: &["10.81.0.2/24", "fd81::2/64"] };
    connect(End { netns: hub, interface: "member", addresses: &[] }, lan).unwrap();
    // The intervals are in hundredths of a second. The kernel sends at most one query per second.
    ip(&format!(
        "link add switch type bridge mcast_snooping 1 mcast_igmp_version {igmp_version} mcast_mld_version {mld_version} \
         mcast_query_interval 100 mcast_startup_query_interval 100 mcast_query_response_interval 20 \
         mcast_last_member_interval 10 mcast_membership_interval {}",
        MEMBERSHIP.as_millis() / 10
    ));
    ip("link set member master switch");
    ip("link set member type bridge_slave mcast_flood off mcast_router 0");
    ip("addr add 10.81.0.1/24 dev switch");
    ip("addr add fe80::1/64 dev switch nodad");
    ip("addr add fd81::1/64 dev switch nodad");
    ip("link set switch up");
    ip("link set switch type bridge mcast_querier 1");
}

/// Opens a socket on the node that receives one group.
fn join(node: &Netns, group: IpAddr) -> UdpSocket {
    let work = move || {
        let index = nix::net::if_::if_nametoindex("lan").unwrap();
        let socket = UdpSocket::bind((group, PORT)).unwrap();
        match group {
            IpAddr::V4(group) => socket.join_multicast_v4(&group, &Ipv4Addr::new(10, 81, 0, 2)).unwrap(),
            IpAddr::V6(group) => socket.join_multicast_v6(&group, index).unwrap(),
        }
        socket
    };
    node.spawn(work).join().unwrap()
}

/// Sends [`DATAGRAMS`] to a group through the bridge, and returns how many the member receives.
fn delivered(hub: &Netns, member: &UdpSocket) -> usize {
    let group: SocketAddr = member.local_addr().unwrap();
    let send = move || {
        let socket = UdpSocket::bind(if group.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
        let options = SockRef::from(&socket);
        match group {
            SocketAddr::V4(_) => options.set_multicast_if_v4(&Ipv4Addr::new(10, 81, 0, 1)).unwrap(),
            SocketAddr::V6(_) => {
                options.set_multicast_if_v6(nix::net::if_::if_nametoindex("switch").unwrap()).unwrap()
            }
        }
        (0..DATAGRAMS).for_each(|_| _ = socket.send_to(b"frame", group).unwrap());
    };
    hub.spawn(send).join().unwrap();
    member.set_read_timeout(Some(Duration::from_millis(250))).unwrap();
    (0..DATAGRAMS).take_while(|_| member.recv(&mut [0; 8]).is_ok()).count()
}

/// Returns how many of the groups the bridge forwards to the node.
fn memberships(hub: &Netns, groups: &[IpAddr]) -> usize {
    let text = output(hub.command("bridge").args(["-j", "mdb", "show"])).unwrap();
    let database: Value = serde_json::from_str(&text).unwrap();
    let entries = database[0]["mdb"].as_array().cloned().unwrap_or_default();
    let has = |group: String| entries.iter().any(|entry| entry["port"] == "member" && entry["grp"] == group);
    groups.iter().filter(|group| has(group.to_string())).count()
}

fn wait_for_memberships(fleet: &Fleet, groups: &[IpAddr], expected: usize) {
    let reached = eventually(PATIENCE, || Ok((memberships(&fleet.hub, groups) == expected).then_some(())));
    reached.unwrap_or_else(|error| panic!("{expected} of {groups:?}: {error}{}", fleet.log_tails()));
}

fn multicast_survives(igmp_version: u8, mld_version: u8) {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet =
        Fleet::build(Options::unique(&format!("slm{igmp_version}"), 1, directory.path())).unwrap();
    add_switch(&fleet, igmp_version, mld_version);
    fleet.write_policy("video.yaml", FILTER).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("video", 1, "", PATIENCE).unwrap();
    let (hub, node) = (&fleet.hub, &fleet.edges[0].netns);

    let [allowed, others] = [ALLOWED, OTHERS].map(|groups| groups.map(|group| join(node, group)));
    let all = [ALLOWED, OTHERS].concat();
    wait_for_memberships(&fleet, &all, all.len());
    // A host repeats its first report within a second. After that, only answers to queries renew a membership.
    std::thread::sleep(Duration::from_secs(1) + MEMBERSHIP * 3 / 2);
    assert_eq!(memberships(hub, &all), all.len(), "the node must keep answering queries");
    assert_eq!(allowed.each_ref().map(|member| delivered(hub, member)), [DATAGRAMS; 2]);
    assert_eq!(
        others.each_ref().map(|member| delivered(hub, member)),
        [0; 2],
        "the filter drops other groups"
    );

    drop(others);
    wait_for_memberships(&fleet, &OTHERS, 0);
    assert_eq!(memberships(hub, &ALLOWED), ALLOWED.len());

    // The control: without the exceptions, the node hears no queries and the bridge stops the stream.
    fleet.write_policy("fleet.yaml", "failsafe: {disabled: [IGMP, MLD]}\n").unwrap();
    wait_for_memberships(&fleet, &ALLOWED, 0);
    assert_eq!(allowed.each_ref().map(|member| delivered(hub, member)), [0; 2]);
}

mod slow {
    use super::*;

    #[test]
    fn an_allowed_group_survives_default_drop_with_igmpv3_and_mldv2() {
        multicast_survives(3, 2);
    }

    #[test]
    fn an_allowed_group_survives_default_drop_with_igmpv2_and_mldv1() {
        multicast_survives(2, 1);
    }
}
