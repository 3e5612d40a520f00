//! Random-subdomain floods beside real DNS queries.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_admit::export_mined_match;
use sluice_flood::mine::{Options, Pattern, mine};
use sluice_frames::clients::dns_query_for;
use sluice_frames::udp_carrying;

use super::clients::DNS;
use super::frames::{Frame, Sender, sample};

const A: u16 = 1;
const TXT: u16 = 16;
const ELSEWHERE: &[&str] = &["www.example.org", "mail.example.org"];
const WWW: &[&str] = &["www.example.org", "www.victim.example", "victim.example"];

/// Returns queries for names and types in turn. In a name, `#` is a random letter, and `~` is one or none.
fn queries(random: &mut StdRng, names: &[&str], kinds: &[u16], count: usize) -> Vec<Frame> {
    let query = |at: usize| {
        let letter = |own: char| {
            let any = random.random_range('a'..='z');
            let letter = if "#~".contains(own) { any } else { own };
            let letter = if random.random() { letter.to_ascii_uppercase() } else { letter };
            (own != '~' || random.random()).then_some(letter)
        };
        let name: String = names[at % names.len()].chars().filter_map(letter).collect();
        let query = dns_query_for(random.random(), &name, kinds[at / names.len() % kinds.len()]);
        let sender = Sender { host: random.random(), ttl: random.random_range(40..120), is_ipv6: false };
        let datagram = udp_carrying(random.random_range(1024..=u16::MAX), DNS, &query);
        sender.frame(random, 17, &datagram)
    };
    (0..count).map(query).collect()
}

/// Returns the patterns and the attack sample, which starts with the flood.
fn mined(random: &mut StdRng, flood: &[&str], kinds: &[u16], real: &[&str]) -> (Vec<Pattern>, Vec<Frame>) {
    let attack = [queries(random, flood, kinds, 500), queries(random, real, &[A, 28], 100)].concat();
    let baseline = sample(&queries(random, real, &[A, 28], 1000));
    (mine(&sample(&attack), &baseline, &Options::default()).patterns, attack)
}

/// The flood's names and types, the real names, and the expected names and types of the rule.
type Case = (&'static [&'static str], &'static [u16], &'static [&'static str], &'static str);

const FLOODS: [Case; 11] = [
    (&["########.victim.example"], &[A, 28], ELSEWHERE, "*.victim.example"),
    (&["########.victim.example"], &[A, 28], WWW, "*{8}.victim.example"),
    (&["########~~~~.victim.example"], &[TXT], WWW, "*{8-12}.victim.example TXT"),
    (&["###.victim.example"], &[TXT], WWW, "*.victim.example TXT"),
    (&["########.www.victim.example"], &[A], WWW, "*.www.victim.example A"),
    (&["####.####.victim.example"], &[A, 28], WWW, "*.*.victim.example"),
    (&["######.victim.example", "##.####.victim.example"], &[A, 28], ELSEWHERE, "**.victim.example"),
    (
        &["##.###.victim.example", "#.##.###.victim.example"],
        &[A, 28],
        WWW,
        "*.*.victim.example *.*.*.victim.example",
    ),
    (
        &["######.victim.example", "##.######.victim.example"],
        &[A, 28],
        WWW,
        "*{6}.victim.example **.*{6}.victim.example",
    ),
    (&["########.*? \\.example"], &[A, 28], WWW, "*.\\042\\063\\032\\092.example"),
    (&["############.victim.example"], &[A, 28], &["######.victim.example"], "*{12}.victim.example"),
];

/// Returns the pattern of each flood, with frames that it does and does not match.
pub fn cases(random: &mut StdRng) -> Vec<(Pattern, Vec<Frame>)> {
    let case = |(flood, kinds, real, _)| {
        let (mut patterns, attack) = mined(random, flood, kinds, real);
        (patterns.remove(0), attack[350..].to_vec())
    };
    FLOODS.map(case).into()
}

#[test]
fn a_flood_gets_the_widest_names_that_spare_the_real_ones() {
    for (flood, kinds, real, expected) in FLOODS {
        let random = &mut StdRng::seed_from_u64(0);
        let (patterns, _) = mined(random, flood, kinds, real);
        let [pattern] = &patterns[..] else { panic!("{expected}: {patterns:?}") };
        let dns =
            export_mined_match(&pattern.to_match()).dns.unwrap_or_else(|| panic!("{expected}: {pattern:?}"));
        let words =
            dns.names.iter().map(|name| name.as_str()).chain(dns.types.iter().map(|kind| kind.as_str()));
        assert_eq!(words.collect::<Vec<_>>().join(" "), expected);
        let dropped =
            |frames: Vec<Frame>| sample(&frames).iter().filter(|packet| pattern.matches(packet)).count();
        assert!(dropped(queries(random, flood, kinds, 1000)) >= 990, "{expected}");
        assert_eq!(dropped(queries(random, real, &[A, 28], 1000)), 0, "{expected}");
        assert_eq!((pattern.vector(), pattern.tcpdump()), ("dns-random-subdomains", None));
        assert!(pattern.flowspec().omitted.iter().any(|omitted| omitted.starts_with("DNS name: ")));
    }
}

#[test]
fn queries_that_may_be_real_get_no_pattern() {
    let cases: [(&str, &[&str], &[&str]); 6] = [
        ("a crowd", &["shop.popular.example", "static.popular.example"], WWW),
        ("the length of a real name", &["###.victim.example"], WWW),
        ("nearly the length of many real names", &["#######.victim.example"], &["######.victim.example"]),
        ("a top-level domain", &["############.example"], WWW),
        ("reverse lookups", &["###.###.0.10.in-addr.arpa"], WWW),
        ("a server that nobody asks for names", &["########.victim.example"], &[&"x".repeat(70)]),
    ];
    for (name, surge, real) in cases {
        let (patterns, _) = mined(&mut StdRng::seed_from_u64(0), surge, &[A, 28], real);
        assert!(
            patterns.iter().all(|pattern| export_mined_match(&pattern.to_match()).dns.is_none()),
            "{name}: {patterns:?}"
        );
    }
}

#[test]
fn a_real_name_that_the_sample_cuts_off_is_spared() {
    let long = format!("{}.{}.victim.example", "x".repeat(40), "y".repeat(40));
    let flood = ["######.victim.example", "##.######.victim.example"];
    let (patterns, _) = mined(&mut StdRng::seed_from_u64(0), &flood, &[A, 28], &["www.example.org", &long]);
    let names = export_mined_match(&patterns[0].to_match()).dns.unwrap().names;
    assert_eq!(names, ["*{6}.victim.example".into(), "*.*{6}.victim.example".into()]);
}

/// Mines 12-letter names that the server answers with this code, beside real names of which one has 12 letters too.
fn mined_on_a_node(no_such_name: bool) -> (Vec<Pattern>, Vec<sluice_flood::mine::Packet>) {
    let mut random = StdRng::seed_from_u64(7);
    let mut answered = |names: &[&str], count, no_such_name| {
        let packets = sample(&queries(&mut random, names, &[A, 28], count)).into_iter();
        Vec::from_iter(packets.map(|packet| {
            packet.with_reaction(sluice_flood::mine::Reaction::Answered).with_dns_answer(Some(no_such_name))
        }))
    };
    let baseline = answered(&["www.victim.example", "autodiscover.victim.example"], 1000, false);
    let attack = answered(&["############.victim.example"], 500, no_such_name);
    (mine(&attack, &baseline, &Options { uses_reactions: true, ..Options::default() }).patterns, baseline)
}

#[test]
fn many_names_that_exist_get_no_rule() {
    assert_eq!(mined_on_a_node(false).0, []);
}

#[test]
fn a_real_name_of_the_same_length_becomes_an_exception() {
    let (patterns, baseline) = mined_on_a_node(true);
    let [pattern] = &patterns[..] else { panic!("{patterns:?}") };
    assert_eq!(
        Vec::from_iter(pattern.passed_names().map(|name| name.to_string())),
        ["autodiscover.victim.example"]
    );
    assert!(!baseline.iter().any(|packet| pattern.matches(packet)));
}
