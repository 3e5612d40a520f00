//! Measures what real clients get during a SYN flood that overloads the node, with Sluice, with nftables and with nothing.
//!
//! ```text
//! flood, clients and operator ─► inlet ─► queue ─► cable ─► node ─► nginx
//! ```
//!
//! A veth alone would slow the sender down to the node's pace. The queue loses frames instead, as the receive ring of a NIC does.

mod curves;

use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use serde::Serialize;
use sluice_datapath::bench::{Repeatable, attach};
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::typical::forged_syn;
use sluice_e2e::protection::{PATIENCE, SERVER, SERVER4, Site, protection_above};
use sluice_e2e::traffic::http;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::index;
use sluice_testkit::netns::{Netns, ip, mac};
use sluice_testkit::process::{Process, eventually};
use socket2::{Domain, Socket, Type};

use super::end_to_end::synproxy_rules;
pub use curves::{chart, tables};

const DEFENCES: [&str; 3] = ["Sluice", "nftables' SYNPROXY", "only the kernel's cookies"];
const PORT: u16 = 8080;
const LENGTH: Duration = Duration::from_secs(20);
const REQUESTS_PER_SECOND: u32 = 100;
/// A client gives up after this time.
const TIMEOUT: Duration = Duration::from_secs(2);
const QUEUE_FRAMES: u32 = 4_096;
/// kube-proxy has this rule, so every node tracks connections.
const CONNTRACK: &str =
    "table ip node { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }";

#[derive(Debug, Serialize)]
pub struct OverloadFigures {
    pub defence: &'static str,
    pub syns_per_second: f64,
    pub share_served: f64,
    /// It includes failed requests, and is `None` if half of them fail.
    pub median_ms: Option<f64>,
}

/// Measures each of the defences on a new node.
pub fn measure(syns_per_second: u64) -> anyhow::Result<[OverloadFigures; 3]> {
    let directory = tempfile::tempdir()?;
    let site = Site::start(
        Options::unique("bo", 1, directory.path()),
        &[("protection.yaml", &protection_above("{}", &[]))],
    )?;
    let (fleet, node) = (&site.fleet, &site.fleet.edges[0].netns);
    let _queue = route_through_queue(fleet)?;
    let _nginx = start_nginx(node, directory.path())?;
    load_rules(node, CONNTRACK)?;
    let sluice = flood(fleet, DEFENCES[0], syns_per_second)?;
    std::fs::remove_file(fleet.policies().join("protection.yaml"))?;
    eventually(PATIENCE, || Ok((!fleet.is_attached(0)?).then_some(())))
        .context("the program stays attached")?;
    node.sysctl("net.netfilter.nf_conntrack_tcp_loose", "0")?;
    load_rules(node, &synproxy_rules(PORT))?;
    let synproxy = flood(fleet, DEFENCES[1], syns_per_second)?;
    load_rules(node, "delete table ip synproxy_rules")?;
    node.sysctl("net.netfilter.nf_conntrack_tcp_loose", "1")?;
    Ok([sluice, synproxy, flood(fleet, DEFENCES[2], syns_per_second)?])
}

/// Counts the requests from the flood's first packet on.
fn flood(fleet: &Fleet, defence: &'static str, rate: u64) -> anyhow::Result<OverloadFigures> {
    eprintln!("overload: {defence}, {rate} SYNs per second");
    let (destination, server) = (mac(&fleet.edges[0].netns, "eth0")?, SERVER4.octets());
    let forge = move |number: u64, buffer: &mut [u8]| {
        let frame = forged_syn(number, (server, PORT));
        buffer[..frame.len()].copy_from_slice(&frame);
        buffer[..6].copy_from_slice(&destination);
        frame.len()
    };
    let (started, sender) = (
        Instant::now(),
        Sender::start(&fleet.hub, "inlet", rate, rate * (LENGTH + TIMEOUT).as_secs(), forge),
    );
    let clients: Vec<_> = (0..REQUESTS_PER_SECOND * LENGTH.as_secs() as u32)
        .map(|number| {
            std::thread::sleep(
                (Duration::from_secs(number.into()) / REQUESTS_PER_SECOND).saturating_sub(started.elapsed()),
            );
            fleet.hub.spawn(|| request(rand::random_range(1..u16::MAX)).ok())
        })
        .collect();
    let mut times: Vec<Duration> =
        clients.into_iter().map(|client| client.join().ok().flatten().unwrap_or(TIMEOUT)).collect();
    let syns_per_second = sender.sent() as f64 / started.elapsed().as_secs_f64();
    sender.stop()?;
    times.sort_unstable();
    let median_ms =
        Some(times[times.len() / 2]).filter(|time| *time < TIMEOUT).map(|time| time.as_secs_f64() * 1e3);
    let share_served = times.partition_point(|time| *time < TIMEOUT) as f64 / times.len() as f64;
    Ok(OverloadFigures { defence, syns_per_second, share_served, median_ms })
}

/// Each request has a new connection from a random address.
fn request(host: u16) -> anyhow::Result<Duration> {
    let (started, socket) = (Instant::now(), Socket::new(Domain::IPV4, Type::STREAM, None)?);
    socket.bind(&SocketAddr::from((Ipv4Addr::from(0xc612_0000 | u32::from(host)), 0)).into())?;
    socket.connect_timeout(&SocketAddr::new(SERVER, PORT).into(), TIMEOUT)?;
    http::ask(socket.into(), "/")?;
    Ok(started.elapsed())
}

/// The queue lasts as long as the result. Its kernel thread runs the node's receive path on the last CPU.
fn route_through_queue(fleet: &Fleet) -> anyhow::Result<OwnedFd> {
    let (hub, node) = (&fleet.hub, &fleet.edges[0].netns);
    fleet.route_between_edges()?;
    hub.ip(&["link", "add", "inlet", "type", "veth", "peer", "name", "inlet-peer"])?;
    let cpu = std::thread::available_parallelism()?.get() as u32 - 1;
    let attached = hub.spawn(move || {
        let (program, _) = Repeatable::queueing(cpu, QUEUE_FRAMES, 1, index("to-edge-1")?)?;
        anyhow::Ok(attach(program.program_fd(), index("inlet-peer")?)?)
    });
    let link = attached.join().map_err(|_| anyhow!("attaching the queue panicked"))??;
    // Raw frames need finished checksums, and a veth takes them only with GRO or an XDP program.
    for (netns, settings) in [(hub, "inlet tx off"), (node, "eth0 gro on")] {
        ensure!(
            netns.command("ethtool").arg("-K").args(settings.split(' ')).output()?.status.success(),
            "ethtool -K {settings}"
        );
    }
    // This coalesces interrupts as a NIC does. Waking the queue's thread for each frame would slow the sender down.
    let coalesce =
        "cd /sys/class/net/inlet-peer; echo 200000 >gro_flush_timeout; echo 2 >napi_defer_hard_irqs";
    // Only this command mounts the namespace's own sysfs.
    ip(&["netns", "exec", hub.name(), "sh", "-ec", coalesce])?;
    let text = |mac: [u8; 6]| mac.map(|byte| format!("{byte:02x}")).join(":");
    let (node_mac, hub_mac) = (text(mac(node, "eth0")?), text(mac(hub, "to-edge-1")?));
    for command in [
        // A challenge returns to the MAC address that its SYN came from.
        &format!("link set inlet address {hub_mac}"),
        "link set inlet-peer up",
        "link set inlet up",
        &format!("neighbour add 10.80.1.2 lladdr {node_mac} dev inlet"),
        &format!("route add {SERVER} via 10.80.1.2 dev inlet onlink metric 0"),
        "route add 10.80.1.2 dev inlet src 10.80.1.1",
        "route add blackhole 64.0.0.0/3",
    ] {
        hub.ip(&command.split(' ').collect::<Vec<_>>())?;
    }
    Ok(link)
}

fn start_nginx(node: &Netns, directory: &std::path::Path) -> anyhow::Result<Process> {
    let (path, file) = (directory.display(), directory.join("nginx.conf"));
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {path};"))
        .concat();
    let server = format!("server {{ listen {PORT}; return 200 ok; }}");
    std::fs::write(
        &file,
        format!(
            "daemon off; master_process off; pid {path}/pid; events {{ worker_connections 8000; }} http {{ access_log off; {paths} {server} }}"
        ),
    )?;
    let mut command = node.command("nginx");
    command.args(["-e", "stderr", "-c"]).arg(file);
    let nginx = Process::start("nginx", directory, command)?;
    let is_listening = || {
        Ok((!node.command("ss").args(["-Hltn", &format!("sport = {PORT}")]).output()?.stdout.is_empty())
            .then_some(()))
    };
    eventually(PATIENCE, is_listening).with_context(|| nginx.log())?;
    Ok(nginx)
}

fn load_rules(node: &Netns, rules: &str) -> anyhow::Result<()> {
    let output = node.command("nft").arg(rules).output()?;
    ensure!(output.status.success(), "nft: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
