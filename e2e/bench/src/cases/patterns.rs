//! Benchmark cases for the `dns`, `p0f` and `pcap` matches.

use serde_json::{Value, json};
use sluice_datapath::bench::Flows;
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::oracle::Node;
use sluice_e2e::oracle::build::{admitted, filter, rule};
use sluice_e2e::packets::patterns::{SYN_OPTIONS, syn};
use sluice_e2e::packets::typical::udp;
use sluice_frames::clients::dns_query_for;
use sluice_frames::{Ipv4, udp_carrying};
use sluice_policy::Action;

use super::{Packet, Subject};

const DONT_FRAGMENT: u16 = 0x4000;

pub fn subjects() -> anyhow::Result<Vec<Subject>> {
    let hit = |frame| Packet::new("hit", frame, Flows::One, XdpAction::Drop);
    let other_port = || Packet::new("other port", udp([198, 19, 0, 7], 5_000), Flows::One, XdpAction::Pass);
    let query = |name| Ipv4::default().frame(17, &udp_carrying(40_000, 53, &dns_query_for(7, name, 1)));
    let dns = |names: &[String]| json!({"destinationPorts": [53], "dns": {"names": names}});
    let names: Vec<String> = (0..1_000).map(|number| format!("*.www.example{number}.uk")).collect();
    let thousand: Vec<Value> = names.chunks(250).map(dns).collect();
    let p0f = json!({"p0f": ["*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0"]});
    let linux =
        Ipv4 { fragment: DONT_FRAGMENT, ..Ipv4::default() }.frame(6, &syn(40_000, 80, SYN_OPTIONS[0]));
    let ntp = Ipv4::default().frame(17, &udp_carrying(123, 40_000, &[0xd7; 48]));
    let asked = "random12.www.example999.uk";
    Ok(vec![
        Subject::new(
            "dns, 1 name",
            dropping(vec![dns(&names[999..])])?,
            vec![hit(query(asked)), other_port()],
        ),
        Subject::new("dns, 1,000 names in 4 rules", dropping(thousand)?, vec![hit(query(asked))]),
        Subject::new("p0f, 1 signature", dropping(vec![p0f])?, vec![hit(linux)]),
        Subject::new(
            "pcap, 1 expression",
            dropping(vec![json!({"pcap": "udp src port 123 and udp[8] & 7 = 7"})])?,
            vec![hit(ntp)],
        ),
    ])
}

/// Returns a node with a Drop rule for each `match` object.
pub fn dropping(matches: Vec<Value>) -> anyhow::Result<Node> {
    let rules = matches
        .into_iter()
        .zip(0..)
        .map(|(one, number)| rule(&format!("rule-{number}"), Action::Drop, admitted(one)));
    Node::new(vec![filter("edge", Action::Pass, rules.collect())], vec![])
}
