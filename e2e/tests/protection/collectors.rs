//! Third-party collectors read an agent's sFlow, and the operator reads it from a switch.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pcap_file::pcap::{PcapPacket, PcapWriter};
use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::protection::{PATIENCE, PROTECTION, protection};
use sluice_frames::{Ipv4, udp_carrying, udp_of};
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::process::{Process, eventually};

/// The test's own socket records the third copy for tshark. The operator listens for the switch at 127.0.0.2.
const FLEET: &str = "sampling: {maxSamplesPerSecond: 200}
sflow:
  collectors: ['10.80.1.1:6343', '10.80.1.1:6344', '10.80.1.1:6345']
  listen: 127.0.0.1:6346
  senders: [127.0.0.2/32]
";
const FILTER: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: closed}, spec: {interfaces: \
    {names: [eth0]}, rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]}}";
/// The frames go to these ports in turn.
const MIX: [u16; 4] = [9, 9, 9, 7];
const FRAMES: u64 = 12_000;

/// Estimated packets by destination port.
type Totals = BTreeMap<u16, u64>;

/// Adds up lines of a port and a number of packets.
fn totals(lines: impl Iterator<Item = (u16, u64)>) -> Totals {
    lines.filter(|(port, _)| MIX.contains(port)).fold(Totals::new(), |mut totals, (port, packets)| {
        *totals.entry(port).or_default() += packets;
        totals
    })
}

fn csv(text: &str) -> impl Iterator<Item = (u16, u64)> {
    let fields = text.lines().map(|line| line.split(',').map(str::trim).collect::<Vec<_>>());
    fields.filter_map(|fields| Some((fields[0].parse().ok()?, fields.get(1)?.parse().ok()?)))
}

fn start(fleet: &Fleet, name: &str, arguments: &[&str], port: u16) -> Process {
    let mut command = fleet.hub.command(name);
    command.args(arguments);
    let process = Process::start(name, &fleet.options.directory, command).unwrap();
    let listens =
        || Ok(output(fleet.hub.command("ss").arg("-uln"))?.contains(&format!(":{port} ")).then_some(()));
    eventually(PATIENCE, listens).unwrap_or_else(|_| panic!("{name}: {}", process.log()));
    process
}

/// Returns the datagrams up to the first one that shows a packet to port 1.
fn record(fleet: &Fleet, socket: &UdpSocket) -> Vec<Vec<u8>> {
    let frame = |port: fn(u64) -> u16| {
        move |number, buffer: &mut [u8]| {
            let frame = Ipv4::default().frame(17, &udp_of(4000, port(number), 200));
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        }
    };
    let (hub, mut datagrams) = (&fleet.hub, Vec::new());
    let mut mix = Some(Sender::start(
        hub,
        "to-edge-1",
        6_000,
        FRAMES,
        frame(|number| MIX[number as usize % MIX.len()]),
    ));
    let mut _markers = None;
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    loop {
        let mut buffer = [0; 1500];
        let length = socket.recv(&mut buffer).unwrap();
        datagrams.push(buffer[..length].to_vec());
        let samples = sluice_sflow::decode(&buffer[..length]).unwrap().samples;
        if samples.iter().any(|sample| sample.header.bytes.get(34..38) == Some(&[15, 160, 0, 1])) {
            return datagrams;
        }
        if mix.take_if(|mix| mix.sent() == FRAMES).is_some() {
            _markers = Some(Sender::start(hub, "to-edge-1", 500, 20_000, frame(|_| 1)));
        }
    }
}

/// Returns the values of `fields` in each datagram that matches the display filter.
fn tshark(capture: &Path, filter: &str, fields: &[&str]) -> String {
    let mut tshark = Command::new("tshark");
    tshark.arg("-r").arg(capture).args(["-Y", filter, "-T", "fields"]);
    output(tshark.args(fields.iter().flat_map(|field| ["-e", field]))).unwrap()
}

#[test]
fn collectors_agree_on_the_totals_and_the_operator_counts_bad_datagrams() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let mut fleet = Fleet::build(Options::unique("ps", 1, directory.path())).unwrap();
    for (name, text) in
        [("fleet.yaml", FLEET), ("filter.yaml", FILTER), ("protection.yaml", &protection(&["mode: Observe"]))]
    {
        fleet.write_policy(name, text).unwrap();
    }
    std::fs::create_dir(path("nfdump")).unwrap();
    let settings = "sfacctd_ip: 10.80.1.1\nsfacctd_port: 6344\nsfacctd_renormalize: true\nplugins: print\naggregate: dst_port\n\
                    print_output: csv\nprint_output_file_append: true\nprint_refresh_time: 1\nplugin_buffer_size: 1024";
    std::fs::write(path("sfacctd.conf"), format!("{settings}\nprint_output_file: {}\n", path("pmacct.csv")))
        .unwrap();
    let mut sfcapd = start(&fleet, "sfcapd", &["-b", "10.80.1.1", "-p", "6343", "-w", &path("nfdump")], 6343);
    let mut sfacctd = start(&fleet, "sfacctd", &["-f", &path("sfacctd.conf")], 6344);
    let socket = fleet.hub.spawn(|| UdpSocket::bind("10.80.1.1:6345")).join().unwrap().unwrap();
    fleet.start().unwrap();
    fleet.wait_ready(PROTECTION, 1, "", PATIENCE).unwrap();
    let datagrams = record(&fleet, &socket);

    // The estimates match what was sent.
    let samples: Vec<_> =
        datagrams.iter().flat_map(|datagram| sluice_sflow::decode(datagram).unwrap().samples).collect();
    let port = |bytes: &[u8]| {
        bytes.get(36..38).filter(|_| bytes[23] == 17).map_or(0, |port| u16::from_be_bytes([port[0], port[1]]))
    };
    let rates = || samples.iter().map(|sample| (port(sample.header.bytes), u64::from(sample.rate)));
    let (own, variances) = (totals(rates()), totals(rates().map(|(port, rate)| (port, rate * (rate - 1)))));
    println!("{} samples: {own:?}", samples.len());
    assert!(rates().any(|(_, rate)| rate >= 20), "the rate adapts to the budget");
    for (port, sent) in [(9, FRAMES * 3 / 4), (7, FRAMES / 4)] {
        // Five deviations, because the samples differ from run to run. The data plane's test has the exact bound.
        assert!((own[&port].abs_diff(sent) as f64) < 5.0 * (variances[&port] as f64).sqrt(), "{own:?}");
    }

    let pmacct = || totals(csv(&std::fs::read_to_string(path("pmacct.csv")).unwrap_or_default()));
    let agrees = eventually(PATIENCE, || Ok((pmacct() == own).then_some(())));
    sfacctd.signal(nix::sys::signal::Signal::SIGINT).unwrap();
    sfacctd.wait(PATIENCE).unwrap();
    agrees.unwrap_or_else(|_| panic!("{:?} in pmacct, {own:?} sent: {}", pmacct(), sfacctd.log()));
    sfcapd.stop(PATIENCE).unwrap();
    let nfdump =
        output(Command::new("nfdump").args(["-R", &path("nfdump"), "-qN", "-o", "fmt:%dp,%pkt"])).unwrap();
    assert_eq!(totals(csv(&nfdump)), own, "{}", sfcapd.log());
    in_wireshark(&datagrams, Path::new(&path("sflow.pcap")), &own);
    from_a_switch(&fleet, &datagrams);
}

fn in_wireshark(datagrams: &[Vec<u8>], capture: &Path, own: &Totals) {
    let mut writer = PcapWriter::new(std::fs::File::create(capture).unwrap()).unwrap();
    for frame in
        datagrams.iter().map(|datagram| Ipv4::default().frame(17, &udp_carrying(5000, 6343, datagram)))
    {
        writer.write_packet(&PcapPacket::new(Duration::ZERO, frame.len() as u32, &frame).unwrap()).unwrap();
    }
    let fields = tshark(
        capture,
        "sflow.flow_sample.sampling_rate",
        &["sflow.flow_sample.sampling_rate", "sflow_245.header"],
    );
    let samples = fields
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .flat_map(|(rates, headers)| rates.split(',').zip(headers.split(',')));
    let udp = samples.filter(|(_, header)| header.get(46..48) == Some("11"));
    assert_eq!(
        &totals(udp.map(|(rate, header)| (
            u16::from_str_radix(&header[72..76], 16).unwrap(),
            rate.parse().unwrap()
        ))),
        own
    );
    let counters = tshark(capture, "sflow_245.ifindex", &["sflow_245.agent", "sflow_245.iftype"]);
    assert_eq!(counters.lines().next(), Some("10.80.1.2\t6"));
    assert_ne!(
        tshark(capture, "sflow_245.sampletype == 5", &["frame.number"]),
        "",
        "no discarded-packet sample"
    );
}

fn from_a_switch(fleet: &Fleet, datagrams: &[Vec<u8>]) {
    let flows = datagrams
        .iter()
        .max_by_key(|datagram| sluice_sflow::decode(datagram).unwrap().samples.len())
        .unwrap();
    let bind = |address| fleet.hub.spawn(move || UdpSocket::bind((address, 0))).join().unwrap().unwrap();
    let (switch, stranger) = (bind("127.0.0.2"), bind("127.0.0.3"));
    let reaches = |series: &str, least: u64| {
        eventually(PATIENCE, || Ok((fleet.metric(series)? >= least).then_some(()))).unwrap()
    };
    stranger.send_to(flows, "127.0.0.1:6346").unwrap();
    reaches("sluice_sflow_discarded_total{reason=\"unlisted_sender\"}", 1);
    for datagram in [&flows[..flows.len() - 9], b"not sFlow"] {
        switch.send_to(datagram, "127.0.0.1:6346").unwrap();
    }
    reaches("sluice_sflow_discarded_total{reason=\"invalid\"}", 2);
    // The first sample gets the sampling rate 0.
    let before = fleet.metric("sluice_flow_samples_total{result=\"rejected\"}").unwrap();
    switch.send_to(&sluice_frames::patched(flows.clone(), 44, &[0; 4]), "127.0.0.1:6346").unwrap();
    reaches("sluice_flow_samples_total{result=\"rejected\"}", before + 1);
}
