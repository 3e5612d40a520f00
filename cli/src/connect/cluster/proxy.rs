//! Chooses the proxy for the API server by kubectl's rules, which differ from curl's in ports, leading dots and loopback.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tonic::transport::Uri;
use url::Url;

const SOCKS_PORT: u16 = 1080;

pub struct Proxy {
    /// Scheme, host and port.
    address: Uri,
    /// User name and password.
    login: Option<(String, String)>,
}

impl Proxy {
    /// Parses a proxy URL; without a scheme it is http. Errors do not quote the URL, which may hold a password.
    pub fn parse(text: &str) -> anyhow::Result<Proxy> {
        let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("http://{text}")) };
        let url = url.context("not a URL; write http://HOST:PORT")?;
        let scheme = url.scheme();
        ensure!(
            ["http", "https", "socks5", "socks5h"].contains(&scheme),
            "proxy scheme {scheme} is not supported; use http, https or socks5"
        );
        let host = url.host_str().context("the URL has no host; write http://HOST:PORT")?;
        let port = url.port_or_known_default().unwrap_or(SOCKS_PORT);
        let address = format!("{scheme}://{host}:{port}").parse()?;

        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let user = decode(url.username());
        let password = decode(url.password().unwrap_or_default());
        let login = if user.is_empty() { None } else { Some((user, password)) };
        Ok(Proxy { address, login })
    }

    /// Returns the proxy that the environment sets for `server`.
    pub fn from_environment(
        server: &Uri,
        variable: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Option<Proxy>> {
        let either_case = |name: &str| {
            [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|value| !value.is_empty())
        };
        let (proxy_variable, default_port) =
            if server.scheme_str() == Some("http") { ("HTTP_PROXY", 80) } else { ("HTTPS_PROXY", 443) };
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase();
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let no_proxy = either_case("NO_PROXY").unwrap_or_default().to_lowercase();
        let port = server.port_u16().unwrap_or(default_port);
        if is_local || no_proxy.split(',').any(|entry| exempts(entry.trim(), &host, port)) {
            return Ok(None);
        }
        let Some(url) = either_case(proxy_variable) else { return Ok(None) };
        Ok(Some(Proxy::parse(&url).context(proxy_variable)?))
    }

    pub fn is_socks(&self) -> bool {
        self.address.scheme_str().is_some_and(|scheme| scheme.starts_with("socks"))
    }

    pub fn socks<C>(self, connector: C) -> SocksV5<C> {
        let socks = SocksV5::new(self.address, connector);
        match self.login {
            Some((user, password)) => socks.with_auth(user, password),
            None => socks,
        }
    }

    /// Returns a connector that tunnels through the proxy with HTTP CONNECT.
    pub fn tunnel<C>(self, connector: C) -> anyhow::Result<Tunnel<C>> {
        let tunnel = Tunnel::new(self.address, connector);
        let Some((user, password)) = self.login else { return Ok(tunnel) };
        let encoded_login = BASE64_STANDARD.encode(format!("{user}:{password}"));
        Ok(tunnel.with_auth(format!("Basic {encoded_login}").parse()?))
    }
}

/// Returns whether one entry of `NO_PROXY` matches the server.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(ip) = host.parse::<IpAddr>() {
        return entry.parse() == Ok(ip)
            || entry.parse() == Ok(SocketAddr::new(ip, port))
            || entry.parse().is_ok_and(|network: IpNet| network.contains(&ip));
    }
    let (domain, only_port) = match entry.split_once(':') {
        Some((domain, port)) => (domain, Some(port)),
        None => (entry, None),
    };
    let matches = match domain.strip_prefix("*.").or_else(|| domain.strip_prefix('.')) {
        Some(parent) => host.ends_with(&format!(".{parent}")),
        None => !domain.is_empty() && (host == domain || host.ends_with(&format!(".{domain}"))),
    };
    matches && only_port.is_none_or(|only| only.parse() == Ok(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(server: &str, variables: &[(&str, &str)]) -> Option<String> {
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        Proxy::from_environment(&server.parse().unwrap(), variable)
            .unwrap()
            .map(|proxy| proxy.address.to_string())
    }

    #[test]
    fn variable_is_chosen_by_the_servers_scheme() {
        let variables =
            [("HTTPS_PROXY", ""), ("https_proxy", "secure.test:3128"), ("HTTP_PROXY", "socks5://plain.test")];
        assert_eq!(chosen("https://api.test", &variables).as_deref(), Some("http://secure.test:3128/"));
        assert_eq!(chosen("http://api.test", &variables).as_deref(), Some("socks5://plain.test:1080/"));
        assert_eq!(chosen("https://api.test", &[]), None);
    }

    #[test]
    fn no_proxy_and_loopback_bypass_the_proxy() {
        for (server, no_proxy, is_direct) in [
            ("127.0.0.1:6443", "", true),
            ("[::1]:6443", "", true),
            ("localhost", "", true),
            ("api.corp.test", "*", true),
            ("api.corp.test", "a.test,, CORP.test,", true),
            ("corp.test", "corp.test", true),
            ("api.corp.test", "*.corp.test", true),
            ("corp.test", ".corp.test", false),
            ("mycorp.test", "corp.test", false),
            ("api.corp.test", "corp.test:443", true),
            ("api.corp.test:6443", "corp.test:443", false),
            ("api.corp.test", "proxy.test,", false),
            ("192.0.2.7:6443", "192.0.2.0/24", true),
            ("192.0.2.7:6443", "192.0.2.7", true),
            ("192.0.2.7:6443", "192.0.2.7:6443", true),
            ("192.0.2.7:6443", "192.0.2.7:443,192.0.2.8", false),
            ("[2001:db8::1]:6443", "2001:db8::/32", true),
        ] {
            let variables = [("HTTPS_PROXY", "http://proxy.test:3128"), ("no_proxy", no_proxy)];
            assert_eq!(
                chosen(&format!("https://{server}"), &variables).is_none(),
                is_direct,
                "{server} {no_proxy}"
            );
        }
    }

    #[test]
    fn error_does_not_show_the_password() {
        let error = format!("{:#}", Proxy::parse("ftp://ann:secret@proxy.test").map(drop).unwrap_err());
        assert!(error.contains("use http, https or socks5") && !error.contains("secret"), "{error}");
    }
}
