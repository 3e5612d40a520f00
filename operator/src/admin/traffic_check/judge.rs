//! Turns the agents' observations into findings, each with its cause and its fix. No I/O.

use std::net::SocketAddr;

use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckEndpoint, CheckObservation, TrafficFinding};

use super::pairs::{MAX_NODES, NoPeer, Peer};

/// The connections of one step, and its datagrams of each size.
pub const FLOWS: u32 = 32;
/// TCP retransmits a SYN after a second, so a connection that is this much slower has waited for its timer.
const TIMER_MS: u32 = 900;
/// A challenged connection has two drops: the datagram before it, and its first SYN.
const DROPS_PER_CHALLENGE: u32 = 2;
const REPORT: &str = "report it with the output of `kubectl sluice check --traffic -o json`";

fn finding(
    check: &str,
    verdict: Verdict,
    message: impl Into<String>,
    fix: impl Into<String>,
) -> TrafficFinding {
    TrafficFinding {
        check: check.to_owned(),
        verdict: verdict.into(),
        message: message.into(),
        fix: fix.into(),
        ..TrafficFinding::default()
    }
}

pub fn unknown(check: &str, message: impl Into<String>, fix: impl Into<String>) -> TrafficFinding {
    finding(check, Verdict::Unknown, message, fix)
}

fn failed(check: &str, message: impl Into<String>, fix: impl Into<String>) -> TrafficFinding {
    finding(check, Verdict::Failed, message, fix)
}

fn passed(check: &str, message: String) -> TrafficFinding {
    finding(check, Verdict::Passed, message, "")
}

/// The address that is checked, and the node that sends to it.
pub struct Subject<'a> {
    pub node: &'a str,
    pub target: SocketAddr,
    pub endpoint: &'a CheckEndpoint,
    pub peer: Peer<'a>,
}

impl Subject<'_> {
    /// Judges whether the peer reaches the port while no rule is armed.
    pub fn control(&self, connect_ms: Option<u32>, observation: &CheckObservation) -> TrafficFinding {
        let port = self.target.port();
        let Peer { name: peer, mtu } = self.peer;
        let closed = match (connect_ms, observation.small_datagrams, observation.full_datagrams) {
            (None, 0, _) => "TCP and UDP",
            (None, ..) => "TCP",
            (_, 0, _) => "UDP",
            (.., 0) => {
                let fix = "give the nodes' interfaces the MTU of the network between them";
                return failed(
                    "control",
                    format!("packets of {mtu} bytes from {peer} are lost, and small ones arrive"),
                    fix,
                );
            }
            _ => return passed("control", format!("{peer} reaches port {port} over TCP and UDP")),
        };
        let fix = format!(
            "open {closed} port {port} between the nodes in security groups, firewalls and XdpFilters, or pass --port"
        );
        unknown("control", format!("{peer} cannot reach {closed} port {port}"), fix)
    }

    /// Returns the reason why no rule can be armed.
    pub fn obstacle(&self) -> Option<TrafficFinding> {
        let CheckEndpoint { interface, is_defended, is_paused, resets_link, .. } = self.endpoint;
        if *is_paused {
            return Some(unknown(
                "drop",
                "automatic dropping is paused on this node",
                "run `sluice-agent resume` there",
            ));
        }
        if *is_defended {
            return None;
        }

        let effect = if *resets_link {
            "can interrupt the link for a few seconds"
        } else {
            "does not interrupt the link"
        };
        let message =
            format!("{interface} has no XdpProtection that is attached, in mode Auto and not paused");
        let fix = format!(
            "select {interface} in such a protection, and wait until it is Ready; attaching {effect}"
        );
        Some(unknown("drop", message, fix))
    }

    /// Judges whether the armed rule has dropped all of the peer's datagrams.
    pub fn drop(&self, observation: &CheckObservation) -> TrafficFinding {
        // The peer sends a small and a full-sized datagram for each flow.
        let sent = 2 * FLOWS;
        let dropped = observation.dropped;
        let interface = &self.endpoint.interface;
        match observation.small_datagrams.saturating_add(observation.full_datagrams) {
            0 if dropped >= sent => {
                passed("drop", format!("dropped {sent} of {sent} datagrams of up to {} bytes", self.peer.mtu))
            }
            0 => unknown(
                "drop",
                format!("only {dropped} of {sent} datagrams reached the rule, and none was delivered"),
                "look for packet loss or a rate limit between the nodes",
            ),
            delivered => failed(
                "drop",
                format!(
                    "{delivered} of {sent} datagrams were delivered: they bypass the defences on {interface}"
                ),
                format!(
                    "they arrive on another interface, such as a second NIC, a virtual function or a tunnel: find it with `tcpdump -ni any \
                     port {}` during a check, and select it in the XdpProtection",
                    self.target.port()
                ),
            ),
        }
    }

    /// Judges whether the node's challenges reach the peer. `syns` is the number of SYNs that have reached the node's rule.
    pub fn transmit(&self, at_peer: &CheckObservation, syns: u32) -> TrafficFinding {
        let CheckEndpoint { interface, vlan_stripping_fix, withholds_challenges, .. } = self.endpoint;
        let peer = self.peer.name;
        let arrived = at_peer.challenged;
        let summary = format!("{arrived} of {FLOWS} challenges reached {peer}");
        if at_peer.corrupt > 0 {
            let fix = format!("try `ethtool -K {interface} tx off`, and {REPORT}");
            failed("transmit", format!("challenges reach {peer} with a wrong TCP checksum"), fix)
        } else if arrived >= FLOWS {
            passed("transmit", summary)
        } else if *withholds_challenges {
            failed(
                "transmit",
                format!("{interface} strips VLAN tags, so the node sends no challenges"),
                vlan_stripping_fix,
            )
        } else if syns < FLOWS {
            let message = format!("only {syns} of {FLOWS} SYNs reached the rule");
            unknown("transmit", message, "look for a limit on SYNs or a SYN proxy between the nodes")
        } else if arrived > 0 {
            let fix = "check the bond's members, the transmit queues in `ethtool -S`, and whether a flood uses up --challenges-per-second";
            failed("transmit", format!("{summary}: some flows lose the frames that XDP transmits"), fix)
        } else {
            failed("transmit", format!("{summary}: the driver or a firewall drops them"), self.transmit_fix())
        }
    }

    fn transmit_fix(&self) -> String {
        let CheckEndpoint { interface, driver, xdp_mode, vlan_stripping_fix, .. } = self.endpoint;
        let driver_fix = if driver == "veth" && xdp_mode == "native" {
            "turn GRO on at the other end of the veth pair".to_owned()
        } else {
            format!("look for XDP errors in `ethtool -S {interface}`")
        };
        let vlans = if vlan_stripping_fix.is_empty() { "" } else { "; if the frames have VLAN tags, " };
        format!("{driver_fix}; let firewalls pass an ACK that answers a SYN{vlans}{vlan_stripping_fix}")
    }

    /// Judges a challenged connection by its duration. `usual_ms` is the duration of a connection without a challenge.
    pub fn challenge(&self, usual_ms: u32, took_ms: Option<u32>, dropped: u32) -> TrafficFinding {
        // The first connection may itself have been retransmitted.
        let limit = if usual_ms < TIMER_MS { TIMER_MS + usual_ms } else { TIMER_MS };
        let outcome = match took_ms {
            Some(ms) if ms < limit && dropped >= DROPS_PER_CHALLENGE => {
                return passed("challenge", format!("a challenged connection took {ms} ms"));
            }
            Some(ms) if ms < limit => {
                return unknown(
                    "challenge",
                    "another Challenge rule has admitted the connection",
                    "choose another port with --port",
                );
            }
            Some(ms) => format!("took {ms} ms"),
            None => "failed".to_owned(),
        };
        let message =
            format!("a challenged connection {outcome}: the reset from {} does not arrive", self.peer.name);
        failed(
            "challenge",
            message,
            "let firewalls pass the reset that answers a challenge, or each new client waits during a SYN flood",
        )
    }
}

pub fn no_peer(obstacle: NoPeer, node: &str) -> TrafficFinding {
    match obstacle {
        NoPeer::Alone => unknown(
            "control",
            "no other node can send to this address",
            "add a node with an address of this IP family",
        ),
        NoPeer::OverBudget => {
            let fix = format!("run the check again with --node {node}");
            finding("control", Verdict::Skipped, "the nodes' packet budget is used up", fix)
        }
    }
}

pub fn balance(tunnels: &[TrafficFinding]) -> Vec<TrafficFinding> {
    // A tunnel's message ends with its fix.
    let of_tunnel = |tunnel: &TrafficFinding| {
        let (message, fix) = tunnel.message.split_once(": ").unwrap_or((&tunnel.message, ""));
        finding("balance", tunnel.verdict(), message, fix)
    };
    if tunnels.is_empty() {
        return vec![finding("balance", Verdict::Skipped, "the node has no tunnel to a backend", "")];
    }
    tunnels.iter().map(of_tunnel).collect()
}

/// Judges whether the checked nodes represent the fleet. `left_out` has one node of each kind that is not checked.
pub fn coverage(checked: usize, all: usize, left_out: &[&str]) -> TrafficFinding {
    if all == 0 {
        return unknown("coverage", "no node is enrolled", "start the agents");
    }
    let summary = format!("checked {checked} of {all} nodes");
    let kind = "kernel, driver, mode and subnet";
    match left_out.chunks(MAX_NODES).next() {
        None => passed("coverage", format!("{summary}, with every {kind}")),
        Some(next) => {
            let message = format!("{summary}, which leaves out {} combinations of {kind}", left_out.len());
            unknown("coverage", message, format!("continue with --node {}", next.join(",")))
        }
    }
}
