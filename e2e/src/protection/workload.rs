//! Legitimate surges from third-party programs, between the hub and the first edge.

use std::time::Duration;

use anyhow::{Context, ensure};
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, eventually, tail};

use super::SERVER;
use crate::harness::fleet::Fleet;

/// The hub's address in every workload.
const PEER: &str = "198.18.201.1";
const PORT: &str = "7100";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Two shell scripts, which run in a temporary directory with the variables `EDGE`, `PEER`, `PORT` and `SECONDS_TO_RUN`.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub name: &'static str,
    server: &'static str,
    /// Must fail unless the server has answered.
    client: &'static str,
    edge_serves: bool,
}

pub const WORKLOADS: [Workload; 5] = [
    Workload {
        name: "dnsperf against unbound",
        server: r#"cat >unbound.conf <<END
server:
  interface: $EDGE@$PORT
  access-control: 0.0.0.0/0 allow
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  local-zone: "example." redirect
  local-data: "example. A 192.0.2.1"
END
exec unbound -d -c unbound.conf"#,
        client: r#"seq -f 'host%g.example A' 1000 >queries
dnsperf -s "$EDGE" -p "$PORT" -d queries -c 200 -Q 6000 -t 1 -l "$SECONDS_TO_RUN" | grep 'NOERROR'"#,
        edge_serves: true,
    },
    Workload {
        name: "wrk against nginx, one connection per request",
        server: r#"for kind in client_body proxy fastcgi uwsgi scgi; do paths="$paths ${kind}_temp_path $PWD;"; done
echo "daemon off; master_process off; pid $PWD/pid; events {}
  http { access_log off; $paths server { listen $PORT; return 200 ok; } }" >nginx.conf
exec nginx -e stderr -c "$PWD/nginx.conf""#,
        client: r#"wrk -t1 -c50 -d "$SECONDS_TO_RUN" -H 'Connection: close' "http://$EDGE:$PORT/" >result
cat result; ! grep -q errors result"#,
        edge_serves: true,
    },
    Workload {
        name: "QUIC downloads with ngtcp2",
        server: r#"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=peer -keyout key -out certificate
head -c 20000000 /dev/zero >file
exec gtlsserver -q --max-gso-dgrams=1 -d . "$PEER" "$PORT" key certificate"#,
        client: r#"mkdir downloads; end=$(($(date +%s) + SECONDS_TO_RUN))
while [ "$(date +%s)" -lt "$end" ]; do
  gtlsclient -q --exit-on-all-streams-close --download downloads "$PEER" "$PORT" https://peer/file
  cmp file downloads/file; rm downloads/file
done"#,
        edge_serves: false,
    },
    Workload {
        name: "iperf3 download over UDP",
        server: r#"exec iperf3 -s -B "$PEER" -p "$PORT""#,
        client: r#"iperf3 -c "$PEER" -p "$PORT" -R -u -b 10M -P 8 -t "$SECONDS_TO_RUN""#,
        edge_serves: false,
    },
    Workload {
        name: "iperf3 upload over TCP",
        server: r#"exec iperf3 -s -p "$PORT""#,
        client: r#"iperf3 -c "$EDGE" -p "$PORT" -b 100M -P 4 -t "$SECONDS_TO_RUN""#,
        edge_serves: true,
    },
];

impl Workload {
    /// Returns when the client has finished.
    pub fn run(self, fleet: &Fleet, duration: Duration) -> anyhow::Result<()> {
        let (hub, edge, directory) = (&fleet.hub, &fleet.edges[0].netns, tempfile::tempdir()?);
        // The hub's own address is the operator's, which no mitigation would drop.
        hub.ip(&["route", "replace", &SERVER.to_string(), "via", "10.80.1.2", "src", PEER, "metric", "0"])?;
        let start = |name: &str, netns: &Netns, script: &str| {
            let mut command = netns.command("sh");
            command.args(["-ec", script]).current_dir(&directory);
            command.envs([("PEER", PEER), ("PORT", PORT)]).env("EDGE", SERVER.to_string());
            command.env("SECONDS_TO_RUN", duration.as_secs().to_string());
            Process::start(name, directory.path(), command)
        };
        let (serving, asking) = if self.edge_serves { (edge, hub) } else { (hub, edge) };
        let server = start("server", serving, self.server)?;
        let is_listening = || {
            let sockets = serving.command("ss").args(["-Hlntu", "sport", "=", PORT]).output()?;
            Ok((!sockets.stdout.is_empty()).then_some(()))
        };
        eventually(TIMEOUT, is_listening).with_context(|| format!("{}: {}", self.name, server.log()))?;
        let mut client = start("client", asking, self.client)?;
        ensure!(client.wait(duration + TIMEOUT)?.success(), "{}: {}", self.name, tail(&client.log(), 20));
        Ok(())
    }
}
