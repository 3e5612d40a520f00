//! Lists the decoders of network input, each with valid example messages.

use std::collections::HashMap;
use std::io::Write;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use ipnet::IpNet;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use sluice_address_set::AddressSet;
use sluice_e2e::oracle::random_node;
use sluice_pki::crypto_provider;
use sluice_plan::{Hash, Schema};
use sluice_proto::v1;
use sluice_raft::{Command, Plan, State, fuzzing};
use sluice_seal::PlanSignature;

use super::mmdb_file::mmdb;
use super::readers::{self, AUTHORITY, DAY, NODE, NOW, STATEMENT, TOKENS, WHO};

pub struct Target {
    /// Also the name of the fuzz target.
    pub name: &'static str,
    pub examples: Vec<Vec<u8>>,
    pub read: Read,
}

/// Returns whether the decoder accepts the input.
type Read = fn(&[u8]) -> bool;

pub fn targets() -> Vec<Target> {
    let plain =
        [plan(), sflow(), manifest(), shard(), packed_list(), calls(), replies(), snapshot(), checkpoint()];
    let texts = lists().into_iter().chain([database()]).chain(files()).chain(patterns());
    plain.into_iter().chain(texts).chain(messages()).chain(identities()).chain(routing()).collect()
}

fn target(name: &'static str, examples: impl IntoIterator<Item = Vec<u8>>, read: Read) -> Target {
    Target { name, examples: examples.into_iter().collect(), read }
}

fn plan() -> Target {
    let node = |seed| random_node(&mut StdRng::seed_from_u64(seed)).unwrap();
    let encoded =
        |seed| Schema::ALL.map(|schema| sluice_plan::NodePlan { schema, ..node(seed).plan }.encode());
    target("plan", (0..8).flat_map(encoded), readers::plan)
}

fn sflow() -> Target {
    let examples = ["192.0.2.1", "2001:db8::1"].into_iter().flat_map(|agent| {
        let mut encoder = sluice_sflow::Encoder::default();
        for acl in [None, Some("edge/flood")] {
            let header = sluice_sflow::Header::ethernet(&[7; 61], 61, acl);
            let output = sluice_sflow::Output::Local;
            encoder.flow(&sluice_sflow::FlowSample {
                sequence: 1,
                interface: 2,
                rate: 3,
                pool: 4,
                drops: 0,
                output,
                header,
            });
        }
        encoder.counters(&sluice_sflow::CounterSample::default());
        encoder.finish(agent.parse().unwrap(), 0)
    });
    target("sflow", examples, readers::sflow)
}

fn routing() -> [Target; 2] {
    [
        target("bgp_stream", sluice_bgp::fuzzing::bgp_examples(), readers::bgp_stream),
        target("bfd_packets", sluice_bgp::fuzzing::bfd_examples(), readers::bfd_packets),
    ]
}

fn set(size: u32) -> AddressSet {
    let net = |i: u32| -> IpNet {
        match i % 3 {
            0 => format!("2001:db8:{:x}::/{}", i, 48 + i % 64).parse::<IpNet>().unwrap().trunc(),
            _ => format!("10.{}.{}.{}/32", i >> 16, (i >> 8) & 255, i & 255).parse().unwrap(),
        }
    };
    (0..size).map(|i| net(i * 7)).collect()
}

fn manifest() -> Target {
    let manifests = [0, 1, 9_000].map(|size| set(size).shards().0.encode());
    target("manifest", manifests, readers::manifest)
}

/// Each example is a set with one shard: the manifest's IPv4 and IPv6 prefix counts, followed by the shard.
fn shard() -> Target {
    let examples = [1, 30, 1_000].map(|size| {
        let (manifest, shards) = set(size).shards();
        let counts = [manifest.v4.to_le_bytes(), manifest.v6.to_le_bytes()].concat();
        [counts, shards[0].bytes.to_vec()].concat()
    });
    target("shard", examples, readers::shard)
}

fn lists() -> [Target; 2] {
    let plain = "# of today\n192.0.2.0/24 ; a net\n2001:db8::/32\n198.51.100.7\n";
    let json = "{\"cidr\":\"192.0.2.0/24\",\"sblid\":\"SBL1\",\"rir\":\"x\"}\n{\"type\":\"metadata\",\"records\":1}\n";
    let forms = [
        plain,
        json,
        "Blocked\nstart;end;note\n192.0.2.1;192.0.2.9;\"a\nb\"\n",
        "192.0.2.0 255.255.255.0\r\n192.0.2.7\t10\r\n2001:db8::1 - 2001:db8::9 x\r\n",
        "{\"prefixes\":[{\"ip_prefix\":\"192.0.2.0/24\"},{\"network\":\"10.0.0.0\",\"mask\":8}]}",
        "create bad hash:net\nadd bad 192.0.2.0/24 timeout 9\n",
        "2|arin|1|2|0|0|0\narin|US|ipv4|192.0.2.0|96|0|assigned\narin|CA|ipv6|2001:db8::|32|0|allocated\n",
    ];
    let utf16 = plain.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [
        target("plain_list", forms.map(Vec::from).into_iter().chain([utf16]), readers::plain_list),
        target("spamhaus_list", [json.into()], readers::spamhaus_list),
    ]
}

fn database() -> Target {
    let record = serde_json::json!({"country": {"iso_code": "NL"}, "asn": "AS64500", "as_name": "Example"});
    let tables = [
        "start_ip,end_ip,country,asn,as_name\n192.0.2.1,192.0.2.9,NL,AS64500,\"a\nb\"\n::,::ff,GB,,\n",
        "\"0\",\"255\",\"-\"\n\"256\",\"1023\",\"NL\"\n",
        "192.0.2.0\t24\t64500_64501\n192.0.2.64\t26\t64502\n",
    ];
    let file = mmdb(&[("192.0.2.0/24", record.clone()), ("2001:db8::/32", record)]);
    target("database", tables.map(Vec::from).into_iter().chain([file]), readers::database)
}

fn files() -> [Target; 3] {
    let words = |words: &[u32]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let cooked = [0x0100_0000, 0x0002_0600, 0x0700_0000, 0x0008_0000, 0x45];
    let pcap = [&[0xa1b2_c3d4, 0x4_0002, 0, 0, 65535, 113, 7, 0, 20, 3000][..], &cooked].concat();
    let section = [0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, 0, 0, 28];
    let interface = [1, 28, 113, 0, 0x1_0009, 9, 28];
    let packet = |kind| [&[kind, 52, 0, 0, 7, 20, 20][..], &cooked, &[52]].concat();
    let pcapng = [&section[..], &interface, &packet(6), &packet(2)].concat();
    let policies = [
        "kind: List\napiVersion: v1\nitems:\n- apiVersion: sluice.dev/v1alpha1\n  kind: XdpFilter\n  metadata: {name: a}\n  \
         spec:\n    interfaces: {names: &n [eth0], patterns: *n}\n    rules:\n    - {name: r, action: Drop, match: {ttl: [1]}}\n\
         --- # next\napiVersion: v1\nkind: Namespace\n",
        include_str!("../../../crds/tests/good/address-pool-full.yaml"),
        "failsafe:\n  ports: [{port: 22, protocol: tcp, sources: [192.0.2.7]}]\n",
        "adminNetworks: [home.example.org]\nfeedCredentials: [{url: 'https://a.example/', secretFromEnv: KEY}]\n",
    ];
    [
        target("capture", [words(&pcap), words(&pcapng)], readers::capture),
        target("policy_file", policies.map(Vec::from), readers::policy_file),
        target(
            "metallb",
            [include_bytes!("../../../cli/metallb/tests/metallb.yaml").to_vec()],
            readers::metallb,
        ),
    ]
}

fn patterns() -> [Target; 3] {
    let names = ["*.www.example.uk", "**.example.uk\n*{8-16}.Example.uk.\nw??.a\\046b.**\n.\n*{3}.*.uk"];
    let signatures = [
        "*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0",
        "4:255-:4:1460:%8192,*:mss,nop,?30,eol+1:id-,ts1-:+\n6:128:0:*:mtu*4,0:mss:flow:*\n4:64:0:0:512,0:::0",
    ];
    let expressions = [
        "udp src port 123 and udp[8] & 7 = 7",
        "vlan 7 and (ip6 or net 192.0.2.0/24) and not portrange 1-1023",
        "ip[2:2] - ((ip[0] & 15) << 2) > len / 2 or ether src 2:0:0:0:0:1",
    ];
    [
        target("dns_names", names.map(Vec::from), readers::dns_names),
        target("p0f_signatures", signatures.map(Vec::from), readers::p0f_signatures),
        target("pcap_expression", expressions.map(Vec::from), readers::pcap_expression),
    ]
}

fn packed_list() -> Target {
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    (0..99).for_each(|host| writeln!(packed, "192.0.2.{host}").unwrap());
    target("packed_list", [packed.finish().unwrap()], readers::packed_list)
}

/// Takes one reply of each kind from the fixture of the RPC encoding test.
fn replies() -> Target {
    let said = include_str!("../../../operator/raft/src/rpc/words.txt").lines();
    let said = said.map(|line| hex::decode(line).unwrap()).filter(|said| !readers::replica_call(said));
    target("replica_reply", said, readers::replica_reply)
}

fn snapshot() -> Target {
    let plan = Plan::new(vec![7; 300].into());
    let state = State {
        classes: Arc::new([("a".into(), plan)].into()),
        node_class: Arc::new([("edge-1".to_owned(), "a".into())].into()),
        ..State::default()
    };
    target("snapshot", [fuzzing::snapshot_of(&state)], readers::snapshot)
}

fn checkpoint() -> Target {
    let snapshot = fuzzing::snapshot_of(&State::default());
    let recipe = (&snapshot, vec![(0usize, 3), (3, snapshot.len())]);
    target("checkpoint", [sluice_plan::encode(&recipe)], readers::checkpoint)
}

/// A call between replicas consists of the format version, the recipient and the request.
fn calls() -> Target {
    let put = Command::PutBlob { key: "key".into(), bytes: vec![7; 90].into() };
    let take = Command::TakeToken { number: [1; 16], by: Hash([2; 32]), until: 900, now: 0 };
    let decided = Command::TermFenced { term: 3, command: sluice_plan::encode(&put).into() };
    let propose = |command| [vec![1, 0, 5], sluice_plan::encode(&command)].concat();
    let examples = [WHO.to_vec(), propose(put), propose(take), propose(decided)];
    target("replica_call", examples, readers::replica_call)
}

fn messages() -> [Target; 6] {
    let splices = vec![v1::Splice { at: 9, gone: 32, new: vec![5; 32] }; 2];
    let change = v1::SetChange { from: vec![7; 32], splices, shards: vec![vec![3; 90].into()] };
    let resource = v1::Resource {
        key: "plan".into(),
        hash: vec![7; 32],
        bytes: vec![1; 300].into(),
        schema: 2,
        change: Some(change),
    };
    let update = v1::Update {
        epoch: Some(v1::Epoch { incarnation: 1, term: 2, index: 3 }),
        set: vec![resource; 3],
        removed: vec!["set/bad".into()],
        fleet_hash: vec![7; 32],
        signature: vec![9; 64],
        ..v1::Update::default()
    };
    let to_agent = v1::ServerMessage { kind: Some(v1::server_message::Kind::Update(update)) };
    let nic = v1::Nic { name: "eth0".into(), xdp_features: vec!["basic".into(); 3], ..v1::Nic::default() };
    let facts = v1::NodeFacts { nics: vec![nic; 4], ..v1::NodeFacts::default() };
    let labels = HashMap::from([("role".to_owned(), "edge".to_owned())]);
    let hello = v1::Hello { node: "edge-1".into(), facts: Some(facts), labels, ..v1::Hello::default() };
    let to_operator = v1::AgentMessage { kind: Some(v1::agent_message::Kind::Hello(hello.clone())) };
    let enroll = v1::EnrollRequest { token: "edge-1.00".into(), csr: vec![3; 200], node: "edge-1".into() };
    let enrolled = v1::EnrollResponse { node: "edge-1".into(), chain: vec![vec![3; 300]; 2], not_after: 9 };
    let kind = Some(v1::relayed::Kind::Connected(hello));
    let relayed = v1::Relayed { node: "edge-1".into(), session: 3, kind };
    let why = v1::WhyRequest { node: "edge-1".into(), ..v1::WhyRequest::default() };
    [
        target("enrolled", [enrolled.encode_to_vec()], readers::enrolled),
        target("relay", [relayed.encode_to_vec()], readers::relay),
        target("question", [why.encode_to_vec()], readers::question),
        target("server_message", [to_agent.encode_to_vec()], readers::server_message),
        target("agent_message", [to_operator.encode_to_vec()], readers::agent_message),
        target("enrollment", [enroll.encode_to_vec()], readers::enrollment),
    ]
}

/// Signed with a client certificate of the operator's own CA, which stands in for the cluster's.
fn user_proof() -> Vec<u8> {
    let user = AUTHORITY.issue_admin("ann", *NOW).unwrap();
    let chain = CertificateDer::pem_slice_iter(user.certificate.as_bytes()).map(Result::unwrap).collect();
    let key = PrivateKeyDer::from_pem_slice(user.key.as_bytes()).unwrap();
    let identity = CertifiedKey::from_der(chain, key, &crypto_provider()).unwrap();
    sluice_pki::user_proof::sign(&identity, AUTHORITY.pem(), *NOW).unwrap()
}

fn identities() -> [Target; 5] {
    let key = KeyPair::generate().unwrap();
    let request = CertificateParams::new(["edge-1".into()]).unwrap().serialize_request(&key).unwrap();
    let request = request.der().to_vec();
    let certificate = AUTHORITY.sign_node(&request, &NODE, 0, *NOW, DAY).unwrap().chain.swap_remove(0);
    let PlanSignature { certificate: signers, signature } =
        AUTHORITY.issue_signer(STATEMENT.cluster_id, *NOW).unwrap().seal(&STATEMENT);
    let seal = [signature, signers].concat();
    let token = TOKENS.token(&NODE, *NOW + DAY).into_bytes();
    [
        target("certificate", [certificate], readers::certificate),
        target("certificate_request", [request], readers::certificate_request),
        target("seal", [seal], readers::seal),
        target("join_token", [token], readers::join_token),
        target("user_proof", [user_proof()], readers::user_proof),
    ]
}
