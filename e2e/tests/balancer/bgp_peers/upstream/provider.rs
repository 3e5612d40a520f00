//! Tests how far routes spread. A second BIRD, on the client, is the provider behind the border router.

use super::*;

const GUIDE: &str = include_str!("../../../../../docs/guides/upstream.md");
const PROVIDER: &str = "flow4 table flows; protocol device {}
    protocol bgp { local as 64500; neighbor 198.51.100.1 as 64512; passive;
        ipv4 { import all; export none; }; flow4 { import all; export none; }; }";
/// A route that the border router may export reaches the provider well within this time.
const PROPAGATION: Duration = Duration::from_secs(1);

/// Returns the guide's code block that has these words.
fn fence(words: &str) -> &'static str {
    let block = GUIDE.split("```").skip(1).step_by(2).find(|block| block.contains(words)).unwrap();
    block.trim_start_matches("yaml")
}

fn has_route(router: &Bird, text: &str) -> bool {
    router.ask("show route table all all").unwrap().contains(text)
}

impl Site {
    /// Starts the provider, and adds the guide's session to the border router.
    fn connect_provider(&self) -> Bird {
        let provider = Bird::start(&self.lan.client, PROVIDER).unwrap();
        self.bird.reconfigure(|config| config + fence("protocol bgp provider")).unwrap();
        self.wait(|| self.birdc("show protocols provider").contains("Established"));
        provider
    }

    /// Floods the VIP until the border router has the blackhole route. `settings` extend those of the blackhole.
    fn blackholed(prefix: &str, settings: &str) -> (Site, Bird, Sender) {
        let blackhole = format!("blackhole: {{{ABOVE}, cidrs: [203.0.113.0/24], mode: Auto, {settings}}}");
        let site = Site::protected(prefix, &blackhole);
        let (provider, flood) = (site.connect_provider(), site.flood(VIPS[0]));
        site.wait(|| site.birdc("show route all").contains("(65535,666)"));
        (site, provider, flood)
    }
}

mod slow {
    use super::*;

    #[test]
    fn rules_pass_the_border_only_with_their_own_communities() {
        let site = Site::start("sluc", FLOW_SPEC);
        let provider = site.connect_provider();
        let mut peer = json!({"announce": ["VIPs", "FlowSpec"], "communities": ["no-export"]});
        site.peer(peer.clone());
        site.ban("ban", 0..1);
        site.wait(|| {
            !site.rules().is_empty() && site.readiness_of("ban").contains("FlowSpec rules have no-export")
        });
        sleep(PROPAGATION);
        assert!(!has_route(&provider, "src 198.18.0.0/24"));

        peer["flowSpec"] = json!({"communities": []});
        site.peer(peer);
        site.wait(|| {
            has_route(&provider, "src 198.18.0.0/24")
                && site.readiness_of("ban").ends_with("announced to border")
        });
        assert!(
            site.birdc("show route all table master4").contains("(65535,65281)"),
            "the VIP keeps no-export"
        );
    }

    mod alone {
        use super::*;

        #[test]
        fn a_blackhole_with_the_communities_of_the_guide_reaches_the_provider() {
            let example: Value = serde_saphyr::from_str(fence("kind: XdpProtection")).unwrap();
            let communities = &example["spec"]["upstream"]["blackhole"]["communities"];
            let (site, provider, _flood) = Site::blackholed("slup", &format!("communities: {communities}"));
            site.wait(|| has_route(&provider, "203.0.113.10/32") && has_route(&provider, "(65535,666)"));
            assert!(!site.readiness_of(PROTECTION).contains("no-export"));
        }

        #[test]
        fn a_blackhole_with_the_default_communities_stays_at_the_border_and_the_status_says_so() {
            let (site, provider, _flood) = Site::blackholed("slud", "");
            sleep(PROPAGATION);
            assert!(!has_route(&provider, "203.0.113.10/32"));
            site.wait(|| site.readiness_of(PROTECTION).contains("blackhole routes have no-export"));
        }
    }
}
