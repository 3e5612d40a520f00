//! Tests host names in an address set and in `adminNetworks`, against Unbound in the clients' namespace.

use serde_json::json;
use sluice_testkit::process::Process;

use super::{STRANGER, Server};
use crate::cli::standalone::PATIENCE;

const HOME: [&str; 2] = ["198.51.100.1", "2001:db8:a::1"];
const MOVED: &str = "198.51.100.2";
/// The last of so many addresses that the answer needs TCP.
const IN_POOL: &str = "2001:db8:b::60";

/// Serves the zone `example`, in which `admin` is an alias of `home`. It forwards no query.
fn name_server(server: &Server, home: &[&str]) -> Process {
    let directory = server.machine.directory.path();
    let mut zone = "$ORIGIN example.\n$TTL 1\n@ SOA ns root 1 60 60 60 1\n@ NS ns\n".to_owned();
    // Without `home`, neither name exists.
    if !home.is_empty() {
        zone += "admin CNAME home\n";
    }
    zone.extend(home.iter().map(|ip| format!("home {} {ip}\n", if ip.contains(':') { "AAAA" } else { "A" })));
    zone.extend((1..=60).map(|host| format!("pool 3600 AAAA 2001:db8:b::{host}\n")));
    std::fs::write(directory.join("zone"), zone).unwrap();
    let config = format!(
        "server:\n interface: 10.81.0.1\n access-control: 10.81.0.0/24 allow\n username: \"\"\n chroot: \"\"\n \
         pidfile: \"\"\n use-syslog: no\n module-config: iterator\n directory: \"{}\"\n \
         do-not-query-address: 0.0.0.0/0\n do-not-query-address: ::/0\n\
         auth-zone:\n name: example\n zonefile: zone\n",
        directory.display()
    );
    std::fs::write(directory.join("unbound.conf"), config).unwrap();
    let mut command = server.machine.wire.command("unbound");
    command.args(["-d", "-c"]).arg(directory.join("unbound.conf"));
    let process = Process::start("unbound", directory, command).unwrap();
    let is_listening = || Ok(server.machine.wire.run("ss", &["-Hltn"])?.contains(":53").then_some(()));
    sluice_testkit::process::eventually(PATIENCE, is_listening)
        .unwrap_or_else(|_| panic!("{}", process.log()));
    process
}

mod slow {
    use super::*;

    #[test]
    fn host_names_follow_their_records_and_survive_an_outage_and_a_restart() {
        let mut server = Server::new();
        let unbound = name_server(&server, &HOME);
        server.machine.start();
        server.machine.shell(
            "echo nameserver 10.81.0.1 >/var/lib/resolv.conf; mount --bind /var/lib/resolv.conf /etc/resolv.conf",
        );
        server.write("fleet.yaml", "adminNetworks: [typo.example]");
        server.apply("XdpAddressSet", "home", "hosts: [home.example, pool.example, typo.example]");
        server.allow("{name: home, action: Pass, match: {sources: {sets: [home]}, destinationPorts: [993]}}");
        server.wait_for_ports(IN_POOL, &[443, 993]);
        server.wait_for_output("status", "typo.example of adminNetworks: the failsafe does not pass its SSH");
        server.wait_for_output("status", "host typo.example: adds nothing");

        server.write("fleet.yaml", "adminNetworks: [admin.example]");
        HOME.iter().for_each(|home| server.wait_for_ports(home, &[22, 443, 993]));
        server.wait_for_ports(STRANGER, &[443]);
        server.wait_for_output("status", &HOME.join(","));
        server.wait_for_output(&format!("why {}", HOME[0]), "in host home.example");
        server.machine.run(&format!("block {}", HOME[0])).fails(1, &["of adminNetworks"]);
        let lint = format!("lint --no-kubernetes -o wide -f {}", server.machine.policies().display());
        assert!(server.machine.run(&lint).err.contains("host home.example counts as empty: pass --fetch"));
        assert_eq!(server.machine.run(&format!("{lint} --fetch")).out.matches("adds nothing").count(), 1);

        drop(unbound);
        let unbound = name_server(&server, &[MOVED]);
        server.wait_for_ports(MOVED, &[22, 443, 993]);
        // The earlier addresses lose SSH at once, and stay in the set for some minutes.
        HOME.iter().for_each(|home| server.wait_for_ports(home, &[443, 993]));

        drop(unbound);
        let status = server.wait_for_output("status", "host home.example: the name server 10.81.0.1");
        assert!(!status.contains("host pool.example: the name server"), "its TTL has not ended: {status}");
        server.machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        server.machine.start();
        println!("{}", server.wait_for_output("status", "host pool.example: the name server"));
        // An edit shows that the operator has the addresses too, and not only the kernel.
        server.apply("XdpAddressSet", "home", "hosts: [home.example]");
        server.wait_for_ports(IN_POOL, &[443]);
        server.wait_for_ports(MOVED, &[22, 443, 993]);
        let file = server.machine.shell("find /var/lib -name xdpaddressset-home.yaml -exec cat {} +");
        let object: serde_json::Value = serde_saphyr::from_str(&file).unwrap();
        for status in [&object["status"], &server.machine.run("status -o json").json()] {
            let host = &status["hosts"][0];
            assert!(host["addresses"] == json!([MOVED]) && host["resolvedAt"].is_string(), "{status}");
        }

        let _unbound = name_server(&server, &[]);
        // A new process asks at once, without the pause after a series of failures.
        server.machine.process.as_mut().unwrap().stop(PATIENCE).unwrap();
        server.machine.start();
        server.wait_for_ports(MOVED, &[443]);
    }
}
