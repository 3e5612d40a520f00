//! The life of a check: its start, its repetition and changes to its route.

use std::time::Duration;

use sluice_health::{Check, Route};
use sluice_plan::Probe;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{sleep, timeout};

use crate::{Checker, PATIENCE, check};

const OFTEN: Duration = Duration::from_millis(20);

#[tokio::test]
async fn a_backend_that_stops_becomes_unhealthy_and_recovers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let mut checker = Checker::start(None);
    checker.want([Check { interval: OFTEN, rise: 2, fall: 3, ..check(Probe::Tcp, Route::Direct(address)) }]);
    checker.until(|results| results.iter().any(|health| health.healthy)).await;
    drop(listener);
    let down = checker.until(|results| results.iter().any(|health| !health.healthy)).await;
    assert!(down[0].detail.contains("refused"), "{}", down[0].detail);
    let _listener = TcpListener::bind(address).await.expect("the same port");
    checker.until(|results| results.iter().any(|health| health.healthy)).await;

    checker.want([]);
    checker.until(Vec::is_empty).await;
    drop(checker.wanted);
    timeout(PATIENCE, checker.task).await.expect("ends with its input").expect("no panic");
}

#[tokio::test]
async fn a_new_backend_is_retried_before_the_interval_without_becoming_unhealthy() {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let route = Route::Direct(socket.local_addr().expect("bound"));
    let mut checker = Checker::start(None);
    checker.want([Check { fall: 2, ..check(Probe::Tcp, route) }]);
    sleep(OFTEN * 10).await;
    assert_eq!(*checker.results.borrow(), []);
    let _listener = socket.listen(8).expect("listening");
    assert!(checker.until(|results| !results.is_empty()).await[0].healthy);
}

#[tokio::test]
async fn a_new_route_keeps_the_state() {
    let on = |route| [Check { interval: OFTEN, rise: u32::MAX, ..check(Probe::Tcp, route) }];
    let mut checker = Checker::start(None);
    checker.want(on(Route::Fail("no route".into())));
    checker.until(|results| !results.is_empty()).await;
    checker.want(on(Route::Unknown));
    checker.until(Vec::is_empty).await;
    checker.want(on(Route::Pass));
    assert!(!checker.until(|results| !results.is_empty()).await[0].healthy, "a new check would pass at once");
    checker.want(on(Route::Fail("another cause".into())));
    checker.until(|results| results[0].detail == "another cause").await;
}
