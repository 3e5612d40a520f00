//! Queries the DNS servers of `/etc/resolv.conf` for a name's addresses. The C library's resolver would not return the TTL.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use hickory_net::client::{Client, ClientHandle};
use hickory_net::proto::op::{DnsResponse, ResponseCode};
use hickory_net::proto::rr::{DNSClass, Name, RecordType};
use hickory_net::runtime::TokioRuntimeProvider;
use hickory_net::tcp::TcpClientStream;
use hickory_net::udp::UdpClientStream;
use hickory_net::xfer::DnsRequestSender;
use hickory_net::{DnsMultiplexer, NetError};
use resolv_conf::{Config, ScopedIp};
use sluice_crds::MAX_HOST_ADDRESSES;
use sluice_index::{HostAnswer, HostLookup};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

const PORT: u16 = 53;
/// The time limit for each server.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Whether a query uses the extension mechanisms of RFC 6891.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Edns {
    On,
    Off,
}

/// Returns the answers for IPv4 and IPv6. It reads the servers each time, because `standalone` starts before the network.
pub async fn look_up(name: &str) -> HostLookup {
    let text = tokio::fs::read("/etc/resolv.conf").await.unwrap_or_default();
    let (config, _errors) = Config::parse_with_errors(&text);
    let servers: Vec<SocketAddr> = config.get_nameservers_or_local().iter().map(socket).collect();

    let (ipv4, ipv6) =
        tokio::join!(ask_all(&servers, name, RecordType::A), ask_all(&servers, name, RecordType::AAAA));
    [ipv4, ipv6].map(|answer| answer.unwrap_or_else(HostAnswer::Failed))
}

fn socket(server: &ScopedIp) -> SocketAddr {
    let ScopedIp::V6(address, Some(scope)) = server else { return SocketAddr::new(server.into(), PORT) };
    let index = scope.parse().or_else(|_| nix::net::if_::if_nametoindex(scope.as_str()));
    SocketAddrV6::new(*address, PORT, 0, index.unwrap_or_default()).into()
}

/// Asks the servers in turn, and returns the first answer.
async fn ask_all(servers: &[SocketAddr], name: &str, kind: RecordType) -> Result<HostAnswer, String> {
    let name = Name::from_ascii(format!("{name}.")).map_err(|error| error.to_string())?;
    let mut problems = Vec::new();
    for &server in servers {
        let problem = match timeout(TIMEOUT, ask(server, &name, kind)).await {
            Ok(Ok(response)) => match response.response_code {
                ResponseCode::NoError => return read(&response, kind),
                ResponseCode::NXDomain => return Ok(HostAnswer::NoSuchName),
                code => format!("returned {code}"),
            },
            Ok(Err(error)) => format!("failed ({error})"),
            Err(_) => "did not answer".to_owned(),
        };
        problems.push(format!("the name server {} {problem}", server.ip()));
    }
    Err(problems.join(", "))
}

/// Repeats the query without EDNS if the server does not know that extension (RFC 6891, section 7).
async fn ask(server: SocketAddr, name: &Name, kind: RecordType) -> Result<DnsResponse, NetError> {
    match exchange(server, name, kind, Edns::On).await? {
        response if response.response_code == ResponseCode::FormErr => {
            exchange(server, name, kind, Edns::Off).await
        }
        response => Ok(response),
    }
}

/// Repeats the query over TCP if the answer does not fit into a datagram.
async fn exchange(
    server: SocketAddr,
    name: &Name,
    kind: RecordType,
    edns: Edns,
) -> Result<DnsResponse, NetError> {
    let runtime = TokioRuntimeProvider::default();
    let response = query(UdpClientStream::builder(server, runtime.clone()).build(), name, kind, edns).await?;
    if !response.truncation {
        return Ok(response);
    }
    let (connecting, handle) = TcpClientStream::new(server, None, None, runtime);
    query(DnsMultiplexer::new(connecting.await?, handle), name, kind, edns).await
}

async fn query(
    transport: impl DnsRequestSender,
    name: &Name,
    kind: RecordType,
    edns: Edns,
) -> Result<DnsResponse, NetError> {
    let (mut client, exchange) = Client::<TokioRuntimeProvider>::from_sender(transport);
    let _exchange = AbortOnDropHandle::new(tokio::spawn(exchange));
    if edns == Edns::Off {
        client.disable_edns();
    }
    client.query(name.clone(), DNSClass::IN, kind).await
}

/// Returns the addresses in a response. Ignores 0.0.0.0 and `::`, which filtering resolvers return for a blocked name.
fn read(response: &DnsResponse, kind: RecordType) -> Result<HostAnswer, String> {
    let records = response.answers.iter().filter(|record| record.record_type() == kind);
    let addresses: Vec<IpAddr> = records
        .filter_map(|record| record.data.ip_addr())
        .filter(|address| !address.is_unspecified())
        .collect();
    if addresses.len() > MAX_HOST_ADDRESSES {
        return Err(format!(
            "the name has more than {MAX_HOST_ADDRESSES} {kind} records: list its networks instead"
        ));
    }
    if addresses.is_empty() {
        return Ok(HostAnswer::NoRecords);
    }
    let ttl = response.answers.iter().map(|record| Duration::from_secs(record.ttl.into())).min();
    Ok(HostAnswer::Records { addresses, ttl: ttl.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_name_differs_from_one_without_addresses() {
        const NO_ERROR: u8 = 0x80;
        const NXDOMAIN: u8 = 0x83;
        for (flags, expected) in [(NO_ERROR, HostAnswer::NoRecords), (NXDOMAIN, HostAnswer::NoSuchName)] {
            let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let server = socket.local_addr().unwrap();
            let _server = AbortOnDropHandle::new(tokio::spawn(async move {
                let mut query = [0; 512];
                while let Ok((length, client)) = socket.recv_from(&mut query).await {
                    let reply = [&query[..2], &[0x81, flags], &query[4..length]].concat();
                    socket.send_to(&reply, client).await.unwrap();
                }
            }));
            assert_eq!(ask_all(&[server], "home.example", RecordType::A).await, Ok(expected));
        }
    }

    #[tokio::test]
    async fn a_server_that_rejects_edns_gets_a_plain_query() {
        const HEADER: usize = 12;
        const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7];
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = socket.local_addr().unwrap();
        let _server = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query).await {
                let reply = match query[HEADER - 1] {
                    0 => {
                        [&query[..2], &[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0], &query[HEADER..length], &RECORD]
                            .concat()
                    }
                    _ => [&query[..2], &[0x81, 0x81], &query[4..length]].concat(),
                };
                socket.send_to(&reply, client).await.unwrap();
            }
        }));
        let answer = ask_all(&[server], "home.example", RecordType::A).await.unwrap();
        assert_eq!(answer.addresses(), [IpAddr::from([192, 0, 2, 7])]);
    }
}
