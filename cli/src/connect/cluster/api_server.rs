//! A client for the API server that connects and authenticates as kubectl does.
//!
//! The client is assembled from kube's layers. kube's own builder would match `NO_PROXY` against the proxy instead of the server,
//! reject X.509 v1 client certificates, and hide the credentials that the operator needs.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::authentication::v1::UserInfo;
use kube::client::middleware::AuthLayer;
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ClientBuilder, ConfigExt};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tower::retry::RetryLayer;
use tower::timeout::TimeoutLayer;
use tower::{BoxError, Layer, ServiceBuilder, ServiceExt, service_fn};
use tower_http::timeout::ResponseBodyTimeoutLayer;

use super::proxy::Proxy;
use super::tls_config::tls_config;
use crate::connect::Credentials;

/// Time-out for a response and for each part of its body. Without it, a lost API server host would block a command forever.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ApiServer {
    pub client: Client,
    auth: Option<AuthLayer>,
    certificate: Option<Arc<CertifiedKey>>,
    impersonated: Option<UserInfo>,
}

impl ApiServer {
    /// Uses the cluster's `proxy-url`, or else the proxy variables, which `variable` looks up.
    pub async fn of_kubeconfig(
        mut kubeconfig: Kubeconfig,
        options: &KubeConfigOptions,
        variable: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<ApiServer> {
        // kube would read the proxy variables itself for a cluster without a proxy-url. A placeholder without a host prevents that.
        for cluster in kubeconfig.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
            if cluster.proxy_url.as_deref().is_none_or(str::is_empty) {
                cluster.proxy_url = Some("/".to_owned());
            }
        }
        let config = Config::from_custom_kubeconfig(kubeconfig, options).await?;
        let proxy = match &config.proxy_url {
            Some(url) if url.host().is_some() => {
                Some(Proxy::parse(&url.to_string()).context("proxy-url of the kubeconfig")?)
            }
            _ => Proxy::from_environment(&config.cluster_url, variable)?,
        };
        ApiServer::new(config, proxy)
    }

    pub fn new(config: Config, proxy: Option<Proxy>) -> anyhow::Result<ApiServer> {
        let auth = config.auth_layer()?;
        let tls = tls_config(&config)?;
        // The resolver has at most one certificate, so it needs no hints from a server.
        let certificate = tls.client_auth_cert_resolver.resolve(&[], &[]);
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        let name = config.tls_server_name.clone().map(ServerName::try_from).transpose();
        let name = name.context("tls-server-name of the kubeconfig")?;
        let client = match proxy {
            None => client(https(tcp, &tls, name), &config, auth.as_ref()),
            Some(proxy) if proxy.is_socks() => {
                client(https(proxy.socks(tcp), &tls, name), &config, auth.as_ref())
            }
            // As in kubectl, an https:// proxy is verified against the cluster's CA.
            Some(proxy) => {
                let tunnel = proxy.tunnel(https(tcp, &tls, None))?;
                client(https(tunnel, &tls, name), &config, auth.as_ref())
            }
        }?;
        Ok(ApiServer { client, auth, certificate, impersonated: impersonated(config.auth_info) })
    }

    /// Returns the credentials that identify the same user to the operator whose CA certificates are `operator_ca`.
    pub async fn credentials(self, operator_ca: &str) -> anyhow::Result<Credentials> {
        let mut credentials = Credentials::default();
        if let Some(token) = token(self.auth).await? {
            credentials = credentials.with_token(&token)?;
        }
        if let Some(certificate) = self.certificate {
            credentials = credentials.with_certificate(certificate, operator_ca);
        }
        match &self.impersonated {
            Some(user) => credentials.impersonating(user),
            None => Ok(credentials),
        }
    }
}

/// Adds TLS to `connector` for https:// destinations, verifying `name` instead of their host if it is given.
fn https<C>(connector: C, tls: &ClientConfig, name: Option<ServerName<'static>>) -> HttpsConnector<C> {
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http();
    if let Some(name) = name {
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    builder.enable_http1().wrap_connector(connector)
}

fn client<C>(connector: C, config: &Config, auth: Option<&AuthLayer>) -> anyhow::Result<Client>
where
    C: Connect + Clone + Send + Sync + 'static,
{
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build::<C, Body>(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .layer(RetryLayer::new(RetryPolicy::server_retry()))
        .option_layer(auth)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    let head_timeout = TimeoutLayer::new(RESPONSE_TIMEOUT);
    let body_timeout = ResponseBodyTimeoutLayer::new(RESPONSE_TIMEOUT);
    Ok(ClientBuilder::new(service, config.default_namespace.clone())
        .with_layer(&head_timeout)
        .with_layer(&body_timeout)
        .build())
}

/// Returns the bearer token that `auth` adds to a request, whether it comes from the kubeconfig, a file or a plugin.
async fn token(auth: Option<AuthLayer>) -> anyhow::Result<Option<String>> {
    let Some(auth) = auth else { return Ok(None) };
    let echo = service_fn(|request: Request<Body>| async move {
        Ok::<_, BoxError>(Response::new(request.headers().get(AUTHORIZATION).cloned()))
    });
    let response = auth.layer(echo).oneshot(Request::new(Body::empty())).await;
    let header = response.map_err(|error| anyhow!("getting the user's token: {error}"))?.into_body();
    let Some(header) = header else { return Ok(None) };
    let token = header.to_str().ok().and_then(|value| value.strip_prefix("Bearer "));
    Ok(token.map(str::to_owned))
}

fn impersonated(auth: AuthInfo) -> Option<UserInfo> {
    let username = auth.impersonate?;
    if username.is_empty() {
        return None;
    }
    Some(UserInfo {
        username: Some(username),
        uid: auth.impersonate_uid,
        groups: auth.impersonate_groups,
        extra: auth.impersonate_user_extra.map(|extra| extra.into_iter().collect()),
    })
}
