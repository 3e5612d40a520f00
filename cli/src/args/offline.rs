//! Commands that work on files, without an operator.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{ArgGroup, Args, ValueEnum};

use super::label::label;
use super::output::Output;

#[derive(Clone, Debug, Args)]
pub struct PolicyFiles {
    /// Policy file or directory; `-` reads standard input; may be repeated
    #[arg(short = 'f', long = "filename", required = true, value_name = "FILE|DIR")]
    pub files: Vec<PathBuf>,
    /// Also read the subfolders of a directory [default: only if the directory itself has no policy]
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Fleet configuration or Helm values [default: a fleet.yaml or the rendered chart among the files, or the built-in one]
    #[arg(long, value_name = "FILE")]
    pub fleet: Option<PathBuf>,
    /// Download the feeds of address sets and resolve host names; without this flag, they count as empty
    #[arg(long)]
    pub fetch: bool,
    /// The policies are for a machine without Kubernetes: only SSH is a default failsafe port, and there is no pod traffic
    #[arg(long)]
    pub no_kubernetes: bool,
}

/// The simulated node and interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Args)]
pub struct NodeArgs {
    /// Only policies that select this interface by name or pattern, and filters without interfaces [default: all]
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Only policies that select a node with these labels, such as role=edge,zone=a; may be repeated [default: all]
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    pub node_labels: Option<Vec<(String, String)>>,
    /// An address of the node, to which the failsafe ports apply; repeat the flag or use commas [default: each packet's]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_address: Vec<IpAddr>,
    /// Only filters at this hook; tc-egress handles outgoing packets, and load balancers run only at xdp
    #[arg(long, value_enum, default_value_t)]
    pub hook: Hook,
    /// The receive queue on which packets arrive, for rules that match queues
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub queue: u16,
}

/// As `spec.attach.hook`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    ValueEnum,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum Hook {
    #[default]
    #[value(alias = "Xdp")]
    Xdp,
    #[value(alias = "TcIngress")]
    TcIngress,
    #[value(alias = "TcEgress")]
    TcEgress,
}

impl From<Hook> for sluice_policy::Hook {
    fn from(hook: Hook) -> Self {
        match hook {
            Hook::Xdp => sluice_policy::Hook::Xdp,
            Hook::TcIngress => sluice_policy::Hook::TcIngress,
            Hook::TcEgress => sluice_policy::Hook::TcEgress,
        }
    }
}

impl From<Hook> for sluice_plan::Hook {
    fn from(hook: Hook) -> Self {
        match hook {
            Hook::Xdp => sluice_plan::Hook::Xdp,
            Hook::TcIngress => sluice_plan::Hook::TcIngress,
            Hook::TcEgress => sluice_plan::Hook::TcEgress,
        }
    }
}

const COMPILE_HELP: &str = "Examples:
  kubectl sluice compile -f edge.yaml
  kubectl sluice compile -f policies/ -o json | jq -r .hash
  kubectl sluice compile -f dns-flood.yaml --instructions
  kustomize build . | kubectl sluice compile -f -

The command compiles the plan for a node that all the policies select. The same policies always give the same hash.";

#[derive(Clone, Debug, Args)]
#[command(after_help = COMPILE_HELP)]
pub struct Compile {
    #[command(flatten)]
    pub policies: PolicyFiles,
    /// Print the instructions that dns, p0f and pcap matches compile to
    #[arg(long)]
    pub instructions: bool,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

const LINT_HELP: &str = "Examples:
  kubectl sluice lint -f edge.yaml
  kubectl sluice lint -f policies/ -o json | jq -r '.warnings[] | select(.reason == \"Shadowed\") | .rule'

Exit codes: 0 no warnings, 1 warnings or invalid policies, 2 usage error.
The operator writes the same warnings to status.warnings of each XdpFilter.";

#[derive(Clone, Debug, Args)]
#[command(after_help = LINT_HELP)]
pub struct Lint {
    #[command(flatten)]
    pub policies: PolicyFiles,
    /// A node address, to check drop rules against the failsafe; repeat the flag or use commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_address: Vec<IpAddr>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

/// The JSON format prints one object per line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LineOutput {
    #[default]
    #[value(alias = "text")]
    Table,
    Json,
}

const EXPLAIN_HELP: &str = "Examples:
  kubectl sluice explain -f edge.yaml 'ip src=192.0.2.1 / tcp dport=443 flags=S'
  kubectl sluice explain -f edge.yaml 'eth / vlan id=7 / ip6 / frag more=1 / udp dport=53 / payload 00ff'
  kubectl sluice explain -f edge.yaml 'ip / udp dport=53 / dns name=a.www.example.uk type=A'
  kubectl sluice explain -f edge.yaml 'ip flags=DF id=7 / tcp window=29200 options=mss:1460,sok,ts,nop,ws:10'
  kubectl sluice explain -f policies/ --pcap attack.pcapng --packet 3 -o json | jq .considered

Describe a packet as layers separated by slashes. Each layer is a name followed by KEY=VALUE fields:
  eth src dst type           vlan id pcp dei tpid type            arp op src dst
  ip src dst ttl tos dscp ecn flags offset id proto options len ihl version
  ip6 src dst hop class dscp ecn flow next len version            frag offset more id next
  hbh, dest, routing data next        ah next                     tcp sport dport flags seq ack window urg options doff
  udp sport dport len        udplite, sctp, dccp sport dport      icmp, icmp6 type code
  gre type                   esp spi seq                          payload HEX size
  dns name type class id flags questions
Omitted fields get typical values, and eth is optional. Numbers are decimal, or hexadecimal with the prefix 0x. \
Ports and ICMP types can be names, as in dport=ssh or type=echo-request. \
The fields options and data are hexadecimal bytes. \
TCP flags are names or letters, as in flags=SYN,ACK or flags=SA. \
TCP options can also be a list of mss:SIZE, ws:SCALE, sok, ts, ts:OWN:ECHOED, nop and eol.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXPLAIN_HELP, group = ArgGroup::new("what").required(true).args(["description", "pcap"]))]
pub struct Explain {
    #[command(flatten)]
    pub policies: PolicyFiles,
    /// Packet description; see the syntax below
    #[arg(value_name = "PACKET")]
    pub description: Option<String>,
    /// Capture file, pcap or pcapng; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    pub pcap: Option<PathBuf>,
    /// Only the packet with this number, starting at 1 [default: all]
    #[arg(long, value_name = "NUMBER", conflicts_with = "description")]
    pub packet: Option<std::num::NonZeroU64>,
    #[command(flatten)]
    pub place: NodeArgs,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: LineOutput,
}

const TEST_HELP: &str = "Example:
  kubectl sluice test -f policies/ tests.yaml

tests.yaml:
  tests:
  - name: the web server is open
    packet: ip src=192.0.2.1 / tcp dport=443 flags=S
    expect: {verdict: Pass, policy: edge, rule: web}
  - name: random subdomains are dropped
    packet: ip / udp dport=53 / dns name=a.www.example.uk type=A
    expect: {verdict: Drop}
  - name: last week's attack is dropped
    pcap: {file: attack.pcapng, packet: 3}
    interface: eth0
    nodeLabels: {role: edge}
    nodeAddresses: [198.51.100.1]
    expect: {verdict: Drop, stage: Filter}

`expect` can check verdict, policy, rule, stage and mode. The command needs no privileges.
Exit codes: 0 all tests passed, 1 a test failed or none could run, 2 usage error.";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum TestOutput {
    #[default]
    #[value(alias = "text")]
    Table,
    Json,
    Junit,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = TEST_HELP)]
pub struct Test {
    #[command(flatten)]
    pub policies: PolicyFiles,
    /// Test files; `-` reads standard input
    #[arg(required = true, value_name = "TESTS")]
    pub tests: Vec<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: TestOutput,
}

const SIMULATE_HELP: &str = "Examples:
  kubectl sluice simulate -f edge.yaml --pcap attack.pcapng
  kubectl sluice simulate -f policies/ --pcap attack.pcapng --interface eth0 --node-labels role=edge
  kubectl sluice simulate -f edge.yaml --pcap attack.pcapng --write verdicts.pcapng   (with verdicts, for Wireshark)
  tcpdump -i eth0 -U -w - | kubectl sluice simulate -f edge.yaml --pcap - -o json | jq -r .verdict
  kubectl sluice simulate -f edge.yaml --pcap ssh.pcap --node-address 192.0.2.1

Packets run through the same eBPF program that nodes load. This needs root, or CAP_BPF, CAP_NET_ADMIN and CAP_PERFMON. \
--interpret needs no privileges, and the client build always uses it. -o json prints one line per packet.
A truncated packet is evaluated by its headers. If it lacks headers or other bytes that a rule reads, the verdict is marked as a guess.";

#[derive(Clone, Debug, Args)]
#[command(after_help = SIMULATE_HELP)]
pub struct Simulate {
    #[command(flatten)]
    pub policies: PolicyFiles,
    /// Capture file, pcap or pcapng; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    pub pcap: PathBuf,
    /// Use the interpreter instead of the kernel
    #[arg(long)]
    pub interpret: bool,
    #[command(flatten)]
    pub place: NodeArgs,
    /// Write the packets to a pcapng file, each with its verdict and rule; balanced packets are written as they leave the node. `-` writes
    /// pcapng instead of lines
    #[arg(short, long, value_name = "FILE")]
    pub write: Option<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: LineOutput,
}
