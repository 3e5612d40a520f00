//! Builds the OPEN message, and checks the peer's.

use std::net::IpAddr;
use std::time::Duration;

use rustbgpd_wire::constants::{AS_TRANS, BGP_VERSION};
use rustbgpd_wire::{Capability, GracefulRestartFamily, OpenMessage};

use super::Family;
use crate::PeerConfig;
use crate::failure::Failure;

const MIN_HOLD_SECONDS: u16 = 3;
const MAX_RESTART_SECONDS: u16 = 4095;

#[derive(Debug, PartialEq, Eq)]
pub struct Negotiated {
    /// Zero disables keepalives and the hold timer.
    pub hold_time: Duration,
    pub families: Vec<Family>,
    pub has_four_byte_asn: bool,
}

pub fn offer(config: &PeerConfig, local_address: IpAddr, is_restart: bool) -> OpenMessage {
    let seconds = |time: Duration| u16::try_from(time.as_secs()).unwrap_or(u16::MAX);
    let codes = Family::ALL.map(Family::codes);
    let mut capabilities = codes.map(|(afi, safi)| Capability::MultiProtocol { afi, safi }).to_vec();
    capabilities.extend([Capability::RouteRefresh, Capability::FourOctetAs { asn: config.local_asn }]);
    if let Some(time) = config.graceful_restart {
        // The data plane forwards without this process. Without the flag, the router would drop the routes on reconnection.
        let families =
            codes.map(|(afi, safi)| GracefulRestartFamily { afi, safi, forwarding_preserved: true });
        capabilities.push(Capability::GracefulRestart {
            restart_state: is_restart,
            notification: false,
            restart_time: seconds(time).min(MAX_RESTART_SECONDS),
            families: families.to_vec(),
        });
    }

    OpenMessage {
        version: BGP_VERSION,
        my_as: u16::try_from(config.local_asn).unwrap_or(AS_TRANS),
        hold_time: seconds(config.hold_time).max(MIN_HOLD_SECONDS),
        bgp_identifier: match local_address {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => config.router_id,
        },
        capabilities,
    }
}

pub fn negotiate(
    config: &PeerConfig,
    ours: &OpenMessage,
    theirs: &OpenMessage,
) -> Result<Negotiated, Failure> {
    if theirs.four_byte_as() != config.asn {
        return Err(Failure::WrongAsn { expected: config.asn, actual: theirs.four_byte_as() });
    }
    let identifier = theirs.bgp_identifier;
    if identifier.is_unspecified() || (config.is_internal() && identifier == ours.bgp_identifier) {
        return Err(Failure::BadIdentifier);
    }
    // A hold time of 0 is valid, and turns the timers off.
    if (1..MIN_HOLD_SECONDS).contains(&theirs.hold_time) {
        return Err(Failure::BadHoldTime);
    }

    let mut offered = Vec::new();
    let mut has_four_byte_asn = false;
    for capability in &theirs.capabilities {
        match *capability {
            Capability::MultiProtocol { afi, safi } => offered.push((afi, safi)),
            Capability::FourOctetAs { .. } => has_four_byte_asn = true,
            _ => {}
        }
    }
    // A router without the multiprotocol capability supports only IPv4 unicast.
    if offered.is_empty() {
        offered.push(Family::Ipv4Unicast.codes());
    }
    Ok(Negotiated {
        hold_time: Duration::from_secs(ours.hold_time.min(theirs.hold_time).into()),
        families: Family::ALL.into_iter().filter(|family| offered.contains(&family.codes())).collect(),
        has_four_byte_asn,
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::fuzzing::example_config;

    fn negotiate_with(change: fn(&mut OpenMessage)) -> Result<Negotiated, Failure> {
        let config = example_config();
        let mut theirs = offer(&config, config.address.ip(), false);
        change(&mut theirs);
        negotiate(&config, &offer(&config, config.router_id.into(), false), &theirs)
    }

    #[test]
    fn peer_without_capabilities_gets_ipv4() {
        let negotiated = negotiate_with(|open| open.capabilities.clear()).unwrap();
        assert_eq!((negotiated.families, negotiated.has_four_byte_asn), (vec![Family::Ipv4Unicast], false));
    }

    #[test]
    fn shorter_valid_hold_time_wins() {
        assert_eq!(negotiate_with(|open| open.hold_time = 240).unwrap().hold_time.as_secs(), 9);
        assert_eq!(negotiate_with(|open| open.hold_time = 0).unwrap().hold_time.as_secs(), 0);
        assert_matches!(negotiate_with(|open| open.hold_time = 2), Err(Failure::BadHoldTime));
    }

    #[test]
    fn internal_peer_needs_its_own_identifier() {
        let outcome = negotiate_with(|open| open.bgp_identifier = example_config().router_id);
        assert_matches!(outcome, Err(Failure::BadIdentifier));
    }
}
