//! Configures BIRD as the speaker's peer.

use crate::harness::wait_for;
use crate::network::Network;

pub const EXTERNAL: &str = "neighbor 192.0.2.2 as 4200000000";

pub struct Bird {
    daemon: sluice_testkit::bird::Bird,
    _network: Network,
}

impl Bird {
    /// Takes the options of the BGP protocol. Returns `None` if privileged tests are skipped.
    pub fn start(options: &str) -> Option<Self> {
        Some(Self::start_in(Network::direct()?, options))
    }

    pub fn start_in(network: Network, options: &str) -> Self {
        let daemon = sluice_testkit::bird::Bird::start(&network.router, &config(options)).unwrap();
        let bird = Self { daemon, _network: network };
        bird.wait("show protocols node", &["Passive"]);
        bird
    }

    pub fn ask(&self, command: &str) -> String {
        self.daemon.ask(command).unwrap()
    }

    #[track_caller]
    pub fn wait(&self, command: &str, texts: &[&str]) {
        wait_for(|| self.ask(command), |answer| texts.iter().all(|text| answer.contains(text)));
    }

    #[track_caller]
    pub fn wait_for_routes(&self, count: usize) {
        self.wait("show route count", &[&format!("Total: {count} of")]);
    }

    /// Counts the routes that BIRD has ever removed, however briefly.
    pub fn removals(&self) -> usize {
        self.daemon.log().matches("> removed").count()
    }
}

fn config(options: &str) -> String {
    format!(
        r#"router id 192.0.2.1;
        ipv4 table master4 {{ trie on; }};
        ipv6 table master6 {{ trie on; }};
        flow4 table flows4;
        flow6 table flows6;
        protocol device {{}}
        protocol bfd {{ interface "*" {{ interval 300 ms; multiplier 20; }}; multihop {{ multiplier 20; }}; }}
        protocol bgp node {{
            local as 64512; passive; debug {{ routes }}; {options};
            ipv4 {{ import all; export none; }};
            ipv6 {{ import all; export none; }};
        }}"#
    )
}
