//! Counts the packets that reach a node's nftables with a mark.

use anyhow::Context;
use sluice_testkit::netns::Netns;

use crate::harness::cluster::output;

const TABLE: &str = "table inet probe {
    chain first { type filter hook prerouting priority -300; meta mark and 0xff == 0x10 counter; }
}";

/// An nftables rule that counts the packets with the mark 0x10/0xff.
pub struct MarkCounter<'n>(&'n Netns);

impl MarkCounter<'_> {
    pub fn install(netns: &Netns) -> anyhow::Result<MarkCounter<'_>> {
        output(netns.command("nft").arg(TABLE))?;
        Ok(MarkCounter(netns))
    }

    pub fn packets(&self) -> anyhow::Result<u64> {
        let table = output(self.0.command("nft").args(["list", "table", "inet", "probe"]))?;
        let count = table.split_whitespace().skip_while(|word| *word != "packets").nth(1);
        Ok(count.with_context(|| format!("no counter in {table}"))?.parse()?)
    }
}
