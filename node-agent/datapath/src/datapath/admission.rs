//! Finds and ends the connections that the running filters would not have let a client open.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::ESTABLISHED_ENTRY;
use sluice_plan::{Hook, NEVER_BANNED, NODE_SUBNETS, NodePlan, PortScope};

use super::Datapath;
use crate::error::{Context, Result};
use crate::flow_recorders::open_connections::Connection;
use crate::incoming::IncomingConnection;
use crate::load::entries;
use crate::self_test::Rules;

impl Datapath {
    /// Returns the connections to these addresses whose first packet the interface's filters would certainly drop.
    /// Returns none if no filter has `allowEstablished`, because the rules then decide every packet anyway.
    pub fn refused_on(&self, ifindex: u32, addresses: &BTreeSet<IpAddr>) -> Result<Vec<IncomingConnection>> {
        let Some(plan) = self.plan() else { return Ok(Vec::new()) };
        if !entries(plan).any(|entry| entry.rule == ESTABLISHED_ENTRY) {
            return Ok(Vec::new());
        }

        let programs = self.incoming_rules(plan, ifindex)?;
        let is_refused = |connection: &IncomingConnection| {
            let IncomingConnection { protocol, client, server, .. } = *connection;
            programs.iter().any(|rules| rules.refuse(protocol, client, server))
        };
        let mut connections =
            IncomingConnection::to(addresses).context(|| "listing the connections".into())?;
        connections.retain(|connection| !self.is_at_failsafe(plan, connection) && is_refused(connection));
        Ok(connections)
    }

    /// Keeps `allowEstablished` from sparing the connection.
    pub fn cut(&self, connection: &IncomingConnection) -> Result<()> {
        if let Some(socket) = &connection.socket {
            return socket.reset().context(|| "resetting the socket".into());
        }
        let flow = Connection {
            remote: connection.client.ip(),
            remote_port: connection.client.port(),
            local_port: connection.server.port(),
            protocol: connection.protocol,
        };
        self.egress.refuse_flow(&flow).context(|| "writing the flow table".into())
    }

    /// Returns the rules of the plan's programs that see the interface's incoming packets.
    fn incoming_rules<'a>(&self, plan: &'a NodePlan, ifindex: u32) -> Result<Vec<Rules<'a>>> {
        let mut rules = Vec::new();
        for program in self.programs.all().iter().filter(|program| program.plan_hash() == self.plan_hash()) {
            let interfaces =
                self.attachments.interfaces_running(|hook, id| hook != Hook::TcEgress && id == program.id());
            if let Some(params) = &program.params
                && interfaces.contains(&ifindex)
            {
                rules.push(Rules::new(plan, self.sets(), &params.config)?);
            }
        }
        Ok(rules)
    }

    /// Whether the failsafe keeps the port open for this client. Only a block then applies to an open connection.
    fn is_at_failsafe(&self, plan: &NodePlan, connection: &IncomingConnection) -> bool {
        let Some(port) = plan.failsafe.port(connection.server.port(), connection.protocol) else {
            return false;
        };
        let client = connection.client.ip();
        let is_in = |name: &str| self.sets().get(name).is_some_and(|set| set.contents().contains(client));
        port.is_open_to(client)
            || match port.scope {
                PortScope::Sources => false,
                PortScope::Trusted => is_in(NEVER_BANNED),
                PortScope::Subnets => is_in(NEVER_BANNED) || is_in(NODE_SUBNETS),
            }
    }
}
