//! Tests FlowSpec rules and blackhole routes. BIRD validates the rules, and nftables stands in for a router that applies them.

mod provider;

use std::net::UdpSocket;
use std::thread::sleep;

use sluice_crds::{MitigationPhase, XdpMitigationStatus};
use sluice_e2e::protection::{PROTECTION, mitigations, protection};
use sluice_frames::floods::Flood;
use sluice_proto::v1::DecideMitigationRequest;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;

use super::*;

const FLOW_SPEC: &str = "flow4 { import all; export none; validate on; base table master4; };";
/// The flood has about 23 Mbit/s.
const ABOVE: &str = "aboveBitsPerSecond: 8000000";
/// The detector takes the traffic in a node's first 3 s of samples as usual.
const WARM_UP: Duration = Duration::from_secs(4);

impl Site {
    fn protected(prefix: &str, upstream: &str) -> Site {
        let site = Site::start(prefix, FLOW_SPEC);
        site.peer(json!({}));
        let upstream = format!("upstream: {{peers: [border], duration: 6s, {upstream}}}");
        site.lan.fleet.write_policy("protection.yaml", &protection(&["holdDown: 2s", &upstream])).unwrap();
        site.wait(|| site.readiness_of(PROTECTION).contains("spec.announce"));
        site.peer(json!({"announce": ["VIPs", "FlowSpec", "Blackhole"]}));
        site.wait_until_served();
        site.lan.fleet.wait_ready(PROTECTION, 4, "", PATIENCE).unwrap();
        sleep(WARM_UP);
        site
    }

    /// Sends frames through the router, for at most a minute.
    fn send(&self, rate: u64, frame: impl Fn(u64) -> Vec<u8> + Send + 'static) -> Sender {
        let router = mac(&self.lan.fleet.hub, "wan").unwrap();
        Sender::start(&self.lan.client, "eth0", rate, rate * 60, move |number, buffer| {
            let frame = [&router[..], &frame(number)[6..]].concat();
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        })
    }

    fn flood(&self, target: &str) -> Sender {
        let target = target.parse().unwrap();
        sh(&self.lan.fleet.hub, "ip route replace default via 198.51.100.2");
        self.send(6_000, move |number| Flood::Ntp.frame(number, target))
    }

    /// Writes a filter that announces one rule for each number.
    fn ban(&self, name: &str, numbers: std::ops::Range<u8>) {
        let sources = Vec::from_iter(numbers.map(|number| format!("198.18.{}.0/24", 2 * number)));
        let matches = json!({"sources": {"cidrs": sources}, "destinations": {"cidrs": [VIPS[0]]}});
        let spec = json!({
            "interfaces": {"names": ["eth0"]}, "upstream": {"peers": ["border"]},
            "rules": [{"name": "ban", "action": "Drop", "match": matches}],
        });
        let filter = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": name}, "spec": spec});
        self.lan.fleet.write_policy(&format!("{name}.yaml"), &filter.to_string()).unwrap();
    }

    /// Returns the FlowSpec rules that the router has found valid.
    fn rules(&self) -> String {
        let table = self.birdc("show route table flows primary");
        table.lines().filter(|line| line.starts_with("flow4") && !line.contains("unreachable")).collect()
    }

    #[track_caller]
    fn mitigation(&self, is_wanted: impl Fn(&XdpMitigationStatus) -> bool) -> (String, XdpMitigationStatus) {
        let find = || mitigations(&self.lan.fleet).unwrap().into_iter().find(|(_, status)| is_wanted(status));
        self.wait(|| find().is_some());
        find().unwrap()
    }

    fn decide(&self, name: &str, approve: bool) {
        let request = DecideMitigationRequest { name: name.to_owned(), approve, limit: None };
        self.lan.fleet.ask(async move |mut operator| Ok(operator.decide_mitigation(request).await?)).unwrap();
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_filter_is_announced_unless_it_could_lock_administrators_out() {
        let site = Site::start("slux", FLOW_SPEC);
        site.peer(json!({"announce": ["VIPs", "FlowSpec"]}));
        let write = |peer: &str, mode: &str, destination: &str| {
            let matches = json!({"sources": {"cidrs": ["198.18.0.0/15", "192.0.2.12"]}, "destinations": {"cidrs": [VIPS[0], destination]}});
            let spec = json!({
                "interfaces": {"names": ["eth0"]}, "mode": mode, "upstream": {"peers": [peer]},
                "rules": [{"name": "ban", "action": "Drop", "match": matches}],
            });
            let filter = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "ban"}, "spec": spec});
            site.lan.fleet.write_policy("ban.yaml", &filter.to_string()).unwrap();
        };
        for (peer, mode, destination, state, is_announced) in [
            ("typo", "Enforce", VIPS[1], "no valid XdpBgpPeer typo", false),
            ("border", "Enforce", VIPS[1], "announced to border", true),
            ("border", "Enforce", "0.0.0.0/0", "spec.rules[0]", true),
            ("border", "Audit", VIPS[1], "Programmed", false),
            ("border", "Enforce", "192.0.2.0/24", "failsafe traffic to 192.0.2.11 ", false),
            ("border", "Enforce", "192.0.2.1", "failsafe traffic to 192.0.2.1 ", false),
            ("border", "Enforce", VIPS[1], "announced to border", true),
        ] {
            write(peer, mode, destination);
            site.wait(|| site.readiness_of("ban").contains(state));
            site.wait(|| site.rules().contains("dst 203.0.113.10/32; src 198.18.0.0/15;") == is_announced);
        }
        let text = std::fs::read_to_string(site.lan.fleet.policies().join("ban.yaml")).unwrap();
        let unselected =
            text.replace(r#""mode""#, r#""nodeSelector": {"matchLabels": {"role": "none"}}, "mode""#);
        site.lan.fleet.write_policy("ban.yaml", &unselected).unwrap();
        site.wait(|| site.readiness_of("ban").starts_with("NoNodes") && site.rules().is_empty());
    }

    #[test]
    fn rules_beyond_the_routers_limit_are_withheld_and_the_vips_stay() {
        let site = Site::start("slul", &FLOW_SPEC.replace("import all;", "import all; import limit 10;"));
        site.peer(json!({"announce": ["VIPs", "FlowSpec"], "flowSpec": {"maxRoutes": 10}}));
        site.wait_until_served();
        site.ban("first", 0..6);
        site.wait(|| site.rules().matches("flow4").count() == 6);
        site.ban("second", 6..11);
        site.wait(|| site.readiness_of("second").contains("above 10 FlowSpec routes"));
        assert!(site.readiness_of("second").starts_with("NotAnnounced"));
        site.ban("second", 6..10);
        site.wait(|| {
            site.rules().matches("flow4").count() == 10
                && site.readiness_of("second").contains("announced to")
        });
        site.ban("first", 20..26);
        site.wait(|| {
            site.rules().contains("src 198.18.50.0/24") && site.rules().matches("flow4").count() == 10
        });
        site.wait_until_served();
        assert!(!site.bird.log().contains("limit"), "{}", site.bird.log());
    }

    mod alone {
        use super::*;

        #[test]
        fn a_flood_enters_the_flowspec_table_and_leaves_it_without_the_operator() {
            let mut site = Site::protected("sluf", &format!("flowSpec: {{{ABOVE}}}"));
            let (flood, begun) = (site.flood(VIPS[0]), Instant::now());
            site.wait(|| site.rules().contains("dst 203.0.113.10/32; proto 17; sport 123;"));
            println!("the router had {} after {:?}", site.rules(), begun.elapsed());
            let holds_while_hidden = |site: &Site, seconds| {
                sh(
                    &site.lan.fleet.hub,
                    "nft 'table inet flows { chain rules { type filter hook forward priority 0; udp sport 123 drop; }; }'",
                );
                let end = Instant::now() + Duration::from_secs(seconds);
                while Instant::now() < end {
                    assert_ne!(site.rules(), "", "{}", site.lan.fleet.log_tails());
                    site.lan.wait_served(VIPS[0], 80, BACKEND);
                }
                site.wait(|| site.rules().is_empty());
            };
            holds_while_hidden(&site, 4);
            sh(&site.lan.fleet.hub, "nft delete table inet flows");
            site.mitigation(|status| status.phase == MitigationPhase::Expired);
            site.mitigation(|status| {
                status.upstream.as_ref().is_some_and(|upstream| upstream.announced_to == ["border"])
            });
            site.wait(|| !site.rules().is_empty());
            drop((flood, site.lan.fleet.operator.take()));
            holds_while_hidden(&site, 8);
            assert_eq!(site.routes(), [ALL; 2]);
        }

        #[test]
        fn a_flood_on_a_node_that_wants_similar_replies_is_not_announced() {
            let blackhole = format!("blackhole: {{{ABOVE}, cidrs: [192.0.2.0/24], mode: Auto}}");
            let site = Site::protected("sluw", &format!("flowSpec: {{{ABOVE}}}, {blackhole}"));
            let [server, node] =
                [(&site.lan.client, "198.51.100.2:123"), (site.lan.node(1), "192.0.2.11:40000")].map(
                    |(host, address)| host.spawn(move || UdpSocket::bind(address)).join().unwrap().unwrap(),
                );
            node.set_read_timeout(Some(PATIENCE)).unwrap();
            // The replies have the ports and the length of the flood, and another payload.
            let exchange = || {
                node.send_to(b"query", server.local_addr().unwrap()).unwrap();
                server.send_to(&[0x24; 440], server.recv_from(&mut [0; 8]).unwrap().1).unwrap();
                assert_eq!(node.recv(&mut [0; 512]).unwrap(), 440);
                sleep(Duration::from_millis(5));
            };
            (0..200).for_each(|_| exchange());
            let _flood = site.flood("192.0.2.11");
            // The node's defence has a record too. Only the record that drops most of the flood is considered for FlowSpec.
            let reasons = ["blackhole: the address belongs to the cluster", "would also drop ordinary"];
            site.mitigation(|status| {
                exchange();
                let why = status.not_announced.as_deref().unwrap_or_default();
                reasons.iter().all(|reason| why.contains(reason))
            });
            assert!(
                mitigations(&site.lan.fleet).unwrap().iter().all(|(_, status)| status.upstream.is_none())
            );
        }

        #[test]
        fn a_blackhole_needs_approval_and_gives_the_vip_back() {
            let site = Site::protected("slub", &format!("blackhole: {{{ABOVE}, cidrs: [203.0.113.0/24]}}"));
            let _flood = site.flood(VIPS[0]);
            let (name, status) = site.mitigation(|status| status.vector == "blackhole");
            assert_eq!(status.phase, MitigationPhase::AwaitingApproval);
            site.lan.wait_served(VIPS[0], 80, BACKEND);
            site.decide(&name, true);
            site.wait(|| sh(&site.lan.fleet.hub, "ip route show 203.0.113.10").starts_with("blackhole"));
            assert!(site.lan.ask(VIPS[0], 80, 1).is_err());
            site.lan.wait_served(VIPS[1], 80, BACKEND);
            site.wait(|| {
                site.readiness_of("web").starts_with("Blackholed")
                    && site.readiness_of(&name).contains("announced to border")
            });
            site.decide(&name, false);
            site.wait_until_served();
        }
    }
}
