//! Serves the embedded page and the current view on the loopback interface.
//!
//! The page's files hold no data. The view needs a token, which the URL carries in its fragment. A cookie would not do, because
//! browsers send cookies to every port of a host, including the servers of other local users.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use subtle::ConstantTimeEq;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::view::View;

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The path, media type and contents of each file of the page.
const FILES: [(&str, &str, &str); 9] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/app.js", SCRIPT, include_str!("page/app.js")),
    ("/chart.js", SCRIPT, include_str!("page/chart.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/patch.js", SCRIPT, include_str!("page/patch.js")),
    ("/summary.js", SCRIPT, include_str!("page/summary.js")),
    ("/tables.js", SCRIPT, include_str!("page/tables.js")),
];

/// Trusted Types without a policy make the browser refuse every assignment of a string as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const SECURITY_HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

pub struct Server {
    listener: TcpListener,
    token: String,
}

struct Shared {
    authorization: String,
    views: watch::Receiver<View>,
}

impl Server {
    /// Port 0 selects a free port.
    pub async fn bind(port: u16) -> anyhow::Result<Server> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(|| {
            format!("cannot listen on 127.0.0.1:{port}; pass another --port, or omit it to use a free one")
        })?;
        Ok(Server { listener, token: hex::encode(rand::random::<[u8; 16]>()) })
    }

    pub fn url(&self) -> std::io::Result<String> {
        Ok(format!("http://{}/#token={}", self.listener.local_addr()?, self.token))
    }

    pub async fn serve(self, views: watch::Receiver<View>) -> std::io::Result<()> {
        let shared = Arc::new(Shared { authorization: format!("Bearer {}", self.token), views });
        let mut router = Router::new().route("/api/view", get(view)).with_state(shared);
        for (path, media_type, contents) in FILES {
            router = router
                .route(path, get(move || async move { ([(header::CONTENT_TYPE, media_type)], contents) }));
        }
        axum::serve(self.listener, router.layer(middleware::from_fn(guard))).await
    }
}

async fn view(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let authorization = headers.get(header::AUTHORIZATION).map_or_default(HeaderValue::as_bytes);
    if !bool::from(authorization.ct_eq(shared.authorization.as_bytes())) {
        let message = "The token is missing or wrong. Open the address that `kubectl sluice ui` printed.\n";
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], message).into_response();
    }
    Json(&*shared.views.borrow()).into_response()
}

/// Refuses other host names, which a DNS rebinding attack would use, and adds the security headers.
async fn guard(request: Request, next: Next) -> Response {
    let is_local =
        request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).is_some_and(is_loopback);
    let mut response = if is_local {
        next.run(request).await
    } else {
        (StatusCode::FORBIDDEN, "This page is served only as 127.0.0.1 or localhost.\n").into_response()
    };
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

/// Accepts any port, because an SSH tunnel may use another one.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].iter().any(|local| name.eq_ignore_ascii_case(local))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_are_accepted_as_host() {
        for host in ["127.0.0.1:8400", "localhost:1", "LOCALHOST", "[::1]:8400", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in
            ["", "example.com:8400", "localhost.example.com", "127.0.0.1.example.com:80", "localhost:80@x"]
        {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn the_page_names_no_other_origin_and_parses_no_markup() {
        for (path, _, contents) in FILES {
            let contents = contents.replace("http://www.w3.org/2000/svg", "");
            for forbidden in ["://", "innerHTML", "outerHTML", "insertAdjacentHTML", "eval("] {
                assert!(!contents.contains(forbidden), "{path} contains {forbidden}");
            }
        }
    }
}
