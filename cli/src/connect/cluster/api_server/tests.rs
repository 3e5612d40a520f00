use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use sluice_pki::user_proof;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;

use super::*;

async fn open(cluster: Value, user: Value, https_proxy: Option<String>) -> anyhow::Result<ApiServer> {
    let kubeconfig = json!({
        "current-context": "here",
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": user}],
    });
    let kubeconfig = Kubeconfig::from_yaml(&kubeconfig.to_string())?;
    let variable = |name: &str| https_proxy.clone().filter(|_| name == "HTTPS_PROXY");
    ApiServer::of_kubeconfig(kubeconfig, &KubeConfigOptions::default(), variable).await
}

/// Returns the metadata that calls of this kubeconfig user carry to the operator.
async fn metadata(user: Value) -> anyhow::Result<MetadataMap> {
    let server = open(json!({"server": "https://127.0.0.1:1"}), user, None).await?;
    Ok(server.credentials("").await?.call(tonic::Request::new(()))?.metadata().clone())
}

fn plugin(status: &Value) -> Value {
    let arguments = json!(["%s", json!({"status": status}).to_string()]);
    json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "printf", "args": arguments}})
}

#[tokio::test]
async fn token_is_found_wherever_kubectl_finds_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "mine").unwrap();
    let oidc = json!({"auth-provider": {"name": "oidc", "config": {"id-token": "mine"}}});
    for user in
        [json!({"token": "mine"}), json!({"tokenFile": file.path()}), plugin(&json!({"token": "mine"})), oidc]
    {
        assert_eq!(metadata(user).await.unwrap().get("authorization").unwrap(), "Bearer mine");
    }
    let basic = metadata(json!({"username": "ann", "password": "secret"})).await.unwrap();
    assert!(basic.is_empty(), "a password is not passed on");
}

#[tokio::test]
async fn client_certificate_is_found_wherever_kubectl_finds_it() {
    let made = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{certificate}{key}")).unwrap();
    let encode = |pem: &str| BASE64_STANDARD.encode(pem);
    for user in [
        json!({"client-certificate-data": encode(&certificate), "client-key-data": encode(&key)}),
        json!({"client-certificate": file.path(), "client-key": file.path()}),
        plugin(&json!({"clientCertificateData": certificate, "clientKeyData": key})),
    ] {
        assert!(metadata(user).await.unwrap().get_bin(user_proof::HEADER).is_some());
    }
}

#[tokio::test]
async fn impersonation_is_passed_on() {
    let metadata = metadata(json!({"token": "mine", "as": "ann", "as-groups": ["ops"]})).await.unwrap();
    let user = metadata.get_bin(sluice_proto::IMPERSONATE_HEADER).unwrap().to_bytes().unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&user).unwrap(),
        json!({"username": "ann", "groups": ["ops"]})
    );
}

#[tokio::test]
async fn unusable_credentials_are_named() {
    for (user, expected) in [
        (json!({"tokenFile": "/nonexistent"}), "/nonexistent"),
        (json!({"client-certificate": "/nonexistent"}), "client-certificate of the kubeconfig: /nonexistent"),
        (json!({"exec": {"command": "false"}}), "exit status: 1"),
        (json!({"exec": {"command": "echo", "args": ["hello"]}}), "failed to parse auth exec output"),
    ] {
        let error = format!("{:#}", metadata(user).await.unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}

/// Starts a request, and returns the connection that it makes to `proxy`.
async fn connection_to(proxy: &TcpListener, server: ApiServer) -> TcpStream {
    tokio::spawn(async move { server.client.apiserver_version().await });
    tokio::time::timeout(RESPONSE_TIMEOUT, proxy.accept()).await.expect("the proxy is used").unwrap().0
}

#[tokio::test]
async fn https_proxy_gets_a_connect_request_with_its_login() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ann:p%40ss@{}", proxy.local_addr().unwrap());
    let server = open(json!({"server": "https://api.invalid:6443"}), json!({}), Some(url)).await.unwrap();
    let mut connection = connection_to(&proxy, server).await;
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(connection.read_u8().await.unwrap().into());
    }
    assert!(request.starts_with("CONNECT api.invalid:6443 "), "{request}");
    assert!(request.contains(&format!("Basic {}", BASE64_STANDARD.encode("ann:p@ss"))), "{request}");
}

#[tokio::test]
async fn proxy_url_of_the_kubeconfig_overrides_the_environment() {
    const SOCKS_VERSION: u8 = 5;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = json!({"server": "https://127.0.0.1:1", "proxy-url": format!("socks5://{}", proxy.local_addr().unwrap())});
    let server = open(cluster, json!({}), Some("not a URL".into())).await.unwrap();
    assert_eq!(connection_to(&proxy, server).await.read_u8().await.unwrap(), SOCKS_VERSION);
}

async fn server() -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, ApiServer::new(Config::new(url.parse().unwrap()), None).unwrap().client)
}

#[tokio::test]
async fn a_stalled_response_body_times_out() {
    let (listener, client) = server().await;
    let begun = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        connection.read_u8().await.unwrap();
        connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{").await.unwrap();
        connection
    };
    let request = Request::new(Body::empty());
    let (head, _open) = tokio::join!(client.send(request), begun);
    tokio::time::pause();
    let body = head.unwrap().into_body().collect_bytes();
    tokio::time::timeout(2 * RESPONSE_TIMEOUT, body).await.expect("the request times out").unwrap_err();
}

#[tokio::test]
async fn an_unresponsive_api_server_times_out() {
    let (listener, client) = server().await;
    let asked = tokio::spawn(async move { client.apiserver_version().await });
    let (connection, _) = listener.accept().await.unwrap();
    connection.readable().await.unwrap();
    tokio::time::pause();
    tokio::time::timeout(2 * RESPONSE_TIMEOUT, asked)
        .await
        .expect("the request times out")
        .unwrap()
        .unwrap_err();
}
