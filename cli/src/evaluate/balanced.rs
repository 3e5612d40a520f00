//! Explains the balancer's decision about one packet.

use serde::Serialize;
use sluice_balance::rings::{Flow, Ring, Rings, Vip};
use sluice_interpret::{AtVip, Connection};
use sluice_policy::{Balancer, VipPort};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Balanced {
    /// The name of the port that matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<usize>,
    /// One sentence for each step.
    pub reasons: Vec<String>,
}

impl Balanced {
    /// `rings` are those of a new load balancer whose backends are all healthy.
    pub fn of(balancer: &Balancer, at_vip: AtVip, rings: &Rings) -> Balanced {
        let with_reason = |reason: &str| Balanced { reasons: vec![reason.to_owned()], ..Balanced::default() };
        let (connection, port) = match at_vip {
            AtVip::Flow { connection, port } => (connection, port),
            AtVip::Ping => return with_reason("the node answers ping to a VIP"),
            AtVip::UnlistedPort => return with_reason("spec.ports does not list this protocol and port"),
            AtVip::NoFlow => {
                return with_reason(
                    "the packet has no usable ports; a later fragment needs its first fragment, which simulate takes into account",
                );
            }
        };

        let Connection { remote, local, .. } = connection;
        let hashed = if balancer.options.client_affinity {
            format!("the client address {} (hashing.affinity: ClientIP)", remote.ip())
        } else {
            format!("the flow {remote} > {local}")
        };

        let mut balanced = Balanced {
            port: Some(port.name.clone()),
            ..with_reason(&format!("the packet matches the port {}", port.name))
        };
        if let Some((ring, flow)) = ring_and_flow(balancer, connection, port, rings)
            && let Some(slot) = ring.slot_of(&flow)
            && let Some(backend) = ring.backend(&flow)
        {
            let slots_held = ring.owners().filter(|owner| *owner == Some(backend)).count();
            let listed = balancer.backends.iter().find(|listed| listed.address == backend);
            let weight = listed.map_or(0, |listed| listed.weight);
            balanced.slot = Some(slot);
            balanced.reasons.extend([
                format!("{hashed} hashes to slot {slot} of {}", ring.len()),
                format!("{backend} holds that slot; its weight of {weight} gives it {slots_held} slots"),
                "this assumes a new load balancer with healthy backends; edits and failures move slots"
                    .to_owned(),
            ]);
        } else {
            let reason = match &balancer.options.service {
                Some(service) => format!(
                    "the backends come from the Service {service}, whose endpoints are not known here"
                ),
                None => "no backend has a weight above 0".to_owned(),
            };
            balanced.reasons.push(reason);
        }
        balanced
    }
}

/// Returns the port's ring, and the flow as the balancer hashes it.
pub fn ring_and_flow<'r>(
    balancer: &Balancer,
    connection: Connection,
    port: &VipPort,
    rings: &'r Rings,
) -> Option<(&'r Ring, Flow)> {
    let Connection { remote, local, protocol } = connection;
    let flow = Flow {
        source: remote.ip(),
        destination: local.ip(),
        source_port: remote.port(),
        destination_port: local.port(),
        protocol,
    };
    let ring = rings.get(&Vip { address: local.ip(), port: port.port, protocol })?;
    let hashed_flow = if balancer.options.client_affinity { flow.with_client_affinity() } else { flow };
    Some((ring, hashed_flow))
}
