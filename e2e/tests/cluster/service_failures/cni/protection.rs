//! Sends a crowd and floods from forged sources at a Service, while real clients use it.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use super::super::Lan;
use super::super::floods::{Packets, THRESHOLD};

impl Lan {
    pub(super) fn protection_spares_crowds_and_stops_floods(&self, vip: SocketAddr, node_port: SocketAddr) {
        self.protect();
        let mut held = self.open(&[vip, node_port], 100);
        let mut use_service = |during: &str| {
            self.check(&mut held, during);
            self.open(&[vip, node_port], 3);
            sleep(Duration::from_secs(1));
        };
        (0..6).for_each(|_| use_service("a quiet time"));
        for server in [node_port, vip] {
            self.while_sending(Packets::Datagrams, server, || {
                for _ in 0..10 {
                    use_service("a crowd");
                    if let Err(error) = self.client.open_sessions(server, 10) {
                        let mitigations = self.kubectl("get xdpmitigations -o=yaml");
                        panic!("a new session to {server} got no answer: {error}\n{mitigations}");
                    }
                }
            });
        }
        assert_eq!(self.dropped(), 0, "{}", self.kubectl("get xdpmitigations -o=yaml"));

        let closed = SocketAddr::new(node_port.ip(), 30_999);
        for (packets, target) in
            [(Packets::Syns, vip), (Packets::Acks, node_port), (Packets::Datagrams, closed)]
        {
            let flood = format!("a flood of {packets:?} at {target}");
            self.while_sending(packets, target, || {
                // The counters of the last flood have arrived by then.
                sleep(Duration::from_secs(5));
                let before = self.dropped();
                self.wait(&format!("{flood} is dropped"), || {
                    self.dropped() > before + 10 * u64::from(THRESHOLD)
                });
                use_service(&flood);
            });
        }
        assert!(!self.kubectl("get xdpprotection/all -o=yaml").contains("NoFlowEvidence"));
    }

    /// Needs the protection.
    pub(super) fn an_annotation_limits_a_crowd_at_its_service(&self, vip: SocketAddr) {
        let has_event = |reason: &str| {
            let selector = format!("involvedObject.kind=Service,involvedObject.name=web,reason={reason}");
            !self.kubectl(&format!("get events --field-selector={selector} -o=name")).is_empty()
        };
        assert!(has_event("Flood") && has_event("UnusualTraffic"), "{}", self.kubectl("get events"));
        let annotate = |value: &str, is_protected: bool| {
            self.kubectl(&format!(
                "annotate --overwrite service/web sluice.dev/new-flows-per-second={value}"
            ));
            self.kubectl(&format!(
                "wait service/web --for=condition=sluice.dev/Protected={is_protected} --timeout=60s"
            ));
        };
        annotate("200", true);
        annotate("many", false);
        let sessions = self.client.open_sessions(vip, 10).unwrap();
        let use_sessions = || {
            sessions.iter().for_each(|session| assert_eq!(session.request().unwrap(), session.pod));
            sleep(Duration::from_secs(1));
        };
        (0..3).for_each(|_| use_sessions());
        self.while_sending(Packets::Datagrams, vip, || {
            self.wait("the Service has an Event", || has_event("OverCapacity"));
            let before = self.dropped();
            self.wait("the crowd is limited", || {
                use_sessions();
                self.dropped() > before + 5_000
            });
        });
    }
}
