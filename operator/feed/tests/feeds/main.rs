//! Tests against a real server on loopback that valid downloads are accepted, and that invalid ones replace nothing.

mod credentials;
mod proxy;
mod server;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::GzEncoder;
use sluice_feed::{FeedCache, FeedState, FeedStates, Fetcher, Proxies, Targets, fetch_once, follow};
use sluice_plan::FeedTarget;
use sluice_policy::{Feed, ListFormat, MaxGrowth};
use tokio::sync::watch;
use tokio::time::timeout;

use server::{Server, ok, status};

const LIST: &str = "192.0.2.0/24\n198.51.100.0/24\n203.0.113.7\n2001:db8::/32\n";

fn feed(server: &Server, path: &str) -> Feed {
    Feed {
        url: format!("http://{}{path}", server.address),
        format: ListFormat::Plain,
        countries: Vec::new(),
        asns: Vec::new(),
        lookup_only: false,
        columns: Vec::new(),
        max_invalid_lines: None,
        interval: Duration::from_millis(50),
        timeout: Duration::from_secs(10),
        max_bytes: 10_000,
        min_entries: 2,
        max_shrink: 50,
        max_growth: MaxGrowth::default(),
    }
}

/// Returns targets that allow this server and no other internal address.
fn only(address: SocketAddr) -> Targets {
    let target = FeedTarget { prefix: "127.0.0.1/32".to_owned(), ports: vec![address.port()], host: None };
    Targets { allowed: vec![target], ..Targets::default() }
}

/// Ignores the proxy variables of the machine that runs the tests.
fn direct() -> Fetcher {
    Fetcher::new([], Proxies::default())
}

async fn fetched(server: &Server, feed: &Feed, known: &FeedState) -> FeedState {
    fetch_once(&direct(), feed, known, &only(server.address), 1_000).await
}

fn entries(known: &FeedState) -> Option<u64> {
    known.state.good.as_ref().map(|good| good.entries)
}

fn fault(known: &FeedState) -> &str {
    known.state.fault.as_deref().unwrap_or("none")
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(text).expect("memory");
    encoder.finish().expect("memory")
}

#[tokio::test]
async fn a_feed_is_downloaded_again_only_if_it_changed() {
    let server = Server::http(|head| match head.to_lowercase().contains("if-none-match: \"v1\"") {
        true => status("304 Not Modified", &[]),
        false => ok(LIST, &["etag: \"v1\"", "last-modified: Tue, 24 Nov 2026 12:00:00 GMT"]),
    })
    .await;
    let feed = feed(&server, "/lists/a.txt?all=1");
    let first = fetched(&server, &feed, &FeedState::default()).await;
    assert_eq!((entries(&first), fault(&first), first.state.fetched), (Some(4), "none", Some(1_000)));
    let again = fetched(&server, &feed, &first).await;
    let good = |known: &FeedState| known.state.good.clone().expect("good");
    assert!(Arc::ptr_eq(&good(&first), &good(&again)), "the unchanged list is reused");
    let asked = server.asked.lock().expect("asked").clone();
    assert!(asked[0].starts_with("GET /lists/a.txt?all=1 HTTP/1.1\r\n"), "{asked:?}");
    let second = asked[1].to_lowercase();
    assert!(second.contains("if-modified-since: tue, 24 nov 2026 12:00:00 gmt"), "{second}");
}

#[tokio::test]
async fn internal_addresses_are_blocked_unless_in_feed_targets() {
    let server = Server::http(|_| ok(LIST, &[])).await;
    let port = server.address.port();
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433", "0x7f.1"] {
        let url = format!("http://{host}:{port}/");
        let feed = Feed { url, ..feed(&server, "/") };
        let known = fetch_once(&direct(), &feed, &FeedState::default(), &Targets::default(), 0).await;
        assert!(
            fault(&known).contains("a loopback address, which is blocked for feeds"),
            "{}",
            fault(&known)
        );
        assert!(
            fault(&known).contains("list it in feedTargets of the fleet configuration"),
            "{}",
            fault(&known)
        );
    }
    assert_eq!(server.requests(), 0, "not even a connection was made");
}

#[tokio::test]
async fn every_redirect_target_is_checked() {
    let inside = Server::http(|_| ok(LIST, &[])).await;
    let port = inside.address.port();
    let server = Server::http(move |head| {
        let to = |location: &str| status("302 Found", &[&format!("location: {location}")]);
        match head.split(' ').nth(1).expect("a path") {
            "/relative" => to("list.txt"),
            "/list.txt" => ok(LIST, &[]),
            "/by-name" => to(&format!("http://localhost:{port}/")),
            "/mapped" => to(&format!("http://[::ffff:127.0.0.1]:{port}/")),
            "/inside" => to(&format!("http://127.0.0.1:{port}/")),
            "/round" => to("/round"),
            "/ftp" => to(&format!("ftp://127.0.0.1:{port}/list.txt")),
            "/nowhere" => status("302 Found", &[]),
            other => panic!("{other}"),
        }
    })
    .await;
    for (path, says) in [
        ("/relative", "none"),
        ("/by-name", "a loopback address"),
        ("/mapped", "a loopback address"),
        ("/inside", "a loopback address"),
        ("/round", "more than 5 redirects"),
        ("/ftp", "/list.txt\" is not an HTTP or HTTPS URL"),
        ("/nowhere", "missing or invalid Location header"),
    ] {
        let known = fetched(&server, &feed(&server, path), &FeedState::default()).await;
        assert!(fault(&known).contains(says), "{path}: {}", fault(&known));
    }
    assert_eq!(inside.requests(), 0);
}

#[tokio::test]
async fn an_invalid_download_keeps_the_last_valid_list() {
    let bomb = gzip(&vec![b'\n'; 50 << 20]);
    assert!((bomb.len() as u64) < 100_000);
    let cut = gzip(LIST.as_bytes());
    let server = Server::http(move |head| match head.split(' ').nth(1).expect("a path") {
        "/good" => ok(LIST, &[]),
        "/gzip" => ok(gzip(LIST.as_bytes()), &["content-encoding: gzip"]),
        "/cut" => {
            let whole = ok(LIST, &[]).expect("an answer");
            Some(whole[..whole.len() - 20].to_vec())
        }
        "/chunk" => {
            Some(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nd\r\n192.0.2.0/24\n\r\n".to_vec())
        }
        "/cut-gzip" => ok(&cut[..cut.len() - 9], &[]),
        "/closed" => Some(b"HTTP/1.1 200 OK\r\n\r\n192.0.2.0/24\n198.51.100.0/24\n203.0.113.0/2".to_vec()),
        "/wide" => ok("192.0.2.0/24\n224.0.0.0/3", &[]),
        "/bomb" => ok(&bomb, &["content-encoding: gzip"]),
        "/large" => ok("#".repeat(10_001), &[]),
        "/endless" => Some([b"HTTP/1.0 200 OK\r\n\r\n".to_vec(), vec![b'#'; 20_000]].concat()),
        "/empty" => ok("", &[]),
        "/comments" => ok("# nothing today\n", &[]),
        "/few" => ok("192.0.2.1\n", &[]),
        "/line" => ok("192.0.2.0/24\n198.51.100.0/24\n<html>\n", &[]),
        "/error" => status("503 Service Unavailable", &[]),
        "/unasked" => status("304 Not Modified", &[]),
        _ => None,
    })
    .await;
    let large = |feed: Feed| Feed { max_bytes: 1 << 20, ..feed };
    let known = fetched(&server, &feed(&server, "/good"), &FeedState::default()).await;
    for (path, count) in [("/gzip", 4), ("/wide", 2)] {
        let read = fetched(&server, &feed(&server, path), &FeedState::default()).await;
        assert_eq!((entries(&read), fault(&read)), (Some(count), "none"), "{path}");
    }
    for (path, says) in [
        ("/cut", "the response is incomplete"),
        ("/chunk", "the response is incomplete"),
        ("/cut-gzip", "cannot be decompressed, or is truncated"),
        ("/closed", "\"203.0.113.0/2\" may be cut short"),
        ("/bomb", "has more than 1048576 bytes: raise maxBytes"),
        ("/large", "has more than 10000 bytes"),
        ("/endless", "has more than 10000 bytes"),
        ("/empty", "has 0 entries, fewer than minEntries 2"),
        ("/comments", "has 0 entries, fewer than minEntries 2"),
        ("/few", "has 1 entries, fewer than minEntries 2"),
        ("/line", "line 3: \"<html>\" is not a prefix"),
        ("/error", "the server returned 503"),
        ("/unasked", "the server returned 304"),
        ("/slow", "timed out after 200ms"),
    ] {
        let mut asked = feed(&server, path);
        if path == "/bomb" {
            asked = large(asked);
        }
        if path == "/slow" {
            asked.timeout = Duration::from_millis(200);
        }
        let after = fetched(&server, &asked, &known).await;
        assert!(fault(&after).contains(says), "{path}: {}", fault(&after));
        assert_eq!((entries(&after), after.state.fetched), (Some(4), Some(1_000)), "{path}");
    }
    let shrunk = Feed { min_entries: 0, max_shrink: 74, ..feed(&server, "/few") };
    assert!(fault(&fetched(&server, &shrunk, &known).await).contains("75% fewer exceeds maxShrink 74%"));
    let allowed = Feed { max_shrink: 75, ..shrunk };
    assert_eq!(entries(&fetched(&server, &allowed, &known).await), Some(1));
    // A gzip bomb takes limited memory and time.
    let begun = Instant::now();
    fetched(&server, &large(feed(&server, "/bomb")), &known).await;
    assert!(begun.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
async fn https_verifies_the_certificate_and_rejects_a_redirect_to_http() {
    let plain = Server::http(|_| ok(LIST, &[])).await;
    let downgraded = format!("http://{}/list", plain.address);
    let location = format!("location: {downgraded}");
    let server = Server::https(move |head| match head.split(' ').nth(1).expect("a path") {
        "/list" => ok(LIST, &[]),
        _ => status("301 Moved", &[&location]),
    })
    .await;
    let at = |path: &str| Feed {
        url: format!("https://localhost:{}{path}", server.address.port()),
        ..feed(&server, "/")
    };
    let (targets, none) = (only(server.address), FeedState::default());
    let trusting = Fetcher::new(server.authority.clone(), Proxies::default());
    let known = fetch_once(&trusting, &at("/list"), &none, &targets, 0).await;
    assert_eq!((entries(&known), fault(&known)), (Some(4), "none"));
    let known = fetch_once(&trusting, &at("/down"), &none, &targets, 0).await;
    assert!(fault(&known).contains(&format!("redirects from https to {downgraded}")), "{}", fault(&known));
    assert_eq!(plain.requests(), 0);
    let known = fetch_once(&direct(), &at("/list"), &none, &targets, 0).await;
    assert!(fault(&known).contains("localhost: cannot connect"), "{}", fault(&known));
    let by_address = Feed { url: at("/list").url.replace("localhost", "127.0.0.1"), ..at("/list") };
    let known = fetch_once(&trusting, &by_address, &none, &targets, 0).await;
    assert!(fault(&known).contains("127.0.0.1: cannot connect"), "another name: {}", fault(&known));
}

/// Waits until the feeds' states satisfy `holds`, and returns them.
async fn once(
    feeds: &mut watch::Receiver<Arc<FeedStates>>,
    holds: impl Fn(&FeedStates) -> bool,
) -> Arc<FeedStates> {
    let wanted = feeds.wait_for(|all| holds(all));
    timeout(Duration::from_secs(10), wanted).await.expect("in time").expect("followed").clone()
}

/// Waits until the state of the only feed satisfies `holds`, and returns it.
async fn state(
    feeds: &mut watch::Receiver<Arc<FeedStates>>,
    holds: impl Fn(&FeedState) -> bool,
) -> FeedState {
    let states = once(feeds, |all| all.values().next().is_some_and(&holds)).await;
    states.values().next().expect("waited for").clone()
}

#[tokio::test]
async fn polling_survives_errors_guard_changes_and_restarts() {
    let turn = Arc::new(AtomicUsize::new(0));
    let turns = turn.clone();
    let server = Server::http(move |_| match turns.load(Ordering::SeqCst) {
        0 => ok(LIST, &["etag: \"a\""]),
        1 => ok("192.0.2.1\n", &[]),
        _ => None,
    })
    .await;
    let first = feed(&server, "/");
    let wanted = watch::Sender::new([first.clone()].into());
    let targets = watch::Sender::new(Targets::default());
    let mut feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), FeedCache::default());
    state(&mut feeds, |known| fault(known).contains("loopback")).await;
    targets.send_replace(only(server.address));
    let good = state(&mut feeds, |known| entries(known) == Some(4)).await;

    turn.store(1, Ordering::SeqCst);
    let broken = state(&mut feeds, |known| known.state.fault.is_some()).await;
    assert_eq!((entries(&broken), broken.validators.etag.as_deref()), (Some(4), Some("\"a\"")));
    // The user relaxes the guards.
    wanted.send_replace([Feed { min_entries: 0, max_shrink: 100, ..first.clone() }].into());
    state(&mut feeds, |known| entries(known) == Some(1)).await;
    drop(feeds);

    // After a restart, the cached list is available although the server does not answer.
    turn.store(2, Ordering::SeqCst);
    let kept: FeedCache = [(sluice_feed::CachedFeed::key(&first), good)].into_iter().collect();
    let wanted = watch::Sender::new([first.clone()].into());
    let mut feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), kept);
    let known = state(&mut feeds, |_| true).await;
    assert_eq!((entries(&known), fault(&known)), (Some(4), "none"));
    wanted.send_replace(Default::default());
    once(&mut feeds, |all| all.is_empty()).await;
    // The feed may be added again weeks later, so it must not start from the cached list.
    wanted.send_replace([first].into());
    assert_eq!(entries(&state(&mut feeds, |_| true).await), None);
}

#[tokio::test]
async fn a_feed_with_new_guards_starts_from_the_more_cautious_download() {
    let is_short = Arc::new(AtomicBool::new(false));
    let short = is_short.clone();
    let server = Server::http(move |_| match short.load(Ordering::SeqCst) {
        true => ok("192.0.2.1\n", &[]),
        false => ok(LIST, &[]),
    })
    .await;
    let strict = feed(&server, "/");
    let lax = Feed { min_entries: 0, max_shrink: 100, ..strict.clone() };
    let wanted = watch::Sender::new([strict.clone(), lax.clone()].into());
    let targets = watch::Sender::new(only(server.address));
    let mut feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), FeedCache::default());
    once(&mut feeds, |all| all.len() == 2 && all.values().all(|known| entries(known) == Some(4))).await;
    is_short.store(true, Ordering::SeqCst);
    once(&mut feeds, |all| entries(&all[&lax]) == Some(1)).await;
    let new = Feed { max_shrink: 40, ..strict.clone() };
    wanted.send_replace([strict, lax, new.clone()].into());
    let all = once(&mut feeds, |all| all.contains_key(&new)).await;
    assert_eq!(entries(&all[&new]), Some(4));
}

#[tokio::test]
async fn a_feed_that_suddenly_covers_everything_is_held_back_until_max_growth_allows_it() {
    let is_wide = Arc::new(AtomicBool::new(false));
    let wide = is_wide.clone();
    let server = Server::http(move |_| match wide.load(Ordering::SeqCst) {
        true => ok(format!("{LIST}0.0.0.0/0\n"), &[]),
        false => ok(LIST, &[]),
    })
    .await;
    let guarded = feed(&server, "/");
    let wanted = watch::Sender::new([guarded.clone()].into());
    let targets = watch::Sender::new(only(server.address));
    let mut feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), FeedCache::default());
    state(&mut feeds, |known| entries(known) == Some(4)).await;

    is_wide.store(true, Ordering::SeqCst);
    let held = state(&mut feeds, |known| known.state.fault.is_some()).await;
    assert_eq!(entries(&held), Some(4));
    assert_eq!(
        fault(&held),
        "covers 4294967296 IPv4 addresses where the last valid version covers 513, which exceeds maxGrowth 400%: if \
         that is right, set maxGrowth to Unlimited until the list is accepted"
    );

    wanted.send_replace([Feed { max_growth: MaxGrowth::Unlimited, ..guarded.clone() }].into());
    state(&mut feeds, |known| entries(known) == Some(5)).await;
    // With the guard restored, the accepted list is the new baseline.
    wanted.send_replace([guarded.clone()].into());
    let restored = once(&mut feeds, |all| all.contains_key(&guarded)).await;
    let again = fetched(&server, &guarded, &restored[&guarded]).await;
    assert_eq!((entries(&again), fault(&again)), (Some(5), "none"));
}

#[tokio::test]
async fn the_next_attempt_waits_for_retry_after() {
    let times = Arc::new(Mutex::new(Vec::new()));
    let seen = times.clone();
    let server = Server::http(move |_| {
        let mut seen = seen.lock().expect("not poisoned");
        seen.push(Instant::now());
        if seen.len() == 1 { status("429 Too Many Requests", &["retry-after: 1"]) } else { ok(LIST, &[]) }
    })
    .await;
    let wanted = watch::Sender::new([feed(&server, "/")].into());
    let targets = watch::Sender::new(only(server.address));
    let mut feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), FeedCache::default());
    let refused = state(&mut feeds, |known| known.state.fault.is_some()).await;
    assert!(fault(&refused).ends_with("the next attempt waits at least 1 s"), "{}", fault(&refused));
    // A change of feedTargets normally triggers a retry at once.
    targets.send_modify(|targets| targets.allowed.push(targets.allowed[0].clone()));
    let accepted = state(&mut feeds, |known| entries(known) == Some(4)).await;
    assert_eq!(accepted.retry_after, None);
    let times = times.lock().expect("not poisoned");
    assert!(times[1] - times[0] >= Duration::from_secs(1), "{times:?}");
}

#[tokio::test]
async fn feeds_select_from_one_shared_database_and_fetch_it_again_after_a_restart() {
    let server = Server::http(|head| match head.to_lowercase().contains("if-none-match") {
        true => status("304 Not Modified", &[]),
        false => ok("192.0.2.0/24,64500,NL\n198.51.100.0/24,64501,GB\n", &["etag: \"1\""]),
    })
    .await;
    let (fetcher, targets, nothing) = (direct(), only(server.address), FeedState::default());
    let base = Feed { min_entries: 1, ..feed(&server, "/") };
    let by_country = Feed { countries: vec!["NL".to_owned(), "UK".to_owned()], ..base.clone() };
    let by_system = Feed { asns: vec![64501], ..base.clone() };
    let first = fetch_once(&fetcher, &by_country, &nothing, &targets, 0).await;
    let second = fetch_once(&fetcher, &by_system, &nothing, &targets, 0).await;
    let [one, other] = [&first, &second].map(|known| known.state.good.clone().expect("a list"));
    assert_eq!(
        [one.addresses.v4()[0].to_string(), other.addresses.v4()[0].to_string()],
        ["192.0.2.0/24", "198.51.100.0/24"]
    );
    assert_eq!((one.entries, &one.absent[..]), (1, &["UK".to_owned()][..]));
    assert!(std::sync::Arc::ptr_eq(&one.databases[0], &other.databases[0]));
    assert_ne!(sluice_feed::CachedFeed::key(&by_system), sluice_feed::CachedFeed::key(&base));

    let stored = sluice_feed::CachedFeed::of(&first, &one, sluice_plan::Hash::of(b""));
    let restored = sluice_feed::restore_cached(stored, one.addresses.clone(), one.timetable.clone());
    assert_eq!(restored.state.good.as_ref().expect("a list").absent, ["UK"]);
    assert_eq!(fetch_once(&fetcher, &by_country, &restored, &targets, 0).await.state.good, Some(one));

    let misspelt = Feed { countries: vec!["UK".to_owned()], ..base };
    assert!(fault(&fetched(&server, &misspelt, &nothing).await).contains("no address belongs to UK"));
}

#[tokio::test]
async fn only_a_failed_transfer_is_retried_early() {
    let servers = [
        Server::http(|_| ok(LIST.repeat(1000), &[])).await,
        Server::http(|_| ok("nonsense\n", &[])).await,
        Server::http(|_| status("503 Service Unavailable", &[])).await,
    ];
    let daily = |server| Feed { interval: Duration::from_secs(86_400), ..feed(server, "/") };
    let wanted = watch::Sender::new(servers.iter().map(daily).collect());
    let allowed = servers.iter().flat_map(|server| only(server.address).allowed).collect();
    let targets = watch::Sender::new(Targets { allowed, ..Targets::default() });
    let _feeds = follow(direct(), wanted.subscribe(), targets.subscribe(), FeedCache::default());
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(servers.each_ref().map(Server::requests), [1, 1, 2]);
}

#[tokio::test]
async fn durations_that_count_down_leave_the_list_unchanged() {
    let remaining = Arc::new(Mutex::new("1h0m0s"));
    let served = remaining.clone();
    let server = Server::http(move |_| {
        let duration = served.lock().expect("not poisoned");
        ok(
            format!(r#"[{{"duration": "{duration}", "scope": "Ip", "type": "ban", "value": "192.0.2.7"}}]"#),
            &[],
        )
    })
    .await;
    let feed = Feed { columns: vec!["value".to_owned()], min_entries: 0, ..feed(&server, "/") };
    let targets = only(server.address);
    let good = |known: &FeedState| known.state.good.clone().expect("a list");
    let first = fetch_once(&direct(), &feed, &FeedState::default(), &targets, 0).await;
    assert_eq!(good(&first).timetable.next_expiry(0), Some(3_600_000));

    *remaining.lock().expect("not poisoned") = "59m49.3s";
    let second = fetch_once(&direct(), &feed, &first, &targets, 10_000).await;
    assert!(Arc::ptr_eq(&good(&first), &good(&second)), "{:?}", good(&second));

    *remaining.lock().expect("not poisoned") = "4h0m0s";
    let extended = fetch_once(&direct(), &feed, &second, &targets, 20_000).await;
    assert_eq!(good(&extended).timetable.next_expiry(0), Some(14_420_000));
}
