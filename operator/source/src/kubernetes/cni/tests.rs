use std::convert::Infallible;

use http::{Request, Response};
use kube::client::Body;
use serde_json::{Value, json};

use super::*;

const ORIGINAL_GROUP: &str = "/apis/crd.projectcalico.org/v1";
const NATIVE_GROUP: &str = "/apis/projectcalico.org/v3";

/// An API server's response to the requests for a path.
#[derive(Clone)]
struct Route {
    path: String,
    code: u16,
    body: Value,
}

fn failure(path: &str, code: u16) -> Route {
    let body = json!({"status": "Failure", "code": code, "message": format!("{code} for {path}")});
    Route { path: path.to_owned(), code, body }
}

fn calico(group: &str) -> Vec<Route> {
    let pools = json!({"metadata": {}, "items": [{"metadata": {}, "spec": {"cidr": "10.244.0.0/16"}}]});
    let felix = json!({"metadata": {}, "spec": {"xdpEnabled": true}});
    vec![
        Route { path: format!("{group}/ippools"), code: 200, body: pools },
        Route { path: format!("{group}/felixconfigurations/default"), code: 200, body: felix },
    ]
}

/// Polls once, and returns the settings and the errors. A path without a route is not found.
async fn read_from(routes: Vec<Route>) -> (CniSettings, Vec<String>) {
    let server = tower::service_fn(move |request: Request<Body>| {
        let path = request.uri().path();
        let route = routes.iter().find(|route| path.starts_with(&route.path)).cloned();
        let route = route.unwrap_or_else(|| failure(path, 404));
        let body = Body::from(route.body.to_string().into_bytes());
        let response = Response::builder().status(route.code).body(body).expect("a response");
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut settings = CniSettings { pools_unread: true, ..CniSettings::default() };
    let errors = read(&Client::new(server, "default"), &mut settings, &mut Pools::default()).await;
    (settings, errors)
}

fn with_pool() -> CniSettings {
    CniSettings { pools: vec!["10.244.0.0/16".parse().expect("a network")], ..CniSettings::default() }
}

#[tokio::test]
async fn a_cluster_without_calico_or_cilium_has_no_settings() {
    assert_eq!(read_from(Vec::new()).await, (CniSettings::default(), Vec::new()));
}

#[tokio::test]
async fn calico_is_read_from_either_api_group() {
    for group in [ORIGINAL_GROUP, NATIVE_GROUP] {
        let expected = CniSettings { calico_removes_xdp: true, ..with_pool() };
        assert_eq!(read_from(calico(group)).await, (expected, Vec::new()), "{group}");
    }
}

#[tokio::test]
async fn an_outage_of_calicos_own_api_server_has_no_effect() {
    let mut routes = calico(ORIGINAL_GROUP);
    routes.push(failure(NATIVE_GROUP, 503));
    let expected = CniSettings { calico_removes_xdp: true, ..with_pool() };
    assert_eq!(read_from(routes).await, (expected, Vec::new()));
}

#[tokio::test]
async fn a_missing_permission_for_calico_does_not_hide_ciliums_pools() {
    let body = json!({"metadata": {}, "data": {"cluster-pool-ipv4-cidr": "10.244.0.0/16"}});
    let path = "/api/v1/namespaces/kube-system/configmaps/cilium-config".to_owned();
    let (settings, errors) =
        read_from(vec![Route { path, code: 200, body }, failure(NATIVE_GROUP, 403)]).await;
    assert_eq!(settings, with_pool());
    assert!(errors.contains(&format!("403 for {NATIVE_GROUP}")), "{errors:?}");
}
