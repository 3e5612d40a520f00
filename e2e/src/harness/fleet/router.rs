//! Configures the hub to route between the edges, and prepares the veth pairs for load balancing.

use nix::net::if_::if_nametoindex;
use sluice_compile::{ClassInput, compile};
use sluice_datapath::{Datapath, LocalInterface, State};
use sluice_policy::{Action, AttachMode, Filter, Hook, Interfaces, Malformed, Mode, NodeSelector, ObjectRef};

use super::Fleet;

const MTU: u32 = 1500;

impl Fleet {
    /// Lets edges reach each other, and the frames that their programs transmit reach the hub.
    pub fn route_between_edges(&self) -> anyhow::Result<()> {
        self.hub.sysctl("net.ipv4.ip_forward", "1")?;
        self.hub.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        self.hub.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
        let ends: Vec<String> = self.edges.iter().map(|edge| format!("to-{}", edge.name)).collect();
        for end in &ends {
            // With direct server return, a reply arrives from the backend instead of the node that received the request.
            self.hub.sysctl(&format!("net.ipv4.conf.{end}.rp_filter"), "0")?;
            // A veth leaves checksums to NIC offload, which does not complete them inside a tunnel.
            self.hub.run("ethtool", &["-K", end, "tx", "off"])?;
        }
        self.pass_on(ends)
    }

    /// Turns GRO on at the hub's ends. Without it, a veth discards the frames that a load balancer on its peer transmits.
    pub fn accept_xdp_frames(&self) -> anyhow::Result<()> {
        for edge in &self.edges {
            let end = format!("to-{}", edge.name);
            self.hub.run("ethtool", &["-K", &end, "gro", "on"])?;
        }
        Ok(())
    }

    /// Attaches a program that passes everything, which a veth needs to accept its peer's `XDP_TX` frames.
    fn pass_on(&self, ends: Vec<String>) -> anyhow::Result<()> {
        let pins = self.hub_pins();
        let attached = self.hub.spawn(move || -> anyhow::Result<()> {
            let local = |name: &String| -> anyhow::Result<LocalInterface> {
                let ifindex = if_nametoindex(name.as_str())?;
                Ok(LocalInterface { name: name.clone(), ifindex, mtu: MTU, ..LocalInterface::default() })
            };
            let interfaces = ends.iter().map(local).collect::<anyhow::Result<Vec<_>>>()?;
            let filter = passing(ends);
            let plan = compile(&ClassInput { filters: vec![&filter], ..ClassInput::default() })?;
            // The program is pinned, so it outlives the `Datapath`.
            Datapath::open(pins, State::default())?.apply(&plan, &interfaces)?;
            Ok(())
        });
        attached.join().map_err(|_| anyhow::anyhow!("attaching to the hub's ends panicked"))?
    }
}

fn passing(names: Vec<String>) -> Filter {
    Filter {
        object: ObjectRef {
            kind: "XdpFilter".to_owned(),
            name: "passing".to_owned(),
            ..ObjectRef::default()
        },
        nodes: NodeSelector::default(),
        interfaces: Interfaces { names, ..Interfaces::default() },
        attach: AttachMode::Native,
        hook: Hook::Xdp,
        mode: Mode::Enforce,
        priority: 0,
        default_action: Action::Pass,
        malformed: Malformed::Pass,
        allow_established: false,
        expires: None,
        rollout: None,
        steering: Vec::new(),
        upstream: None,
        standby: None,
        rules: Vec::new().into(),
    }
}
