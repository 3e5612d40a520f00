//! Decides from the names of two columns or JSON keys whether it is unclear which of them holds the list.

const BYSTANDERS: [&str; 8] =
    ["attacked", "target", "victim", "sensor", "honeypot", "gateway", "reporter", "destination"];
const SENDERS: [&str; 10] =
    ["attack", "offend", "abuser", "scanner", "source", "src", "client", "remote", "peer", "origin"];
const ENTRIES: [&str; 6] = ["net", "cidr", "prefix", "range", "block", "indicator"];

/// The meaning that a name suggests for its addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// An attacked or reporting machine.
    Bystander,
    /// The sender of an attack.
    Sender,
    /// A network or an indicator, which is the subject of its row.
    Entry,
    /// In a log, a host is often the machine that wrote the log.
    Host,
    #[default]
    Unknown,
}

impl Role {
    pub fn of(name: &str) -> Role {
        let name = name.to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        if has(&BYSTANDERS) {
            Role::Bystander
        } else if SENDERS.iter().any(|word| name.starts_with(word)) {
            Role::Sender
        } else if has(&ENTRIES) {
            Role::Entry
        } else if has(&["host"]) {
            Role::Host
        } else {
            Role::Unknown
        }
    }

    /// Whether addresses in this role may be meant instead of those that are read.
    pub fn competes_with(self, read: Role) -> bool {
        match read {
            Role::Sender | Role::Entry => false,
            Role::Host | Role::Bystander => self != Role::Bystander,
            Role::Unknown => self == Role::Sender,
        }
    }
}
