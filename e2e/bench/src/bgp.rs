//! Measures the time until a BIRD router has 2,000 new VIPs, which the speaker and a second BIRD announce in turn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use sluice_bgp::{Attributes, Peer, PeerConfig, Preference, Wanted};
use sluice_testkit::bird::Bird;
use sluice_testkit::netns::{self, Netns, ip};
use tokio::sync::watch;

use super::report::{Spread, Table};

const VIPS: u32 = 2_000;
const FIRST_VIP: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const ROUNDS: usize = 15;
const ROUTER: &str = "router id 192.0.2.1;
    protocol device {}
    template bgp node { local as 64512; passive; ipv4 { import all; export none; }; }
    protocol bgp from node { neighbor 192.0.2.2 as 64513; }
    protocol bgp from node { neighbor 192.0.2.3 as 64513; }";
const BASELINE: &str = "router id 192.0.2.3;
    protocol device {}
    protocol bgp {
        local 192.0.2.3 as 64513; neighbor 192.0.2.1 as 64512; connect delay time 1;
        ipv4 { import none; export all; };
    }";

#[derive(Debug, Serialize)]
pub struct AnnounceTimes {
    pub sluice_ms: Spread,
    pub bird_ms: Spread,
}

impl AnnounceTimes {
    pub fn table(&self) -> Table {
        let row = |name: &str, times: Spread| {
            let Spread { median, least, most } = times;
            let ratio = median / self.bird_ms.median;
            vec![
                name.to_owned(),
                format!("{median:.1}"),
                format!("{least:.1}–{most:.1}"),
                format!("{ratio:.2}"),
            ]
        };
        Table {
            heads: vec!["announce 2,000 VIPs to BIRD", "median, ms", "range, ms", "× BIRD"],
            rows: vec![row("Sluice", self.sluice_ms), row("BIRD", self.bird_ms)],
        }
    }
}

/// Moves the thread into a new network namespace.
pub fn measure() -> anyhow::Result<AnnounceTimes> {
    let router = start_router()?;
    let routes: String = vips(VIPS).map(|vip| format!("route {vip}/32 blackhole;\n")).collect();
    let baseline = Bird::start(
        &Netns::current()?,
        &format!("{BASELINE}\nprotocol static vips {{ disabled; ipv4; {routes} }}"),
    )?;
    // The runtime's thread inherits the namespace.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (speaker, receiver) = watch::channel(wanted(0));
    runtime.spawn(sluice_bgp::run(receiver, watch::channel(BTreeMap::new()).0));

    let (mut sluice, mut bird) = (Vec::new(), Vec::new());
    for _ in 0..=ROUNDS {
        sluice.push(round(&router, |count| Ok(speaker.send(wanted(count))?))?);
        bird.push(round(&router, |count| {
            baseline.wait(if count == 0 { "disable vips" } else { "enable vips" }, "vips: ")
        })?);
    }
    // The first round includes establishing the session.
    let spread = |times: Vec<f64>| Spread::of(times.into_iter().skip(1));
    Ok(AnnounceTimes { sluice_ms: spread(sluice), bird_ms: spread(bird) })
}

/// Returns the milliseconds that announcing took, after withdrawing the routes again.
fn round(router: &Bird, announce: impl Fn(u32) -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let change_to = |count: u32| {
        announce(count)?;
        router.wait("show route count", &format!("Total: {count} of"))
    };
    let started = Instant::now();
    change_to(VIPS)?;
    let elapsed = started.elapsed();
    change_to(0)?;
    Ok(elapsed.as_secs_f64() * 1e3)
}

/// Starts the router in a new namespace, and moves the thread into another one that is linked to it.
fn start_router() -> anyhow::Result<Bird> {
    let node = Netns::without_ipv6()?;
    netns::enter_new_without_ipv6()?;
    node.plug("node", "02:00:00:00:00:02")?;
    ip(&["address", "add", "192.0.2.1/24", "dev", "node"])?;
    let router = Bird::start(&Netns::current()?, ROUTER)?;
    netns::join(node.name())?;
    // The speaker connects from the first address.
    for address in ["192.0.2.2/24", "192.0.2.3/24"] {
        ip(&["address", "add", address, "dev", "eth0"])?;
    }
    Ok(router)
}

fn vips(count: u32) -> impl Iterator<Item = IpAddr> {
    (0..count).map(|index| IpAddr::V4(Ipv4Addr::from_bits(FIRST_VIP.to_bits() + index)))
}

fn wanted(count: u32) -> Wanted {
    let config = PeerConfig {
        address: ([192, 0, 2, 1], 179).into(),
        source: None,
        asn: 64512,
        local_asn: 64513,
        router_id: Ipv4Addr::new(192, 0, 2, 2),
        password: None,
        multihop: false,
        hold_time: Duration::from_secs(90),
        graceful_restart: None,
        bfd: None,
    };
    let peer = Peer {
        config,
        attributes: Attributes::default(),
        routes: Arc::new(vips(count).map(|vip| (vip, Preference::Normal)).collect()),
        flow_rules: BTreeSet::new(),
        flow_attributes: None,
        blackholes: BTreeMap::new(),
    };
    Wanted { peers: [("router".to_owned(), peer)].into(), is_complete: true, ..Wanted::default() }
}
