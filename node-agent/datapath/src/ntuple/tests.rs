//! Tests the reconciler against a fake driver, and the encoding and the ioctl against the kernel.

mod fake;
mod kernel;
mod reconcile;
mod table;

use sluice_plan::QueueRule;

/// Returns the rule `port-PORT`, which steers IPv4 UDP from a source port.
fn rule(port: u16, queue: u32) -> QueueRule {
    QueueRule {
        name: format!("port-{port}"),
        queue,
        is_ipv6: false,
        protocol: 17,
        source: None,
        destination: None,
        source_port: Some(port),
        destination_port: None,
    }
}
