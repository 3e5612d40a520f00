//! Gives each interface the HTB classes of the Shape rules that select it.

use std::collections::BTreeSet;

use sluice_problem::Reason;
use sluice_tc::{ShapeClass, Tc};

use super::findings::Findings;
use super::node::Node;

const _: () = assert!(sluice_tc::HANDLE as u32 == sluice_abi::SHAPER_HANDLE as u32);

/// Sets the classes of every interface. `shaped` holds the interfaces that may have Sluice's qdisc.
pub async fn sync(tc: &Tc, node: &Node<'_>, shaped: &mut BTreeSet<u32>, findings: &mut Findings) {
    let before = std::mem::take(shaped);
    for interface in node.interfaces {
        // A shape's position in the plan, counted from 1, is the minor number of its class.
        let numbered = (1u16..).zip(&node.steering().shapes);
        let shapes: Vec<_> = numbered.filter(|(_, shape)| node.selects(shape.filter, interface)).collect();
        if shapes.is_empty() && !before.contains(&interface.ifindex) {
            continue;
        }

        let classes = shapes.iter().map(|(minor, shape)| ShapeClass {
            minor: *minor,
            bytes_per_second: shape.bytes_per_second,
            queue_bytes: shape.queue_bytes,
        });
        let result = tc.set_shaping(interface.ifindex, &classes.collect::<Vec<_>>()).await;
        if !shapes.is_empty() || result.is_err() {
            shaped.insert(interface.ifindex);
        }

        let Err(error) = result else { continue };
        if shapes.is_empty() {
            tracing::warn!(interface = interface.name, %error, "cannot remove the qdisc");
        }
        for (_, shape) in shapes {
            findings.reject(node.filter(shape.filter), &interface.name, Reason::ShapingRefused, &error);
        }
    }
}
