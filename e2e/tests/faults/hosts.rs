//! Runs three operator replicas, each on its own host behind the fleet's hub.

use std::net::SocketAddr;
use std::path::PathBuf;

use sluice_e2e::harness::fleet::Fleet;
use sluice_proto::v1::{ListRequest, ReplicaStatus};
use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::{Process, eventually, tail};

use super::PATIENCE;
use super::fault_proxy::FaultyLink;

pub struct Hosts(pub [Host; 3]);

pub struct Host {
    pub replica: Option<Process>,
    pub address: SocketAddr,
    pub data: PathBuf,
    pub netns: Netns,
    name: String,
}

impl Hosts {
    /// Creates the hosts without starting replicas, and gives the agents all three addresses.
    pub fn build(fleet: &mut Fleet) -> Hosts {
        fleet.hub.sysctl("net.ipv4.ip_forward", "1").unwrap();
        sluice_pki::Directory::open(&fleet.data(), std::time::SystemTime::now()).unwrap();
        let hosts = Hosts([1, 2, 3].map(|number| Host::build(fleet, number)));
        fleet.edges.iter_mut().for_each(|edge| edge.operator = hosts.addresses());
        fleet.asked = hosts.0[0].address;
        hosts
    }

    pub fn start(&mut self, fleet: &Fleet, host: usize) {
        let (all, host) = (self.addresses(), &mut self.0[host]);
        let mut command = fleet.operator_command(&host.netns, &host.data).unwrap();
        command.args(["--replica", &host.address.to_string(), "--replicas", &all]);
        command.arg("--ca-dir").arg(fleet.data().join("pki"));
        host.replica = Some(Process::start(&host.name, &fleet.options.directory, command).unwrap());
    }

    /// Waits until all three replicas are voters and have caught up. Returns the leader's index and its term.
    pub fn wait_for_leader(&self, fleet: &Fleet) -> (usize, u64) {
        let is_well = |replica: &&ReplicaStatus| replica.votes && !replica.silent && replica.behind == 0;
        let agreed = eventually(PATIENCE, || {
            let said =
                fleet.ask(async |mut operator| Ok(operator.list_replicas(ListRequest::default()).await?));
            let Ok(said) = said.map(|said| said.into_inner()) else { return Ok(None) };
            let all = said.replicas.iter().filter(is_well).count() == 3;
            let leader = said.replicas.iter().find(|replica| replica.leads && all);
            Ok(leader.and_then(|leader| self.named_in(&leader.address)).zip(Some(said.term)))
        });
        agreed.unwrap()
    }

    /// Returns the host to which the first agent has an established connection.
    pub fn dialled(&self, fleet: &Fleet) -> Option<usize> {
        let sockets = fleet.edges[0].netns.command("ss").args(["-Htn", "state", "established"]).output();
        self.named_in(&String::from_utf8(sockets.unwrap().stdout).unwrap())
    }

    fn named_in(&self, text: &str) -> Option<usize> {
        self.0.iter().position(|host| text.contains(&host.address.to_string()))
    }

    fn addresses(&self) -> String {
        self.0.each_ref().map(|host| host.address.to_string()).join(",")
    }
}

impl Host {
    fn build(fleet: &Fleet, number: u8) -> Host {
        let name = format!("host-{number}");
        let netns = Netns::create(&format!("{}-{name}", fleet.options.prefix)).unwrap();
        let (near, far) = (format!("10.81.{number}.1/24"), format!("10.81.{number}.2/24"));
        let hub = End { netns: &fleet.hub, interface: &name, addresses: &[&near] };
        connect(hub, End { netns: &netns, interface: "eth0", addresses: &[&far] }).unwrap();
        netns.ip(&["route", "add", "default", "via", &format!("10.81.{number}.1")]).unwrap();
        let address = ([10, 81, number, 2], fleet.asked.port()).into();
        Host { replica: None, address, data: fleet.options.directory.join(&name), netns, name }
    }

    pub fn link(&self, fleet: &Fleet) -> FaultyLink {
        FaultyLink::new([(&fleet.hub, self.name.clone()), (&self.netns, "eth0".to_owned())])
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(replica) = self.replica.as_ref().filter(|_| std::thread::panicking()) {
            println!("--- {}\n{}", self.name, tail(&replica.log(), 12));
        }
    }
}
