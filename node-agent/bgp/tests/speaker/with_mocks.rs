//! Exact message sequences, and peers that misbehave.

use std::time::Duration;

use sluice_bgp::{Preference, Wanted};

use crate::harness::{ROUTER, Speaker, routes, wait_for};
use crate::mock::{KEEPALIVE, Mock, NOTIFICATION, ROUTE_REFRESH, UPDATE};
use crate::rules::{VIPS, to};

const END_OF_RIB: [u8; 4] = [0; 4];

#[test]
fn refresh_repeats_routes_and_removal_withdraws_them() {
    let mock = Mock::listen();
    let speaker = Speaker::start(mock.wanted(|_| {}));
    let mut connection = mock.accept();
    let announcement = connection.next(UPDATE);
    assert_eq!(connection.next(UPDATE).unwrap(), END_OF_RIB);
    speaker.wait(|status| (status.announced, status.unannounced) == (1, 1));
    connection.send(ROUTE_REFRESH, &[0, 1, 0, 1]);
    assert_eq!(connection.next(UPDATE), announcement);

    let previous = speaker.wanted.send_replace(Wanted::default());
    assert_eq!(connection.next(UPDATE).unwrap(), [0, 5, 32, 198, 18, 0, 1, 0, 0]);
    assert_eq!(connection.next(NOTIFICATION).unwrap(), [6, 3]);

    // The peer returns while its old session is still closing.
    speaker.wanted.send_replace(previous);
    let mut connection = mock.accept();
    assert_eq!(connection.next(UPDATE), announcement);
    speaker.stop();
    assert_eq!(connection.next(NOTIFICATION), None);
}

#[test]
fn received_rules_are_discarded_and_refresh_repeats_the_sent_ones() {
    let mock = Mock::listen();
    let _speaker = Speaker::start(mock.wanted(|peer| peer.flow_rules = [to(VIPS[0])].into()));
    let mut connection = mock.accept_with_flowspec();
    let [_route, rule, end_of_routes, end_of_rules] = [UPDATE; 4].map(|kind| connection.next(kind).unwrap());
    assert_eq!(end_of_routes, END_OF_RIB);
    assert!(end_of_rules.ends_with(&[3, 0, 1, 133]));
    (0..10_000).for_each(|_| connection.send(UPDATE, &rule));
    connection.send(ROUTE_REFRESH, &[0, 1, 0, 133]);
    assert_eq!(connection.next(UPDATE).unwrap(), rule);
}

#[test]
fn rules_that_ended_a_session_are_withheld_until_a_reset() {
    let (attribute_error, route_limit, reset) = ([3, 9], [6, 1], [6, 4]);
    let mock = Mock::listen();
    let speaker = Speaker::start(mock.wanted(|_| {}));
    let mut connection = mock.accept_with_flowspec();
    for (destination, notification) in [(VIPS[0], attribute_error), ("198.18.0.2/32", route_limit)] {
        speaker.edit(|peer| _ = peer.flow_rules.insert(to(destination)));
        speaker.wait(|status| status.flow_rules == [to(destination)].into());
        connection.send(NOTIFICATION, &notification);
        connection = mock.accept_with_flowspec();
        let status = speaker.wait_for_upstream_failure("reset the session");
        assert_eq!((status.announced, status.flow_rules.len()), (1, 0));
    }
    connection.send(NOTIFICATION, &reset);
    let _connection = mock.accept_with_flowspec();
    speaker.wait(|status| status.flow_rules.len() == 2 && status.upstream_failure.is_none());
}

#[test]
fn wrong_asn_is_named() {
    let mock = Mock::listen();
    let speaker = Speaker::start(mock.wanted(|peer| peer.config.asn = 7));
    assert_eq!(mock.accept().next(NOTIFICATION).unwrap(), [2, 2]);
    speaker.wait_for_failure("the router has AS number 64512, but spec.asn is 7");
}

#[test]
fn shutdown_message_is_shown_escaped_unless_it_is_malformed() {
    let cases: [(&[u8], &str); 4] = [
        (b"\x06\x02\x0bback at six", r#"Shutdown, with the message "back at six"; check"#),
        (b"\x06\x04\x03a\n\x1b", r#"Reset, with the message "a\n\u{1b}"; check"#),
        (b"\x06\x02\x09short", "Shutdown; check"),
        (b"\x06\x02", "Shutdown; check"),
    ];
    for (notification, expected) in cases {
        let mock = Mock::listen();
        let speaker = Speaker::start(mock.wanted(|_| {}));
        let mut connection = mock.accept();
        connection.next(UPDATE).unwrap();
        connection.send(NOTIFICATION, notification);
        speaker.wait_for_failure(expected);
    }
}

#[test]
fn silent_peer_gets_keepalives_until_the_hold_time_expires() {
    let mock = Mock::listen();
    let speaker = Speaker::start(mock.wanted(|peer| peer.config.hold_time = Duration::from_secs(3)));
    let mut connection = mock.accept();
    connection.next(UPDATE).unwrap();
    connection.next(KEEPALIVE).unwrap();
    assert_eq!(connection.next(NOTIFICATION).unwrap(), [4, 0]);
    assert_eq!(speaker.wait_for_failure("hold time").drops, 1);
}

#[test]
fn full_table_is_discarded_and_garbage_causes_a_reconnection() {
    let mock = Mock::listen();
    let speaker = Speaker::start(mock.wanted(|_| {}));
    let mut connection = mock.accept();
    let thousand_routes = [END_OF_RIB.to_vec(), [24, 198, 51, 100].repeat(1_000)].concat();
    (0..1_000).for_each(|_| connection.send(UPDATE, &thousand_routes));
    connection.send(99, b"garbage");
    assert_eq!(connection.next(NOTIFICATION).unwrap(), [1, 3, 99]);
    drop(connection);
    speaker.wait_for_failure("malformed");
    let _connection = mock.accept();
    speaker.wait(|status| status.is_established && status.failure.is_none() && status.drops == 1);
}

#[test]
fn peer_that_does_not_read_skips_changes_and_delays_no_other() {
    const CHANGES: u32 = 100;
    let [healthy, stuck] = [Mock::listen(), Mock::listen()];
    let mut wanted = healthy.wanted(|_| {});
    let mut large = stuck.wanted(|peer| peer.routes = routes(1_000, Preference::Normal));
    wanted.peers.insert("stuck".to_owned(), large.peers.remove(ROUTER).unwrap());
    let speaker = Speaker::start(wanted);
    let [mut healthy, mut stuck] = [healthy.accept(), stuck.accept()];
    wait_for(|| speaker.status.borrow().values().all(|status| status.is_established), |&all| all);

    // With 1,000 communities, each change takes about half a megabyte.
    let communities = |change: u32| (change << 16..).take(1_000).collect::<Vec<u32>>();
    let has_change = |update: &[u8], change: u32| {
        let first_two = [change << 16, change << 16 | 1].map(u32::to_be_bytes).concat();
        update.windows(8).take(64).any(|bytes| bytes == first_two)
    };
    for change in 1..=CHANGES {
        speaker.wanted.send_modify(|wanted| {
            wanted.peers.values_mut().for_each(|peer| peer.attributes.communities = communities(change));
        });
        while !has_change(&healthy.next(UPDATE).unwrap(), change) {}
    }
    let backlog = std::iter::repeat_with(|| stuck.next(UPDATE).unwrap());
    let bytes: usize =
        backlog.take_while(|update| !has_change(update, CHANGES)).map(|update| update.len()).sum();
    assert!(bytes < 20 << 20, "{bytes} bytes are more than the kernel's buffers and one change");
}

#[test]
fn debug_output_hides_the_password() {
    let mock = Mock::listen();
    let print =
        |password: &str| format!("{:?}", mock.wanted(|peer| peer.config.password = Some(password.into())));
    assert_eq!(print("one"), print("another"));
}
