//! Tests the plans and statuses for agents with limited capabilities.

use sluice_proto::v1::Capabilities;

use super::agent::{NEW, has};
use super::operator::Operator;

fn filter(name: &str, hook: &str, matches: &str) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n  interfaces: {{names: [eth0]}}\n  \
         attach: {{hook: {hook}}}\n  rules: [{{name: bad, action: Drop, match: {matches}}}]\n"
    )
}

fn set(cidrs: &str) -> String {
    let cidrs: Vec<_> = cidrs.split(' ').map(|cidr| format!("{{cidr: \"{cidr}\"}}")).collect();
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {{name: bad}}\nspec: {{entries: [{}]}}\n",
        cidrs.join(", ")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kernel_without_tcx_is_not_sent_what_needs_it() {
    let operator = Operator::start();
    operator.save("edge.yaml", &filter("edge", "Xdp", "{protocols: [UDP]}"));
    let mut new = operator.agent("new", NEW);
    let old = operator.agent("old", Capabilities { tcx: false, ..NEW });
    operator.ready("xdpfilter-edge", "2 of 2 nodes enforce generation 1").await;

    operator.save("edge.yaml", &filter("edge", "TcEgress", "{protocols: [UDP]}"));
    let said = operator.ready("xdpfilter-edge", "rejected it").await;
    assert_eq!(
        said,
        "False Rejected 1 of 2 nodes enforce generation 2, 1 rejected it; old: HookRefused: XdpFilter/edge: attach.hook \
         TcEgress needs tcx (Linux 6.6 or later), which this node's kernel lacks: use hook Xdp, or select other nodes"
    );
    has(&mut new, &[("edge", 2)]).await;
    // The old node keeps its version of this filter, and gets the others.
    operator.save("more.yaml", &filter("more", "Xdp", "{protocols: [TCP]}"));
    has(&mut new, &[("edge", 2), ("more", 1)]).await;
    operator.ready("xdpfilter-more", "True Programmed 2 of 2 nodes").await;
    assert_eq!(*old.filters.borrow(), [("edge".to_owned(), 1), ("more".to_owned(), 1)]);

    // A newer kernel is all that it takes.
    drop(old);
    let mut old = operator.agent("old", NEW);
    has(&mut old, &[("edge", 2), ("more", 1)]).await;
    operator.ready("xdpfilter-edge", "True Programmed 2 of 2 nodes").await;
    operator.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_that_outgrows_a_node_is_not_sent_there() {
    let operator = Operator::start();
    operator.save("edge.yaml", &filter("edge", "Xdp", "{sources: {sets: [bad]}}"));
    operator.save("bad.yaml", &set("192.0.2.0/24 2001:db8::/32"));
    let _large = operator.agent("large", NEW);
    let _small = operator.agent("small", Capabilities { set_prefixes: 7, ..NEW });
    operator.ready("xdpaddressset-bad", "2 of 2 nodes have its current addresses").await;

    operator.save("bad.yaml", &set("192.0.2.0/24 198.51.100.0/24 2001:db8::/32"));
    let said = operator.ready("xdpaddressset-bad", "rejected it").await;
    assert!(
        said.contains("1 of 2 nodes have its current addresses, 1 rejected it; small: TooManyPrefixes"),
        "{said}"
    );
    assert!(
        said.contains("brings the node to 8 prefixes") && said.contains("the limit is 7: shorten"),
        "{said}"
    );
    operator.ready("xdpfilter-edge", "True Programmed 2 of 2 nodes").await;
    operator.save("more.yaml", &filter("more", "Xdp", "{protocols: [TCP]}"));
    operator.ready("xdpfilter-more", "True Programmed 2 of 2 nodes").await;
    operator.save("bad.yaml", &set("192.0.2.0/24 198.51.100.0/24"));
    operator.ready("xdpaddressset-bad", "True Programmed 2 of 2 nodes").await;
    operator.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_a_kernel_rejects_delays_no_other_filter() {
    let operator = Operator::start();
    operator.save("edge.yaml", &filter("edge", "Xdp", "{protocols: [UDP]}"));
    let (mut able, mut unable) = (operator.agent("able", NEW), operator.agent("unable", NEW));
    operator.ready("xdpfilter-edge", "True Programmed 2 of 2 nodes").await;
    unable.refuses.send_replace(Some(("edge".to_owned(), 2)));
    operator.save("edge.yaml", &filter("edge", "Xdp", "{protocols: [SCTP]}"));
    operator.ready("xdpfilter-edge", "the node keeps generation 1").await;

    operator.save("more.yaml", &filter("more", "Xdp", "{protocols: [TCP]}"));
    has(&mut able, &[("edge", 2), ("more", 1)]).await;
    has(&mut unable, &[("edge", 1), ("more", 1)]).await;
    operator.ready("xdpfilter-more", "True Programmed 2 of 2 nodes").await;
    operator.ready("xdpfilter-edge", "1 rejected it; unable: ProgramTooLarge").await;
    operator.save("edge.yaml", &filter("edge", "Xdp", "{protocols: [ICMP]}"));
    has(&mut unable, &[("edge", 3), ("more", 1)]).await;
    operator.end().await;
}
