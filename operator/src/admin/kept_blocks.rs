//! Lists the blocks that nodes keep from a lost store. They are in no XdpAddressSet, so only the operator knows them.

use std::collections::BTreeMap;

use sluice_address_set::AddressSet;
use sluice_proto::v1::KeptBlock;

use crate::takeover::KeptByNode;

/// Returns the kept blocks that overlap `selected`, in the order of their addresses.
pub fn overlapping(kept: &KeptByNode, selected: &AddressSet) -> Vec<KeptBlock> {
    let mut nodes_by_block = BTreeMap::<_, Vec<String>>::new();
    for (node, objects) in kept {
        for block in objects.blocks.entries().filter(|(prefix, _)| selected.overlap(*prefix).is_some()) {
            nodes_by_block.entry(block).or_default().push(node.clone());
        }
    }
    let blocks = nodes_by_block.into_iter();
    blocks
        .map(|((prefix, expires), nodes)| KeptBlock { prefix: prefix.to_string(), expires, nodes })
        .collect()
}
