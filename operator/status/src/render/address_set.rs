//! Renders the status of an XdpAddressSet.

use sluice_crds::{Condition, FeedStatus, HostStatus, XdpAddressSetStatus, condition_type};
use sluice_index::HostState;
use sluice_policy::short_list;
use sluice_problem::{Problem, Reason};

use super::conditions::Conditions;
use super::summary::{MESSAGE_CHARS, node_summary};
use crate::input::{FeedInfo, SetInfo, StatusInput};
use crate::progress::NodeCounts;

/// Redaction can lengthen a URL beyond the API's limit.
const MAX_URL_CHARS: usize = 1000;
/// A message names at most this many networks.
const MAX_NAMED_NETWORKS: usize = 8;

pub fn set_status(
    input: &StatusInput,
    info: &SetInfo,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpAddressSetStatus {
    let rejection = input.rejection.as_ref().map(|problem| problem.message.clone());
    XdpAddressSetStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_set(input, info, counts),
        hash: input.hash.map(|hash| hash.short()),
        entries: info.size.map(|size| size.entries),
        prefixes: info.size.map(|size| size.prefixes),
        kernel_bytes: (counts.kernel_bytes > 0).then_some(counts.kernel_bytes),
        nodes: Some(node_summary(counts)),
        last_fetch: info.last_fetch().and_then(timestamp),
        error: rejection.or_else(|| info.error()).map(truncate),
        feeds: feed_statuses(&info.feeds),
        hosts: info.hosts.iter().map(host_status).collect(),
    }
}

/// The API server requires distinct URLs, but redacted ones can be equal. Those get their position as a suffix.
fn feed_statuses(feeds: &[FeedInfo]) -> Vec<FeedStatus> {
    let urls: Vec<String> = feeds.iter().map(|feed| feed.url.chars().take(MAX_URL_CHARS).collect()).collect();
    let mut statuses = Vec::new();
    for (index, (feed, url)) in feeds.iter().zip(&urls).enumerate() {
        let is_repeated = urls.iter().filter(|other| *other == url).count() > 1;
        let url = if is_repeated { format!("{url}#{index}") } else { url.clone() };
        statuses.push(feed_status(FeedInfo { url, ..feed.clone() }));
    }
    statuses
}

fn feed_status(feed: FeedInfo) -> FeedStatus {
    let FeedInfo { url, entries, skipped_lines, fetched, error } = feed;
    FeedStatus {
        url,
        entries,
        skipped_lines,
        last_fetch: fetched.and_then(timestamp),
        error: error.map(truncate),
    }
}

fn host_status((name, state): &(String, HostState)) -> HostStatus {
    HostStatus {
        name: name.clone(),
        addresses: state.recent_addresses().iter().map(ToString::to_string).collect(),
        resolved_at: state.resolved_at.and_then(timestamp),
        error: state.error.clone().map(truncate),
    }
}

fn truncate(text: String) -> String {
    text.chars().take(MESSAGE_CHARS).collect()
}

/// Formats Unix milliseconds as RFC 3339, in whole seconds.
fn timestamp(at: i64) -> Option<String> {
    Some(jiff::Timestamp::from_second(at / 1000).ok()?.to_string())
}

impl Conditions<'_> {
    /// Like `of_policy`, except that an unused set is Ready.
    pub fn of_set(mut self, input: &StatusInput, info: &SetInfo, counts: &NodeCounts) -> Vec<Condition> {
        if let Some(&Problem { reason: why, ref message }) = input.rejection.as_ref() {
            let has_contents = info.size.is_some();
            let consequence =
                if has_contents { "its last contents stay active" } else { "it has no contents yet" };
            let message = format!("{message}; {consequence}");
            self.set(condition_type::ACCEPTED, false, why, message.clone());
            self.set(condition_type::PROGRAMMED, false, why, consequence.to_owned());
            return self.conclude(input, false, why, message);
        }
        let faults = info.error();
        let (accepted_reason, mut message) = match faults {
            Some(faults) => (Reason::LastGood, format!("using the last valid version of {faults}")),
            None if !info.warnings.is_empty() => (
                Reason::Accepted,
                truncate(format!("the set is valid, with warnings: {}", info.warnings.join("; "))),
            ),
            None => (Reason::Accepted, "the set is valid, and all of its lists were read".to_owned()),
        };
        if !info.spared.is_empty() {
            let networks = short_list(&info.spared, MAX_NAMED_NETWORKS, ", ");
            message = truncate(format!("{message}; its feeds do not block your own networks: {networks}"));
        }
        self.set(condition_type::ACCEPTED, true, accepted_reason, message);
        if input.nodes.is_empty() {
            let (why, message) = match &info.copied_into {
                Some(filter) => {
                    (Reason::Accepted, format!("it is part of the rules of {filter}: see that status"))
                }
                None => (Reason::Unused, "no filter on any node uses it, so no node needs it".to_owned()),
            };
            self.set(condition_type::PROGRAMMED, true, why, message.clone());
            return self.conclude(input, true, why, message);
        }
        self.of_nodes(input, counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{Detail, Expected, SetSize};

    fn info_of(input: &StatusInput) -> &SetInfo {
        let Detail::Set(info) = &input.detail else { panic!("not a set") };
        info
    }

    fn said(input: &StatusInput, state: &NodeCounts) -> Vec<(String, String, String)> {
        let conditions =
            Conditions::new(&[], 1, jiff::Timestamp::UNIX_EPOCH).of_set(input, info_of(input), state);
        conditions.into_iter().map(|one| (one.type_, one.status, one.reason)).collect()
    }

    fn triple(kind: &str, status: &str, reason: &str) -> (String, String, String) {
        (kind.to_owned(), status.to_owned(), reason.to_owned())
    }

    #[test]
    fn set_is_ready_when_unused_or_programmed() {
        let mut input = StatusInput { detail: Detail::Set(SetInfo::default()), ..StatusInput::default() };
        let idle = NodeCounts::default();
        assert_eq!(said(&input, &idle)[2], triple("Ready", "True", "Unused"));
        let copied = Detail::Set(SetInfo { copied_into: Some("edge".to_owned()), ..SetInfo::default() });
        assert_eq!(
            said(&StatusInput { detail: copied, ..input.clone() }, &idle)[2],
            triple("Ready", "True", "Accepted")
        );
        input.nodes = [Expected { node: "a".into(), ..Expected::default() }].into();
        let pending = NodeCounts { desired: 2, programmed: 1, ..NodeCounts::default() };
        assert_eq!(said(&input, &pending)[2], triple("Ready", "False", "Pending"));
        let done = NodeCounts { desired: 2, programmed: 2, kernel_bytes: 4096, ..NodeCounts::default() };
        assert_eq!(said(&input, &done)[2], triple("Ready", "True", "Programmed"));
        let status = set_status(&input, info_of(&input), &done, &[], jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(status.kernel_bytes, Some(4096));
    }

    #[test]
    fn the_status_names_the_own_networks_that_a_feed_lists() {
        let info = SetInfo { spared: vec!["10.0.0.0/24".to_owned()], ..SetInfo::default() };
        let status = set_status(
            &StatusInput::default(),
            &info,
            &NodeCounts::default(),
            &[],
            jiff::Timestamp::UNIX_EPOCH,
        );
        let accepted = &status.conditions[0];
        assert_eq!(accepted.reason, "Accepted");
        assert!(accepted.message.ends_with("do not block your own networks: 10.0.0.0/24"), "{accepted:?}");
    }

    #[test]
    fn errors_and_rejections_state_which_contents_are_active() {
        let size = Some(SetSize { entries: 3, prefixes: 2 });
        let feed = |url: &str, fetched| FeedInfo { url: url.to_owned(), fetched, ..FeedInfo::default() };
        let info = SetInfo {
            name: "bad".to_owned(),
            size,
            errors: vec!["a.txt: line 7: \"x\" is not a prefix".to_owned()],
            warnings: Vec::new(),
            hosts: Vec::new(),
            copied_into: None,
            spared: Vec::new(),
            feeds: vec![feed("a", Some(9_000)), feed("b", Some(5_000))],
        };
        let mut input = StatusInput { detail: Detail::Set(info), ..StatusInput::default() };
        let state = NodeCounts::default();
        assert_eq!(said(&input, &state)[0], triple("Accepted", "True", "LastGood"));
        let status = set_status(&input, info_of(&input), &state, &[], jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(status.error.as_deref(), Some("a.txt: line 7: \"x\" is not a prefix"));
        assert_eq!(status.last_fetch.as_deref(), Some("1970-01-01T00:00:05Z"));
        assert_eq!((status.entries, status.prefixes), (Some(3), Some(2)));
        input.rejection = Some(Problem::new(Reason::SetCycle, "includes itself: a -> a"));
        let conditions =
            Conditions::new(&[], 1, jiff::Timestamp::UNIX_EPOCH).of_set(&input, info_of(&input), &state);
        assert!(conditions[0].message.ends_with("a -> a; its last contents stay active"));
        input.detail = Detail::Set(SetInfo::default());
        let conditions =
            Conditions::new(&[], 1, jiff::Timestamp::UNIX_EPOCH).of_set(&input, info_of(&input), &state);
        assert!(conditions[0].message.ends_with("it has no contents yet"), "{}", conditions[0].message);
    }
}
