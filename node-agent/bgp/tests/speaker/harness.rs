//! Runs a speaker on its own thread, in the network namespace of the calling thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sluice_bgp::{Attributes, Peer, PeerConfig, Preference, SessionStatus, Wanted};
use tokio::sync::watch;

pub const TIMEOUT: Duration = Duration::from_secs(30);
pub const IPV4: &str = "192.0.2.1:179";
pub const ROUTER: &str = "router";

pub struct Speaker {
    pub wanted: watch::Sender<Wanted>,
    pub status: watch::Receiver<BTreeMap<String, SessionStatus>>,
    thread: JoinHandle<()>,
}

impl Speaker {
    pub fn start(wanted: Wanted) -> Self {
        let (wanted, receiver) = watch::channel(wanted);
        let (sender, status) = watch::channel(BTreeMap::new());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let speaker = sluice_bgp::run(receiver, sender);
        Self { wanted, status, thread: std::thread::spawn(move || runtime.block_on(speaker)) }
    }

    pub fn stop(self) {
        drop(self.wanted);
        self.thread.join().unwrap();
    }

    pub fn edit(&self, change: impl FnOnce(&mut Peer)) {
        self.wanted.send_modify(|wanted| change(wanted.peers.get_mut(ROUTER).unwrap()));
    }

    #[track_caller]
    pub fn wait(&self, condition: impl Fn(&SessionStatus) -> bool) -> SessionStatus {
        wait_for(|| self.status.borrow().get(ROUTER).cloned().unwrap_or_default(), condition)
    }

    #[track_caller]
    pub fn wait_for_failure(&self, text: &str) -> SessionStatus {
        self.wait(|status| status.failure.as_ref().is_some_and(|failure| failure.contains(text)))
    }

    #[track_caller]
    pub fn wait_for_upstream_failure(&self, text: &str) -> SessionStatus {
        self.wait(|status| status.upstream_failure.as_ref().is_some_and(|failure| failure.contains(text)))
    }
}

#[track_caller]
pub fn wait_for<T: Debug>(read: impl Fn() -> T, condition: impl Fn(&T) -> bool) -> T {
    let started = Instant::now();
    loop {
        let value = read();
        if condition(&value) {
            return value;
        }
        assert!(started.elapsed() < TIMEOUT, "timed out with {value:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns one eBGP peer, named [`ROUTER`], with one route in each family.
pub fn wanted(address: &str, change: impl FnOnce(&mut Peer)) -> Wanted {
    let config = PeerConfig {
        address: address.parse().unwrap(),
        source: None,
        asn: 64512,
        local_asn: 4_200_000_000,
        router_id: [192, 0, 2, 2].into(),
        password: None,
        multihop: false,
        hold_time: Duration::from_secs(90),
        graceful_restart: Some(Duration::from_secs(120)),
        bfd: None,
    };
    let mut peer = Peer {
        config,
        attributes: Attributes::default(),
        routes: routes(1, Preference::Normal),
        flow_rules: BTreeSet::new(),
        flow_attributes: None,
        blackholes: BTreeMap::new(),
    };
    change(&mut peer);
    let [v4, v6] = ["192.0.2.2", "2001:db8::2"].map(|text| text.parse().unwrap());
    Wanted {
        peers: [(ROUTER.to_owned(), peer)].into(),
        other_family: [(v4, v6), (v6, v4)].into(),
        is_complete: true,
    }
}

pub fn routes(per_family: u16, preference: Preference) -> Arc<BTreeMap<IpAddr, Preference>> {
    let hosts = (1..=per_family).flat_map(|host| {
        let [high, low] = host.to_be_bytes();
        [Ipv4Addr::new(198, 18, high, low).into(), Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, host).into()]
    });
    Arc::new(hosts.map(|host| (host, preference)).collect())
}
