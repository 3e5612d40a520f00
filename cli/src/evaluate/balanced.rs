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
        let because = |reason: &str| Balanced { reasons: vec![reason.to_owned()], ..Balanced::default() };
        let (connection, port) = match at_vip {
            AtVip::Flow { connection, port } => (connection, port),
            AtVip::Ping => return because("the node answers ping to a VIP"),
            AtVip::UnlistedPort => return because("spec.ports does not list this protocol and port"),
            AtVip::NoFlow => {
                return because(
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
        let mut found = Balanced {
            port: Some(port.name.clone()),
            ..because(&format!("the packet matches the port {}", port.name))
        };
        let chosen = ring_and_flow(balancer, connection, port, rings);
        let Some((ring, slot, backend)) =
            chosen.and_then(|(ring, flow)| Some((ring, ring.slot_of(&flow)?, ring.backend(&flow)?)))
        else {
            found.reasons.push(match &balancer.options.service {
                Some(service) => format!(
                    "the backends come from the Service {service}, whose endpoints are not known here"
                ),
                None => "no backend has a weight above 0".to_owned(),
            });
            return found;
        };
        let held = ring.owners().filter(|owner| *owner == Some(backend)).count();
        let weight = balancer.backends.iter().find(|one| one.address == backend).map_or(0, |one| one.weight);
        found.reasons.extend([
            format!("{hashed} hashes to slot {slot} of {}", ring.len()),
            format!("{backend} holds that slot; its weight of {weight} gives it {held} slots"),
            "this assumes a new load balancer with healthy backends; edits and failures move slots"
                .to_owned(),
        ]);
        Balanced { slot: Some(slot), ..found }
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
    Some((ring, if balancer.options.client_affinity { flow.with_client_affinity() } else { flow }))
}
