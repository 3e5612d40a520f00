//! Tells the data plane from which MAC addresses it may send challenges.

use sluice_datapath::{LinkMode, ReplySource, challenging_filters};
use sluice_netdev::FdbEntry;

use super::Engine;
use crate::host::node_facts::{mode, own_programs};
use crate::host::reply_sources::reply_sources;

#[derive(Default)]
pub(super) struct Replies {
    /// `None` once the node's facts are newer.
    pub fdb: Option<Vec<FdbEntry>>,
    written: Option<Vec<ReplySource>>,
}

impl Engine {
    pub(super) async fn sync_reply_sources(&mut self) {
        let programs = own_programs(self.applied.applied());
        if programs.is_empty() || challenging_filters(&self.applied.plan).is_empty() {
            return;
        }
        if self.replies.fdb.is_none() {
            let read = self.netlink.fdb().await;
            self.replies.fdb = read
                .inspect_err(|error| tracing::warn!(%error, "cannot read the MAC addresses of guests"))
                .ok();
        }
        let (facts, fdb) = (&self.facts, self.replies.fdb.as_deref().unwrap_or_default());
        let of_each = programs.iter().filter_map(|(index, own)| {
            Some(reply_sources(facts.nic(*index)?, own.mode == mode(LinkMode::Native), facts, fdb))
        });
        // If the table overflows, one interface's guests must not displace another's own address.
        let mut ranked: Vec<(usize, ReplySource)> =
            of_each.flat_map(|sources| sources.into_iter().enumerate()).collect();
        ranked.sort_unstable();
        let sources: Vec<ReplySource> = ranked.into_iter().map(|(_, source)| source).collect();
        if self.replies.written.as_ref() == Some(&sources) {
            return;
        }
        let written = self
            .datapath
            .call(move |datapath| datapath.reply_limits().set_sources(&sources).map(|()| sources));
        match written.await.and_then(|written| Ok(written?)) {
            Ok(sources) => self.replies.written = Some(sources),
            Err(error) => tracing::error!(%error, "cannot write the MAC addresses for challenges"),
        }
    }
}
