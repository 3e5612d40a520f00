//! A fake switch that sends sFlow to the operator's listener over loopback.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use sluice_frames::clients;
use sluice_frames::floods::Flood;
use sluice_proto::v1::FlowBatch;
use sluice_sflow::{Encoder, FlowSample, Header, Output};
use sluice_testkit::process::eventually;

use super::PATIENCE;
use super::server::{Operator, Server};

const INTERVAL: Duration = Duration::from_millis(20);
/// Samples in each interval, of the clients and of the flood.
const BATCH: u64 = 10;
/// Each sample of the flood stands for this many packets, which makes up to 500,000 packets per second.
const FLOOD_SAMPLING_RATE: u32 = 1_000;
const CLIENTS: u32 = 500;
const HEADER_BYTES: usize = 128;
const BASELINE_SAMPLES: u64 = 300;

type NodeFlows = tokio::sync::mpsc::Sender<FlowBatch>;

/// Reports the traffic to one protected prefix until it is dropped.
pub struct Switch {
    start_flood: Sender<Option<NodeFlows>>,
    /// The address that the flood goes to.
    pub victim: IpAddr,
}

impl Switch {
    /// Creates an XdpProtection for 198.18.`subnet`.0/24 with the fields in `spec`, and waits until it has a baseline.
    pub fn protected(server: &Server, operator: &Operator, name: &str, subnet: u8, spec: &str) -> Switch {
        let protection = format!(
            "{{apiVersion: sluice.dev/v1alpha1, kind: XdpProtection, metadata: {{name: {name}}}, \
             spec: {{targets: {{cidrs: [198.18.{subnet}.0/24]}}, {spec}}}}}"
        );
        server.cluster.apply(&protection).unwrap();
        let [victim, service] = [10, 20].map(|host| IpAddr::V4(Ipv4Addr::new(198, 18, subnet, host)));
        let (start_flood, commands) = mpsc::channel();
        let listener = server.sflow;
        std::thread::spawn(move || report(listener, service, victim, &commands));
        let series = format!("sluice_protection_baseline_samples{{protection=\"{name}\"}}");
        let has_baseline = || Ok(operator.metric(&series).filter(|samples| *samples >= BASELINE_SAMPLES));
        eventually(PATIENCE, has_baseline)
            .unwrap_or_else(|error| panic!("{name} has no baseline: {error:#}\n{}", operator.log()));
        Switch { start_flood, victim }
    }

    /// Adds samples of an NTP reflection flood.
    pub fn flood(&self) {
        self.start_flood.send(None).unwrap();
    }

    /// Like `flood`, but a fake agent also reports the samples. Without that confirmation, no node gets the rules.
    pub fn flood_with(&self, node: NodeFlows) {
        self.start_flood.send(Some(node)).unwrap();
    }
}

fn report(listener: SocketAddr, service: IpAddr, victim: IpAddr, commands: &Receiver<Option<NodeFlows>>) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (mut encoder, mut is_flooding, mut number) = (Encoder::default(), false, 0);
    let mut node = None;
    loop {
        match commands.recv_timeout(INTERVAL) {
            Ok(witness) => (is_flooding, node) = (true, witness),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        for _ in 0..BATCH {
            number += 1;
            add_sample(&mut encoder, &clients::frame(number, CLIENTS, service), 1);
            if is_flooding {
                add_sample(&mut encoder, &Flood::Ntp.frame(number, victim), FLOOD_SAMPLING_RATE);
            }
        }
        let datagrams = encoder.finish(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
        for datagram in &datagrams {
            socket.send_to(datagram, listener).unwrap();
        }
        if let Some(node) = &node {
            _ = node.try_send(FlowBatch { datagrams, ..FlowBatch::default() });
        }
    }
}

fn add_sample(encoder: &mut Encoder, frame: &[u8], rate: u32) {
    let bytes = &frame[..frame.len().min(HEADER_BYTES)];
    let header = Header::ethernet(bytes, frame.len() as u32, None);
    let output = Output::Local;
    encoder.flow(&FlowSample { sequence: 0, interface: 1, rate, pool: 0, drops: 0, output, header });
}
