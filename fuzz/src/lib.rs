//! What reads from the network, as functions of bytes: each says whether it takes them. The fuzz targets call them, and so
//! does `e2e/tests/decoders`.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use prost::Message;
use sluice_address_set::{AddressSet, Manifest, Timetable};
pub use sluice_bgp::fuzzing::{bfd_packets, bgp_stream};
use sluice_pattern::{MAX_MATCHES, classic, dns, p0f};
use sluice_pki::{CertificateAuthority, NodeName, Peer, Tokens};
use sluice_plan::{Epoch, Hash, NodePlan, Schema};
use sluice_policy::ListFormat;
use sluice_policy::pattern::DnsMatch;
use sluice_proto::v1;
use sluice_raft::{answer_without_store, fuzzing};
use sluice_seal::{PlanSignature, SignedPayload, TrustAnchors};

/// What an operator has, made once.
pub static AUTHORITY: LazyLock<CertificateAuthority> =
    LazyLock::new(|| CertificateAuthority::generate(*NOW).expect("a new key and its certificate").0);
pub static TOKENS: LazyLock<Tokens> = LazyLock::new(|| Tokens::new(&[7; 32]));
pub static NODE: LazyLock<NodeName> = LazyLock::new(|| NodeName::parse("edge-1").expect("a name"));
pub static NOW: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);
static TRUST: LazyLock<TrustAnchors> = LazyLock::new(|| AUTHORITY.trust().expect("its own certificate"));

/// Life of what is certified.
pub const DAY: Duration = Duration::from_secs(86_400);
/// What a seal is put under.
pub const STATEMENT: SignedPayload<'static> = SignedPayload {
    cluster_id: "store",
    node: "edge-1",
    epoch: Epoch { incarnation: 1, term: 2, index: 3 },
    fleet_hash: Hash([7; 32]),
    schema: Schema::NEWEST as u32,
};

pub fn plan(bytes: &[u8]) -> bool {
    Schema::ALL.into_iter().any(|schema| NodePlan::decode(schema, bytes).is_ok())
}

pub fn sflow(bytes: &[u8]) -> bool {
    let decoded = sluice_sflow::decode(bytes);
    decoded.iter().flat_map(|datagram| &datagram.samples).for_each(|sample| _ = sample.header.to_ip_frame());
    decoded.is_ok()
}

pub fn manifest(bytes: &[u8]) -> bool {
    Manifest::decode(bytes).is_ok()
}

/// A set of one shard: how many prefixes of each family its manifest promises, in four bytes each, and the shard.
pub fn shard(bytes: &[u8]) -> bool {
    let Some((&[a, b, c, d, e, f, g, h], shard)) = bytes.split_first_chunk() else { return false };
    let (v4, v6) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
    let manifest = Manifest { shards: vec![Hash::of(shard)], v4, v6 };
    if let Ok(timetable) = Timetable::from_shards(&manifest.shards, |_| Some(shard)) {
        timetable.expired(v4.into());
    }
    let manifest = Manifest::decode(&manifest.encode());
    manifest.is_ok_and(|manifest| AddressSet::from_shards(&manifest, |_| Some(shard)).is_ok())
}

pub fn plain_list(bytes: &[u8]) -> bool {
    for column in ["ip", "2"] {
        _ = sluice_sets::read_columns(bytes, &[column.to_owned()]);
    }
    let list = sluice_sets::read_list(bytes, ListFormat::Plain);
    if let (Ok(list), Ok(unmerged)) = (&list, sluice_sets::read_unmerged(bytes, &[], 1 << 20)) {
        assert!(
            !list.databases.is_empty()
                || list.addresses == sluice_address_set::AddressSet::collect(unmerged.prefixes)
        );
    }
    list.is_ok()
}

/// Reads an MMDB file or a table with countries, and selects from it.
pub fn database(bytes: &[u8]) -> bool {
    let selection =
        sluice_sets::Selection { countries: vec!["NL".to_owned()], asns: vec![64500], lookup_only: false };
    _ = sluice_sets::read_database(bytes, &["2".to_owned()]);
    sluice_sets::read_database(bytes, &[]).is_ok_and(|list| list.select(&selection).is_ok())
}

pub fn spamhaus_list(bytes: &[u8]) -> bool {
    sluice_sets::read_list(bytes, ListFormat::SpamhausJson).is_ok()
}

pub fn capture(bytes: &[u8]) -> bool {
    let Ok(mut reader) = sluice_capture::Reader::new(bytes) else { return false };
    std::iter::from_fn(|| reader.next_frame().transpose()).all(|frame| frame.is_ok())
}

/// A file of objects, or the fleet configuration.
pub fn policy_file(bytes: &[u8]) -> bool {
    use sluice_source::directory::{parse_documents, parse_fleet};

    let file = std::path::Path::new("a.yaml");
    let Ok(text) = sluice_text::decode(bytes) else { return false };
    let documents = parse_documents(file, &text);
    _ = (sluice_policy::redact_url(&text), sluice_plan::host_name(&text));
    for found in documents.iter().flatten() {
        sluice_index::IndexEntry::admit(
            None,
            0,
            &found.key,
            &found.object,
            sluice_index::Platform::Kubernetes,
        );
    }
    documents.is_ok() | parse_fleet(file, &text).is_ok()
}

pub fn metallb(bytes: &[u8]) -> bool {
    let Ok(text) = sluice_text::decode(bytes) else { return false };
    let file = sluice_source::yaml::YamlFile::new(std::path::Path::new("a.yaml"), &text);
    let Ok(documents) = file.documents() else { return false };
    let mut input = sluice_metallb::Input::default();
    documents.into_iter().all(|(origin, document)| input.add(&origin.document_place(), document).is_ok())
        && sluice_metallb::convert(input, "sluice-system").and_then(|import| import.to_yaml()).is_ok()
}

/// Takes one name pattern per line. The line's number selects the options of its match.
pub fn dns_names(bytes: &[u8]) -> bool {
    let Some(names) = parse_lines(bytes, dns::parse_name) else { return false };
    let one = |(line, name)| DnsMatch {
        names: vec![name],
        types: if line % 3 == 2 { vec![1, 255] } else { Vec::new() },
        ignore_case: line % 2 == 0,
        malformed: line % 4 == 3,
    };
    let matches: Vec<DnsMatch> = names.into_iter().enumerate().map(one).collect();
    dns::compile(&matches.iter().collect::<Vec<_>>()).validate().expect("a valid program");
    true
}

/// Takes one signature per line.
pub fn p0f_signatures(bytes: &[u8]) -> bool {
    let Some(signatures) = parse_lines(bytes, p0f::parse) else { return false };
    p0f::compile(&signatures.chunks(2).collect::<Vec<_>>()).validate().expect("a valid program");
    true
}

pub fn pcap_expression(bytes: &[u8]) -> bool {
    let Ok(filter) = sluice_admit::pcap::compile(&String::from_utf8_lossy(bytes)) else { return false };
    let Ok(program) = classic::translate(&filter.instructions) else { return false };
    program.validate().expect("a valid program");
    true
}

/// Returns the valid lines, or `None` if there are none.
fn parse_lines<T, E>(bytes: &[u8], parse: fn(&str) -> Result<T, E>) -> Option<Vec<T>> {
    let text = String::from_utf8_lossy(bytes);
    let valid: Vec<T> = text.lines().take(MAX_MATCHES).flat_map(parse).collect();
    (!valid.is_empty()).then_some(valid)
}

/// As a feed sends it, within its bound.
pub fn packed_list(bytes: &[u8]) -> bool {
    sluice_feed::unpack(bytes, UNPACKED).is_ok()
}

const UNPACKED: u64 = 16 << 20;

/// Between replicas: the layout's number, to whom, and what.
pub fn replica_call(bytes: &[u8]) -> bool {
    static UNDERSTOOD: LazyLock<sluice_raft::Bytes> = LazyLock::new(|| answer_without_store(&WHO));
    answer_without_store(bytes) == *UNDERSTOOD
}

pub fn replica_reply(bytes: &[u8]) -> bool {
    fuzzing::is_reply(bytes)
}

/// The state of another replica.
pub fn snapshot(bytes: &[u8]) -> bool {
    fuzzing::is_snapshot(bytes)
}

/// The uncompressed difference of a checkpoint, against a base that holds the cluster id.
pub fn checkpoint(bytes: &[u8]) -> bool {
    let contents = sluice_checkpoint::delta::expand(b"\x02id", bytes);
    contents.is_ok_and(|contents| sluice_raft::Backup::decode(&contents).is_ok())
}

/// The shortest of these calls.
pub const WHO: [u8; 3] = [1, 0, 0];

pub fn server_message(bytes: &[u8]) -> bool {
    v1::ServerMessage::decode(bytes).is_ok()
}

pub fn agent_message(bytes: &[u8]) -> bool {
    v1::AgentMessage::decode(bytes).is_ok()
}

pub fn enrollment(bytes: &[u8]) -> bool {
    v1::EnrollRequest::decode(bytes).is_ok()
}

pub fn enrolled(bytes: &[u8]) -> bool {
    v1::EnrollResponse::decode(bytes).is_ok()
}

/// What agents said to another replica, and what that one is asked for.
pub fn relay(bytes: &[u8]) -> bool {
    v1::Relayed::decode(bytes).is_ok() | v1::RelayOrder::decode(bytes).is_ok()
}

/// What the CLI asks an operator.
pub fn question(bytes: &[u8]) -> bool {
    v1::ListRequest::decode(bytes).is_ok()
        | v1::WatchDropsRequest::decode(bytes).is_ok()
        | v1::WhyRequest::decode(bytes).is_ok()
        | v1::RecoverRequest::decode(bytes).is_ok()
        | v1::JoinRequest::decode(bytes).is_ok()
        | v1::RevokeRequest::decode(bytes).is_ok()
}

pub fn certificate(bytes: &[u8]) -> bool {
    Peer::from_der(bytes).is_ok()
}

pub fn certificate_request(bytes: &[u8]) -> bool {
    AUTHORITY.sign_node(bytes, &NODE, 0, *NOW, DAY).is_ok()
}

pub fn user_proof(bytes: &[u8]) -> bool {
    sluice_pki::user_proof::verify(bytes, AUTHORITY.pem(), AUTHORITY.pem(), *NOW).is_ok()
}

/// A signature, 64 bytes, and its signer's certificate.
pub fn seal(bytes: &[u8]) -> bool {
    let (signature, certificate) = bytes.split_at(bytes.len().min(64));
    let seal = PlanSignature { certificate: certificate.to_vec(), signature: signature.to_vec() };
    TRUST.verify(&STATEMENT, &seal, *NOW).is_ok()
}

pub fn join_token(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| TOKENS.check(text, *NOW).is_ok())
}
