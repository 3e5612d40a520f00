//! Renders the clients' results.

use super::{Figures, Kind, Served};
use crate::report::Table;

/// Returns one table for TCP clients and one for UDP clients.
pub fn tables(figures: &[Figures]) -> [Table; 2] {
    let first_udp = Kind::OldUdp as usize;
    [0..first_udp, first_udp..Kind::ALL.len()].map(|kinds| {
        let row = |one: &Figures| {
            let load = [
                one.load.clone(),
                format!("{:.1}", one.packets_per_second / 1e6),
                format!("{:.2} %", one.share_dropped * 100.0),
            ];
            load.into_iter().chain(one.clients[kinds.clone()].iter().map(cell)).collect()
        };
        let heads = ["load", "Mpps", "dropped"]
            .into_iter()
            .chain(Kind::ALL[kinds.clone()].iter().map(|kind| kind.name()));
        Table { heads: heads.collect(), rows: figures.iter().map(row).collect() }
    })
}

fn cell(served: &Served) -> String {
    if served.share == 0.0 {
        "0 %".to_owned()
    } else {
        format!("{:.1} %, {:.1} s", served.share * 100.0, served.seconds)
    }
}
