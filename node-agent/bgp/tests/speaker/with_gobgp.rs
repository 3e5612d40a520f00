//! GoBGP as a second decoder of FlowSpec rules.

use sluice_testkit::netns::Netns;
use sluice_testkit::process::Process;
use tempfile::TempDir;

use crate::harness::{IPV4, Speaker, wait_for, wanted};
use crate::network::Network;
use crate::rules::with_every_component;

struct GoBgp {
    _process: Process,
    router: Netns,
    _directory: TempDir,
}

fn start_gobgp(families: &[&str]) -> Option<GoBgp> {
    let router = Network::direct()?.router;
    router.ip(&["link", "set", "lo", "up"]).unwrap();
    let mut config = r#"
        global.config = { as = 64512, router-id = "192.0.2.1" }
        [[neighbors]]
        config = { neighbor-address = "192.0.2.2", peer-as = 4200000000 }
        transport.config.passive-mode = true"#
        .to_owned();
    for family in families {
        config += &format!("\n[[neighbors.afi-safis]]\nconfig.afi-safi-name = {family:?}");
    }
    let line = "gobgpd -f config -t toml --disable-stdlog --pprof-disable --api-hosts 127.0.0.1:50051";
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("config"), config).unwrap();
    let mut command = router.command("setpriv");
    command.args(["--pdeathsig", "KILL"]).args(line.split(' ')).current_dir(&directory);
    let process = Process::start("gobgpd", directory.path(), command).unwrap();
    Some(GoBgp { _process: process, router, _directory: directory })
}

#[track_caller]
fn wait(gobgp: &GoBgp, family: &str, text: &str) -> String {
    let arguments = ["--host", "127.0.0.1", "global", "rib", "-a", family];
    wait_for(
        || gobgp.router.run("gobgp", &arguments).unwrap_or_else(|error| error.to_string()),
        |answer| answer.contains(text),
    )
}

#[test]
fn every_component_is_announced_and_withdrawn() {
    let Some(gobgp) = start_gobgp(&["ipv4-flowspec", "ipv6-flowspec"]) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.flow_rules = with_every_component()));
    speaker.wait(|status| status.is_established);
    let tcp = "[protocol: ==tcp][destination-port: ==80 >=8000&<=8080][source-port: >=0&<=1023][tcp-flags: =FS&!RA]\
               [packet-length: >=40&<=1500][dscp: ==63][fragment: !is-fragment+first-fragment]";
    let icmp = "[icmp-type: ==3][icmp-code: >=1&<=255][fragment: =first-fragment]";
    let families = [
        ("ipv4-flowspec", "198.18.0.1/32", "203.0.113.128/25", "icmp"),
        ("ipv6-flowspec", "2001:db8:1::1/128/0", "2001:db8:8000::/33/0", "58"),
    ];
    for (family, vip, source, protocol) in families {
        wait(&gobgp, family, &format!("[destination: {vip}][source: {source}]{tcp}"));
        let table = wait(&gobgp, family, &format!("[destination: {vip}][protocol: =={protocol}]{icmp}"));
        assert_eq!(table.matches("[discard]").count(), 2);
    }
    speaker.edit(|peer| peer.flow_rules.clear());
    for (family, ..) in families {
        wait(&gobgp, family, "Network not in table");
    }
    speaker.wait(|status| status.flow_rules.is_empty() && status.drops == 0);
}

#[test]
fn router_without_flowspec_gets_only_the_routes() {
    let Some(gobgp) = start_gobgp(&["ipv4-unicast"]) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.flow_rules = with_every_component()));
    speaker.wait_for_upstream_failure("did not negotiate IPv4 FlowSpec");
    wait(&gobgp, "ipv4", "198.18.0.1/32");
}
