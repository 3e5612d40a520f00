//! Tests that a boot with intact policy files ends with a firewall, whatever has happened to the state.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::{Machine, PATIENCE};

/// A running machine with one filter, and the socket on which systemd would wait for it.
fn machine() -> (Machine, UnixDatagram) {
    let mut machine = Machine::new();
    let systemd = systemd_of(&machine);
    machine.write(5353);
    boot(&mut machine, &systemd, "the first boot");
    (machine, systemd)
}

fn systemd_of(machine: &Machine) -> UnixDatagram {
    let systemd = UnixDatagram::bind(machine.directory.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    systemd
}

/// Starts the service, and checks that the filter is attached as soon as systemd may continue.
fn boot(machine: &mut Machine, systemd: &UnixDatagram, case: &str) {
    machine.start();
    let mut message = [0; 64];
    let length =
        systemd.recv(&mut message).unwrap_or_else(|error| panic!("{case}: {error}\n{}", machine.log()));
    assert_eq!(&message[..length], b"READY=1\n");
    assert!(machine.is_attached(), "{case}\n{}", machine.log());
}

/// Stops the service, removes its programs as a reboot does, and runs `fault` in the state directory.
fn shut_down(machine: &mut Machine, fault: &str) {
    machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
    machine.shell(&format!("rm -r /sys/fs/bpf/sluice; cd /var/lib/sluice; {fault}"));
    machine.until("the programs are gone", |machine| !machine.is_attached());
}

/// Checks that an edit is still enforced and reported.
fn follows_an_edit(machine: &Machine, port: u16) {
    let before = machine.ready("");
    machine.write(port);
    machine.ready(&before);
}

#[test]
fn busy_ports_do_not_stop_the_start() {
    let (mut machine, systemd) = machine();
    shut_down(&mut machine, "true");
    let hold = || ["127.0.0.1:9090", "127.0.0.1:9443"].map(|address| TcpListener::bind(address).unwrap());
    let _held = machine.machine.spawn(hold).join().unwrap();
    boot(&mut machine, &systemd, "busy ports");
    follows_an_edit(&machine, 6000);
    assert!(machine.log().contains("cannot serve metrics and probes on 127.0.0.1:9090"), "{}", machine.log());
}

#[test]
fn a_program_that_starts_later_gets_its_port() {
    let (machine, _systemd) = machine();
    machine.ready("");
    let listen = || ["0.0.0.0:9443", "0.0.0.0:9464"].map(|address| TcpListener::bind(address).unwrap());
    let _listeners = machine.machine.spawn(listen).join().unwrap();
    follows_an_edit(&machine, 6000);
}

#[test]
fn detach_needs_no_intact_state() {
    let (mut machine, systemd) = machine();
    for fault in ["truncate -s 30000 /var/lib/sluice/agent/agent.redb", "mount -o remount,ro /var/lib"] {
        machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        machine.shell(fault);
        assert!(machine.run("standalone --detach").succeeds().contains("detached from eth0"), "{fault}");
        assert!(!machine.is_attached(), "{fault}");
        boot(&mut machine, &systemd, fault);
    }
}

mod slow {
    use super::*;

    const OPEN: u16 = 443;
    const CLOSED: u16 = 5432;
    const ALLOW_LIST: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: firewall}, spec: {\
        interfaces: {defaultRoute: true}, defaultAction: Drop, allowEstablished: true, \
        rules: [{name: web, action: Pass, match: {protocols: [TCP], destinationPorts: [443]}}]}}";

    /// A client on the wire that keeps connecting to a port of the machine until it is dropped.
    struct Knocker {
        connections: Arc<AtomicUsize>,
    }

    impl Knocker {
        fn start(machine: &Machine, port: u16) -> Knocker {
            let listen = move || TcpListener::bind(("0.0.0.0", port)).unwrap();
            let listener = machine.machine.spawn(listen).join().unwrap();
            listener.set_nonblocking(true).unwrap();
            let connections = Arc::new(AtomicUsize::new(0));
            let counter = Arc::downgrade(&connections);
            machine.wire.spawn(move || {
                let server = SocketAddr::from(([10, 81, 0, 2], port));
                while let Some(counter) = counter.upgrade() {
                    if TcpStream::connect_timeout(&server, Duration::from_millis(5)).is_ok() {
                        counter.fetch_add(1, Ordering::Relaxed);
                    }
                    // A full accept queue would look like a closed port.
                    while listener.accept().is_ok() {}
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
            Knocker { connections }
        }

        fn connections(&self) -> usize {
            self.connections.load(Ordering::Relaxed)
        }

        /// Waits for further connections, which show that the knocks arrive.
        fn gets_in(&self, machine: &Machine) {
            let wanted = self.connections() + 50;
            machine.until("the client connects", |_| self.connections() >= wanted);
        }
    }

    #[test]
    fn a_closed_port_never_answers_during_a_boot_or_a_restart_beside_a_vpn() {
        let mut machine = Machine::new();
        let systemd = systemd_of(&machine);
        std::fs::write(machine.policies().join("firewall.yaml"), ALLOW_LIST).unwrap();
        machine.machine.ip(&["route", "add", "default", "via", "10.81.0.1"]).unwrap();
        boot(&mut machine, &systemd, "the first boot");
        machine.ready("");

        // After a boot, the NIC is down and has no address. The client knows its MAC address, so no knock waits for ARP.
        let mac = "02:00:00:00:00:02";
        let wire = machine.wire.name().to_owned();
        shut_down(
            &mut machine,
            &format!(
                "ip link del eth0; ip link add eth0 address {mac} type veth peer name eth0 netns {wire}
                 ip -n {wire} addr add 10.81.0.1/24 dev eth0; ip -n {wire} link set eth0 up"
            ),
        );
        let customer = Knocker::start(&machine, OPEN);
        let stranger = Knocker::start(&machine, CLOSED);
        boot(&mut machine, &systemd, "the boot");
        machine.shell("ip link set eth0 up");
        machine.wire.ip(&["neigh", "replace", "10.81.0.2", "lladdr", mac, "dev", "eth0"]).unwrap();
        machine.shell("ip addr add 10.81.0.2/24 dev eth0");
        customer.gets_in(&machine);
        machine.shell("ip route add default via 10.81.0.1");
        machine.ready("");
        customer.gets_in(&machine);
        assert_eq!(stranger.connections(), 0, "the boot\n{}", machine.log());

        machine.shell(
            "ip tuntap add tun0 mode tun; ip addr add 10.8.0.2/24 dev tun0; ip link set tun0 up
             ip route replace default dev tun0",
        );
        machine.until("the agent knows the VPN", |machine| machine.run("nodes").out.contains("tun0"));
        machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        boot(&mut machine, &systemd, "the restart");
        machine.ready("");
        customer.gets_in(&machine);
        assert_eq!(stranger.connections(), 0, "the restart\n{}", machine.log());

        // Only the filter has kept the stranger out.
        machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        machine.run("standalone --detach").succeeds();
        stranger.gets_in(&machine);
    }

    #[test]
    fn an_uplink_that_appears_after_the_start_is_filtered_at_once() {
        let mut machine = Machine::new();
        let systemd = systemd_of(&machine);
        std::fs::write(machine.policies().join("firewall.yaml"), ALLOW_LIST).unwrap();
        machine.machine.ip(&["route", "add", "default", "via", "10.81.0.1"]).unwrap();
        boot(&mut machine, &systemd, "the first boot");
        machine.ready("");
        machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        machine.shell("rm -r /sys/fs/bpf/sluice; ip link del eth0");
        machine.start();
        machine.until("the agent is connected", |machine| machine.log().contains(r#""message":"connected""#));

        machine.shell(&format!("ip link add eth0 type veth peer name eth0 netns {}", machine.wire.name()));
        // The periodic check would attach the filter too, but seconds later.
        machine.until("the agent handles the event", |machine| machine.log().contains("interfaces changed"));
        machine.until("the filter is attached while the link is down", Machine::is_attached);
    }

    #[test]
    fn a_lost_store_and_an_invalid_file_open_no_port() {
        keeps_filter_and_block_after("truncate -s 100 /var/lib/sluice/operator/raft/raft.redb");
    }

    #[test]
    fn a_lost_ca_and_an_invalid_file_open_no_port() {
        keeps_filter_and_block_after("rm -r /var/lib/sluice/operator/pki");
    }

    fn keeps_filter_and_block_after(fault: &str) {
        let mut machine = Machine::new();
        let systemd = systemd_of(&machine);
        let firewall = machine.policies().join("firewall.yaml");
        std::fs::write(&firewall, ALLOW_LIST).unwrap();
        machine.machine.ip(&["route", "add", "default", "via", "10.81.0.1"]).unwrap();
        boot(&mut machine, &systemd, "the first boot");
        machine.ready("");
        machine.run("block 198.51.100.9").succeeds();
        let stranger = Knocker::start(&machine, CLOSED);

        machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        std::fs::remove_file(machine.policies().join("sluice-blocked.yaml")).unwrap();
        std::fs::write(&firewall, ALLOW_LIST.replace("defaultAction", "defaultActoin")).unwrap();
        machine.shell(fault);
        boot(&mut machine, &systemd, fault);
        machine.until("the status names the kept filter", |machine| {
            let status = machine.run("status").out;
            status.lines().any(|line| line.contains("ObjectsKept") && line.contains("XdpFilter/firewall"))
        });
        machine.run("block 198.51.100.7").succeeds();
        assert_eq!(stranger.connections(), 0, "{}", machine.log());

        for command in ["blocked", "why 198.51.100.9", "unblock 198.51.100.9"] {
            let output = machine.run(command).succeeds();
            assert!(output.contains("198.51.100.9") && output.contains("kept from a lost store"), "{output}");
        }
        machine.until("the block has ended", |machine| !machine.run("blocked").out.contains("198.51.100.9"));

        std::fs::write(&firewall, ALLOW_LIST.replace(&OPEN.to_string(), &CLOSED.to_string())).unwrap();
        stranger.gets_in(&machine);
        machine.until("nothing is kept", |machine| !machine.run("status").out.contains("ObjectsKept"));
    }

    #[test]
    fn damaged_files_are_set_aside() {
        let (mut machine, systemd) = machine();
        let faults = [
            ("truncate -s 30000 agent/agent.redb", "agent/agent.redb.damaged-1"),
            ("truncate -s 30000 operator/raft/raft.redb", "operator/raft.damaged-1/raft.redb"),
            ("truncate -s 0 operator/raft/identity.json", "operator/raft.damaged-2/identity.json"),
            ("rm operator/raft/raft.redb", "operator/raft.damaged-3/identity.json"),
            ("truncate -s 0 operator/raft/raft.redb", "operator/raft/raft.redb"),
            (
                "truncate -s 0 operator/pki/token.key operator/pki/admin.key",
                "operator/pki/token.key.damaged-1",
            ),
            ("truncate -s 99 operator/pki/ca.crt", "operator/pki/ca.crt.damaged-1"),
            ("printf '\\377' > operator/pki/ca.key", "operator/pki/ca.key.damaged-1"),
            ("rm -r operator/pki", "operator/raft.damaged-5"),
        ];
        for (port, (fault, kept)) in (6000..).zip(faults) {
            shut_down(&mut machine, fault);
            boot(&mut machine, &systemd, fault);
            follows_an_edit(&machine, port);
            machine.shell(&format!("ls /var/lib/sluice/{kept}"));
        }
    }

    #[test]
    fn a_block_takes_effect_when_the_disk_fills_up() {
        let (mut machine, systemd) = machine();
        // One disk holds the state and the policies.
        let policies = machine.policies().display().to_string();
        shut_down(
            &mut machine,
            &format!("cp -r {policies} ../policies; mount --bind ../policies {policies}"),
        );
        machine.shell("mount -o remount,size=64m /var/lib; ip route add default via 10.81.0.1");
        boot(&mut machine, &systemd, "one disk");
        machine.ready("");

        machine.shell("cat /dev/zero > /var/lib/fill || true");
        // The operator restarts while the command waits for it.
        let blocked = machine.run("block 198.51.100.7").succeeds();
        let is_enforced = |machine: &Machine| {
            let status = machine.run("status").out;
            status.lines().any(|line| line.contains("sluice-blocked") && line.contains("True"))
        };
        machine.until(&format!("{blocked:?}"), is_enforced);

        machine.shell("rm /var/lib/fill");
        machine.until("the operator's data is on disk", |machine| {
            machine.shell("ls /var/lib/sluice/operator/status").contains("sluice-blocked")
        });
        machine.until("the block is still enforced", is_enforced);
    }

    #[test]
    fn a_read_only_or_full_disk_is_left_alone() {
        let (mut machine, systemd) = machine();
        let faults = [
            "mount -o remount,ro /var/lib",
            "mount -o remount,rw,size=16m /var/lib; cat /dev/zero > fill || true",
        ];
        for (port, fault) in (6000..).zip(faults) {
            shut_down(&mut machine, fault);
            boot(&mut machine, &systemd, fault);
            assert!(
                machine.log().contains("cannot use the state directory /var/lib/sluice"),
                "{}",
                machine.log()
            );
            follows_an_edit(&machine, port);
            machine.run("standalone --detach").fails(1, &["the agent must be stopped first"]);
        }
        shut_down(&mut machine, "rm fill");
        boot(&mut machine, &systemd, "the repaired disk");
        assert!(!machine.log().contains("cannot use the state directory"), "{}", machine.log());
        follows_an_edit(&machine, 6100);
    }
}
