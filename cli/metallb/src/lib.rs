//! Converts MetalLB's configuration to XdpAddressPools and XdpBgpPeers, and lists the differences.
//!
//! Each field of a MetalLB object's `spec` is converted or gets a [`Note`]. No result contains a password.

mod addresses;
mod advertisement;
mod announcement;
mod attributes;
mod exclusion;
mod field;
mod input;
mod object;
mod password;
mod peer;
mod pool;
mod report;
mod selector;
mod service;
mod timers;

use report::Result;

pub use input::{Input, RESOURCES};
pub use report::{Error, Import, Note};

/// Converts the objects. Suggested commands use `namespace` as Sluice's namespace.
///
/// # Errors
/// The first invalid field, or an input without pools and peers.
pub fn convert(input: Input, namespace: &str) -> Result<Import> {
    input.check()?;
    let mut pools = pool::read_all(&input)?;
    let peers = peer::read_all(&input)?;
    let advertisements = advertisement::read_all(&input, &pools)?;
    service::check_all(&input, &mut pools)?;

    let mut objects = Vec::new();
    for (pool, pool_advertisements) in pools.iter().zip(advertisement::by_pool(&advertisements, &pools)) {
        let mut spec = pool.spec.clone();
        announcement::add(&mut spec, pool, &pool_advertisements, &peers, &input.exclusion);
        objects.push(pool.object.converted("XdpAddressPool", spec));
    }
    for peer in &peers {
        let mut spec = peer.spec.clone();
        attributes::add(&mut spec, peer, &advertisements, &pools);
        objects.push(peer.object.converted("XdpBgpPeer", spec));
    }
    let mut notes = input.take_notes();
    if !pools.is_empty() {
        notes.extend(input.exclusion.note());
    }
    let passwords =
        peers.iter().filter_map(|peer| Some((peer.object.new_name(), peer.password_source.as_ref()?)));
    notes.extend(password::note(passwords, namespace));
    Ok(Import { objects, notes })
}
