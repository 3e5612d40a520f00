//! Fixed policies with `dns`, `p0f` and `pcap` matches.

use serde_json::json;
use sluice_policy::{Action, Filter, LaterFragments, Match};

use crate::oracle::build::{admitted, audited, filter, later, rule};

/// Each matches some frames of the corpus and of the random generator. Together, the names need every variable of a program.
pub fn examples() -> Vec<Match> {
    let windows =
        ["*:64:0:*:mss*20,8:mss,nop,ws,nop,nop,sok:df,id+:0", "6:64:0:*:*,8:mss,nop,ws,nop,nop,sok::0"];
    let linux = ["*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0", "4:64:0:*:*,*:mss,sok,ts,nop,ws::0"];
    [
        json!({"dns": {"names": ["*{8}.www.example.uk"]}, "destinationPorts": [53]}),
        json!({"dns": {"names": ["**.8.b.d.0.1.0.0.2.ip6.arpa", "one.test", "two.test", "three.test"]}}),
        json!({"dns": {"types": ["ANY"]}, "pcap": "udp[2:2] < 1024"}),
        json!({"dns": {"names": ["*.www.example.uk", "w?w.example.**"], "ignoreCase": false}}),
        json!({"dns": {"malformed": true}, "destinationPorts": [53]}),
        json!({"p0f": windows, "pcap": "not port 443"}),
        json!({"p0f": linux}),
        json!({"p0f": ["*:64:0:*:*,*::df,id+:0", "*:64:0:*:*,*:::0"]}),
        json!({"pcap": "vlan and (tcp or ip[6:2] & 0x1fff != 0)"}),
        json!({"pcap": "ip6 protochain 17"}),
        json!({"pcap": "tcp[tcpflags] & (tcp-syn|tcp-ack) = tcp-ack and len - (ip[0] & 15) * 4 > 30"}),
        json!({"pcap": "ether[len - 1] / ether[15] % 3 = 1 or icmp"}),
    ]
    .map(admitted)
    .into()
}

pub fn sets() -> Vec<(&'static str, Vec<Filter>)> {
    let named = || {
        examples()
            .into_iter()
            .enumerate()
            .map(|(number, matches)| (number, format!("pattern-{number}"), matches))
    };
    let deciding =
        named().map(|(number, name, matches)| rule(&name, [Action::Drop, Action::Pass][number % 2], matches));
    let continuing = named().map(|(number, name, matches)| match number % 3 {
        0 => later(LaterFragments::MatchL3, rule(&name, Action::Count, matches)),
        1 => audited(rule(&name, Action::Drop, matches)),
        _ => later(LaterFragments::Drop, rule(&name, Action::Next, matches)),
    });
    vec![
        ("patterns that decide", vec![filter("patterns", Action::Pass, deciding.collect())]),
        ("patterns that continue", vec![filter("patterns", Action::Drop, continuing.collect())]),
    ]
}
