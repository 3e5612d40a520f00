use kube::KubeSchema;
use serde::{Deserialize, Serialize};

const MAX_MARK: u32 = u32::MAX;

/// The packet mark (skb mark) to set, which is `meta mark` in nftables and `fwmark` in routing rules. Bits outside the mask
/// stay unchanged. Later rules can mark the packet again.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("!has(self.mask) || self.value <= self.mask")
    .message("value has bits outside mask: write a mask that covers it"))]
pub struct Mark {
    /// The bits to set. They must be within mask.
    #[schemars(range(max = "MAX_MARK"))]
    pub value: u32,
    /// The bits of the mark that the rule changes. Default: all, 4294967295.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_MARK"))]
    pub mask: Option<u32>,
}
