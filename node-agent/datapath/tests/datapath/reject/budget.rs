//! Tests the limits on rejections, with a clock that the test sets.

use std::time::Duration;

use sluice_abi::{REPLIES_PER_NETWORK, SharedMap};
use sluice_datapath::ReplyLimits;
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_frames::patched;
use sluice_policy::{Action, Match};

use super::{CLOSED_PORT, reject_port};
use crate::kernel::frames::{DESTINATION_MAC, SYN, V4, tcp};
use crate::plans::{compile, filter, rule};
use crate::world;

const CHALLENGED_PORT: u16 = 443;
const START: Duration = Duration::from_secs(1_000);
const SOURCE_OFFSET: usize = 26;

struct Node {
    loaded: Loaded,
    ingress: u32,
}

impl Node {
    /// Sends a SYN from a host of each of these /24 networks, and returns the number of replies.
    fn replies(&self, port: u16, networks: impl Iterator<Item = u32>) -> usize {
        let syn = |network: u32| {
            let source = (100 << 24 | network << 8 | 1).to_be_bytes();
            patched(V4.frame(&tcp(40_000, port, SYN)), SOURCE_OFFSET, &source)
        };
        networks.filter(|network| self.verdict(&syn(*network)) == XdpAction::Tx).count()
    }

    fn verdict(&self, frame: &[u8]) -> XdpAction {
        self.loaded.run_live(frame, self.ingress).unwrap().0
    }
}

/// Runs the test with and without the fast path, on a node that rejects one port and challenges the others.
fn with_budget(replies_per_second: u32, test: impl Fn(&Node) + Send + 'static) {
    world::run(move |world| {
        let ingress = world.veth("eth0").ifindex;
        let rules = vec![reject_port(), rule("others", Action::Challenge, Match::default())];
        let plan = compile(&[filter("edge", &["eth0"], rules)]);
        for without_fast_path in [false, true] {
            let spec = LoadSpec { without_fast_path, has_test_clock: true, ..LoadSpec::everything(&plan) };
            let loaded = load(&plan, &spec).unwrap();
            let limits = ReplyLimits(loaded.shared(SharedMap::Replies).unwrap());
            limits.set_budget(replies_per_second.try_into().unwrap()).unwrap();
            limits.set_sources(&[(ingress, DESTINATION_MAC)]).unwrap();
            loaded.set_clock(START).unwrap();
            test(&Node { loaded, ingress });
        }
    });
}

#[test]
fn a_fast_link_still_rejects_only_ten_thousand_packets_per_second() {
    with_budget(7_000_000, |node| {
        assert_eq!(node.replies(CLOSED_PORT, 0..300), 101, "the burst");
        node.loaded.set_clock(START + Duration::from_millis(4)).unwrap();
        assert_eq!(node.replies(CLOSED_PORT, 300..600), 40);
    });
}

#[test]
fn rejections_leave_half_of_the_budget_to_challenges_and_then_give_way() {
    with_budget(1_000, |node| {
        assert_eq!(node.replies(CLOSED_PORT, 0..100), 11);
        assert_eq!(node.replies(CHALLENGED_PORT, 100..110), 10);
        node.loaded.set_clock(START + Duration::from_millis(4)).unwrap();
        assert_eq!(node.replies(CLOSED_PORT, 200..300), 0);
        assert_eq!(node.replies(CHALLENGED_PORT, 300..301), 1);
    });
}

#[test]
fn one_network_gets_few_rejections_and_still_its_challenges() {
    with_budget(7_000_000, |node| {
        assert_eq!(node.replies(CLOSED_PORT, std::iter::repeat_n(1, 500)) as u64, REPLIES_PER_NETWORK / 2);
        assert_eq!(node.replies(CHALLENGED_PORT, 1..2), 1);
        assert_eq!(node.replies(CLOSED_PORT, 2..3), 1, "another network");
    });
}

#[test]
fn a_frame_for_another_host_gets_no_rejection() {
    with_budget(1_000, |node| {
        let syn = V4.frame(&tcp(40_000, CLOSED_PORT, SYN));
        assert_eq!(node.verdict(&patched(syn.clone(), 5, &[9])), XdpAction::Drop);
        assert_eq!(node.verdict(&syn), XdpAction::Tx);
    });
}
