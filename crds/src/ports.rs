//! Ports and port ranges, written as numbers, as text or by name.
//!
//! Before version 1.34, Kubernetes ignores `maxLength` when it estimates the CEL cost of a value that may be a number or
//! text, and then refuses any rule that scans the text. The rules here therefore read single characters.

use serde_json::{Value, json};

use crate::numbers::{NumberText, Numbers};
use crate::text::text_type;

const MAX_DIGITS: usize = 5;
/// Matches 0 to 65535. A pattern is free, whereas a CEL rule for the end of a range would use a tenth of the CRD's budget.
const PORT: &str = "([0-5]?[0-9]{1,4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])";

/// The names of well-known ports. They are IANA's, except where users know a port only by another name. A name has at most the
/// length of the longest range, because the CEL cost of every port grows with the longest text.
#[rustfmt::skip]
pub const PORT_NAMES: &[(&str, u16)] = &[
    ("ftp-data", 20), ("ftp", 21), ("ssh", 22), ("telnet", 23), ("smtp", 25), ("whois", 43), ("dns", 53),
    ("domain", 53), ("bootps", 67), ("bootpc", 68), ("tftp", 69), ("http", 80), ("kerberos", 88), ("pop3", 110),
    ("sunrpc", 111), ("ntp", 123), ("netbios-ns", 137), ("netbios-dgm", 138), ("netbios-ssn", 139), ("imap", 143),
    ("snmp", 161), ("snmp-trap", 162), ("bgp", 179), ("ldap", 389), ("https", 443), ("smb", 445), ("smtps", 465),
    ("submissions", 465), ("isakmp", 500), ("syslog", 514), ("submission", 587), ("ldaps", 636), ("domain-s", 853),
    ("rsync", 873), ("ftps", 990), ("imaps", 993), ("pop3s", 995), ("socks", 1080), ("openvpn", 1194),
    ("ms-sql-s", 1433), ("l2tp", 1701), ("radius", 1812), ("mqtt", 1883), ("ssdp", 1900), ("nfs", 2049),
    ("mysql", 3306), ("rdp", 3389), ("stun", 3478), ("sieve", 4190), ("ipsec-nat-t", 4500), ("sip", 5060),
    ("sip-tls", 5061), ("xmpp-client", 5222), ("xmpp-server", 5269), ("mdns", 5353), ("postgresql", 5432),
    ("amqp", 5672), ("redis", 6379), ("http-alt", 8080), ("git", 9418), ("memcache", 11211), ("mongodb", 27017),
    ("wireguard", 51820),
];

text_type! {
    /// A port, `53` or `ssh`, or a range with both ends included, `"8000-8100"`.
    PortRange, {
        "x-kubernetes-int-or-string": true,
        "maxLength": <Self as NumberText>::NUMBERS.longest(),
        "pattern": pattern(),
        "x-kubernetes-validations": rules()
    },
    serde(deserialize_with = "crate::text::number_or_text")
}

impl NumberText for PortRange {
    const NUMBERS: Numbers = Numbers {
        noun: "a port",
        last: u16::MAX,
        names: PORT_NAMES,
        open: false,
        examples: "\"53\", \"8000-8100\" or a name (ssh, http, https, dns)",
    };

    fn text(&self) -> &str {
        &self.0
    }
}

/// An API server quotes the pattern in its error, which thus lists the names.
fn pattern() -> String {
    let names: Vec<&str> = PORT_NAMES.iter().map(|(name, _)| *name).collect();
    format!("^({}|{PORT}(-{PORT})?)$", names.join("|"))
}

fn rules() -> Value {
    let Numbers { noun, last, examples, .. } = PortRange::NUMBERS;
    let is_number = "type(self) in [int]";
    json!([{
        "rule": format!("{is_number} ? self >= 0 && self <= {last} : true"),
        "messageExpression": format!(
            "{is_number} && self > 0 ? '\"%s\" exceeds the highest port: write at most {last}'.format([self]) : \
             '\"%s\" is not {noun} or a range: write {examples}'.format([self])"
        ),
    }, {
        "rule": format!("{is_number} || {}", ascending_rule()),
        "messageExpression": "'\"%s\" is a reversed range: write %s-%s'.format([self, \
             self.substring(self.indexOf('-') + 1), self.substring(0, self.indexOf('-'))])",
    }])
}

/// Returns the CEL expression that rejects a reversed range. It has one case for each position of the dash.
///
/// It compares the ends of a range by their lengths, and by their digits if the lengths are equal. A range with leading zeros
/// is left to the operator.
fn ascending_rule() -> String {
    let with_dash_at = |dash: usize| {
        let first = number(0..dash);
        let last = number(dash + 1..=2 * dash);
        let size = 2 * dash + 1;
        format!(
            "self.charAt({dash}) == '-' ? size(self) > {size} || size(self) == {size} && {first} <= {last} : "
        )
    };
    let ranges: String = (1..=MAX_DIGITS)
        .map(|dash| format!("size(self) <= {} ? true : {}", dash + 1, with_dash_at(dash)))
        .collect();
    // `:` follows `9` in ASCII, so the comparisons exempt text that does not begin with a digit from 1 to 9.
    format!("self < '1' || self >= ':' || ({ranges}true)")
}

/// Returns the expression for the decimal number whose digits are at these indexes.
fn number(indexes: impl Iterator<Item = usize>) -> String {
    let digits = indexes.map(|index| format!("int(self.charAt({index}))"));
    digits.reduce(|number, digit| format!("({number} * 10 + {digit})")).unwrap_or_default()
}
