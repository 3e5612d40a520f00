//! A veth pair in a private namespace. Frames sent on `wire` pass through the filters of `nic`.

use nix::net::if_::if_nametoindex;
use pnet_datalink::DataLinkSender;
use sluice_e2e::oracle::build;
use sluice_plan::flower::{FlowerFilter, Verdict};
use sluice_policy::{Action, Filter};
use sluice_tc::{Error, Placement, Tc};
use sluice_testkit::frame_sender;
use sluice_testkit::netns::enter_new_without_ipv6;
use sluice_testkit::netns::ip;
use sluice_testkit::process::run;
use tokio::runtime::{Builder, Runtime};

pub struct Bench {
    pub tc: Tc,
    pub nic: u32,
    pub runtime: Runtime,
    wire: Box<dyn DataLinkSender>,
}

impl Bench {
    /// Runs the test on a thread of its own, which leaves the guest's namespace.
    pub fn run(test: fn(Bench)) {
        crate::kernels::guest::assert_in_guest();
        let thread = std::thread::spawn(move || {
            enter_new_without_ipv6().unwrap();
            ip(&["link", "add", "wire", "mtu", "9500", "type", "veth", "peer", "name", "nic", "mtu", "9500"])
                .unwrap();
            for name in ["wire", "nic"] {
                ip(&["link", "set", name, "up"]).unwrap();
            }
            let (tc, nic) = (Tc::open().unwrap(), if_nametoindex("nic").unwrap());
            let runtime = Builder::new_current_thread().build().unwrap();
            test(Bench { tc, nic, runtime, wire: frame_sender::open("wire").unwrap() });
        });
        thread.join().unwrap();
    }

    pub fn set(&self, filters: &[FlowerFilter], placement: Placement) -> Result<(), Error> {
        self.runtime.block_on(self.tc.set_flower(self.nic, filters, placement))
    }

    /// A veth delivers each frame before the send call returns.
    pub fn send(&mut self, frame: &[u8]) {
        self.wire.send_to(frame, None).unwrap().unwrap();
    }

    /// Returns the number of packets that the drop filters have counted.
    pub fn dropped(&self, filters: &[FlowerFilter]) -> u64 {
        let counters = self.runtime.block_on(self.tc.flower_counters(self.nic, filters)).unwrap();
        let drops = filters.iter().zip(counters).filter(|(filter, _)| filter.verdict == Verdict::Drop);
        drops.map(|(_, counters)| counters.packets).sum()
    }
}

pub fn tc(command: &str) -> String {
    run("tc", &command.split_whitespace().collect::<Vec<_>>()).unwrap()
}

/// Builds a filter of Drop rules from a YAML list of matches.
pub fn drop_rules(matches: &str) -> Filter {
    let matches: Vec<serde_json::Value> = serde_saphyr::from_str(matches).unwrap();
    let rule =
        |(index, matches)| build::rule(&format!("rule-{index}"), Action::Drop, build::admitted(matches));
    let rules = matches.into_iter().enumerate().map(rule).collect();
    Filter { attach: sluice_policy::AttachMode::Offload, ..build::filter("offloaded", Action::Next, rules) }
}
