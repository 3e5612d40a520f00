//! The interfaces of the filter behind `kubectl sluice block`.

use std::borrow::Cow;

use crate::{BLOCK_LIST, Filter, Interfaces};

impl Filter {
    /// Returns the interfaces on which the filter runs.
    ///
    /// A stored block filter may have the selector `defaultRoute`, with patterns for the other interfaces that existed at the
    /// first block. That stands for every outward interface. The command never wrote names, so those are a user's choice.
    pub fn selected_interfaces(&self) -> Cow<'_, Interfaces> {
        let is_block_filter = self.object.kind == "XdpFilter" && self.object.name == BLOCK_LIST;
        if is_block_filter && self.interfaces.default_route && self.interfaces.names.is_empty() {
            return Cow::Owned(Interfaces { outward: true, ..self.interfaces.clone() });
        }
        Cow::Borrowed(&self.interfaces)
    }
}
