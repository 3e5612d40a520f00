//! Tests that third-party XDP programs are reported and never replaced.

use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use sluice_proto::v1::{PolicyVerdict, VerdictStage};

use crate::network::{Network, WAN, eventually, run};
use crate::operator::Operator;
use crate::plans::{drops_ping, drops_ping_natively};
use crate::{Node, fully_programmed, hello};

/// An XDP program from libxdp. It stays pinned until this value is dropped.
pub struct ForeignProgram {
    pub pin: PathBuf,
}

impl ForeignProgram {
    /// `object` names a BPF object file in the libxdp package.
    pub fn load(network: &Network, object: &str) -> ForeignProgram {
        let libraries = std::fs::read_dir("/usr/lib").expect("read /usr/lib").flatten();
        let installed = libraries.map(|dir| dir.path().join("bpf").join(object)).find(|file| file.exists());
        let object = installed.unwrap_or_else(|| panic!("no {object} below /usr/lib: install libxdp"));
        let pin = Path::new("/sys/fs/bpf").join(format!("{}-foreign", network.edge.name()));
        let paths = [object, pin.clone()].map(|path| path.display().to_string());
        run("bpftool", &["prog", "load", &paths[0], &paths[1], "type", "xdp"]);
        ForeignProgram { pin }
    }

    /// Attaches the program through netlink, as tools without libxdp do. Returns the program's id.
    pub fn attach(&self, network: &Network, mode: &str, interface: &str) -> u32 {
        let mut command = network.edge.command("bpftool");
        let attached =
            command.args(["net", "attach", mode, "pinned"]).arg(&self.pin).args(["dev", interface]);
        assert!(attached.status().expect("bpftool runs").success());
        network.xdp_on(interface).expect("the program is attached")
    }
}

impl Drop for ForeignProgram {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.pin);
    }
}

fn rejection_for_foreign_program(network: &Network, mode: &str, object: &str) -> (u32, PolicyVerdict) {
    let node = Node::new(network);
    let foreign = ForeignProgram::load(network, object);
    let id = foreign.attach(network, mode, "wan");
    let policy = network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping_natively("wan"));
        let policy = operator.verdict(1).await.policies.remove(0);
        assert_eq!((policy.stage(), policy.reason.as_str()), (VerdictStage::Rejected, "ForeignProgram"));
        assert_eq!(network.xdp_on("wan"), Some(id), "the foreign program stays attached");
        assert!(network.answers_ping(WAN));
        // Once the foreign program is gone, the agent attaches its own without a new update.
        run("ip", &["-n", network.edge.name(), "link", "set", "dev", "wan", mode, "off"]);
        operator.wait_for(fully_programmed).await;
        assert!(!network.answers_ping(WAN));
        operator.stop().await;
        policy
    });
    (id, policy)
}

#[test]
fn foreign_program_is_reported_with_its_mode_and_a_removal_command() {
    let Some(network) = Network::new("other") else { return };
    for (mode, mode_name) in [("xdpdrv", "Native"), ("xdpgeneric", "Generic")] {
        let (id, policy) = rejection_for_foreign_program(&network, mode, "xsk_def_xdp_prog.o");
        let expected =
            format!("(id {id}, mode {mode_name}, xsk_def_prog), which Sluice does not replace: remove it");
        assert!(policy.detail.contains(&expected), "{}", policy.detail);
        assert!(policy.detail.contains("`ip link set dev wan xdp off`"), "{}", policy.detail);
    }
}

#[test]
fn a_filter_falls_back_to_tc_while_a_foreign_program_has_the_hook() {
    let Some(network) = Network::new("attc") else { return };
    let node = Node::new(&network);
    let foreign = ForeignProgram::load(&network, "xsk_def_xdp_prog.o");
    let id = foreign.attach(&network, "xdpdrv", "wan");
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "wan"));
        let policy = operator.verdict(1).await.policies.remove(0);
        assert_eq!(policy.stage(), VerdictStage::Programmed);
        assert_eq!(policy.interfaces[0].mode, "tcIngress");
        assert_eq!(policy.notes[0].reason, "TcFallback");
        assert_eq!(network.xdp_on("wan"), Some(id), "the foreign program stays attached");
        assert!(!network.answers_ping(WAN));

        run("ip", &["-n", network.edge.name(), "link", "set", "dev", "wan", "xdpdrv", "off"]);
        eventually("the filter to return to XDP", || network.xdp_on("wan").is_some());
        assert!(!network.answers_ping(WAN));
        operator.stop().await;
    });
}

#[test]
fn libxdp_dispatcher_is_recognised() {
    let Some(network) = Network::new("disp") else { return };
    let (id, policy) = rejection_for_foreign_program(&network, "xdpdrv", "xdp-dispatcher.o");
    let expected = format!("runs libxdp's dispatcher (id {id}, mode Native, xdp_dispatcher)");
    assert!(policy.detail.contains(&expected), "{}", policy.detail);
    assert!(policy.detail.contains("`xdp-loader unload wan --all`"), "{}", policy.detail);
}

#[test]
fn program_of_another_agent_is_reported_and_not_replaced() {
    let Some(network) = Network::new("foreign") else { return };
    let node = Node::new(&network);
    let mut other = Node::new(&network);
    other.bpffs = Path::new("/sys/fs/bpf").join(format!("{}-other", network.edge.name()));
    network.in_hub(async {
        let mut operator = Operator::start(other.dir.path()).await;
        let first = other.start();
        operator.plan(1, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        first.end(Signal::SIGKILL);
        operator.stop().await;

        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let hello = operator.wait_for(hello).await;
        let foreign = hello.facts.expect("the Hello has node facts").nics[0]
            .foreign
            .clone()
            .expect("a foreign program");
        assert_eq!((foreign.mode.as_str(), foreign.name.as_str()), ("native", "sluice_xdp"));
        operator.plan(1, &drops_ping_natively("eth0"));
        let policy = operator.verdict(1).await.policies.remove(0);
        assert_eq!((policy.stage(), policy.reason.as_str()), (VerdictStage::Rejected, "ForeignProgram"));
        assert!(policy.detail.contains(&foreign.id.to_string()), "{}", policy.detail);

        // Once the foreign program is gone, the agent attaches its own without a new update.
        std::fs::remove_dir_all(&other.bpffs).expect("remove the pins");
        operator.wait_for(fully_programmed).await;
        operator.stop().await;
    });
}
