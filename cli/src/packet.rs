//! Builds a packet from a description such as `eth / ip src=192.0.2.1 / tcp dport=443 flags=S`.
//!
//! ```text
//! packet = layer { "/" layer }
//! layer  = name { word }
//! word   = key "=" value | hex digits (of payload)
//! ```
//!
//! Layers are built from the inside out, so lengths, types and next headers are correct unless the description overrides
//! them. Transport checksums are left zero, because Sluice does not verify them.

mod dns;
mod extension;
mod inner;
mod ip;
mod layer;
mod link;
mod tcp_options;
mod text;
mod transport;

use inner::Inner;
use layer::Layer;

/// The names of all layers, from outermost to innermost.
const LAYER_NAMES: [&str; 21] = [
    "eth", "vlan", "arp", "ip", "ip6", "hbh", "dest", "routing", "frag", "ah", "tcp", "udp", "udplite",
    "sctp", "dccp", "icmp", "icmp6", "gre", "esp", "dns", "payload",
];

/// Builds an Ethernet frame. The description may omit the `eth` layer.
///
/// # Errors
/// The description is invalid. The message names the layer, the problem and the fix.
pub fn frame(description: &str) -> Result<Vec<u8>, String> {
    let mut layers = text::layers(description)?;
    if layers.first().is_none_or(|layer| layer.name != "eth") {
        layers.insert(0, Layer::new("eth"));
    }
    let mut inner = Inner::default();
    for (index, layer) in layers.into_iter().enumerate().rev() {
        let name = layer.name.clone();
        if name == "eth" && index > 0 {
            return Err("eth must be the first layer and appear once: remove the other one".to_owned());
        }
        inner = build(layer, inner).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(inner.bytes)
}

fn build(mut layer: Layer, inner: Inner) -> Result<Inner, String> {
    let name = layer.name.clone();
    let mut built = match name.as_str() {
        "eth" => link::ethernet(&mut layer, &inner)?,
        "vlan" => link::vlan(&mut layer, &inner)?,
        "arp" => link::arp(&mut layer, &inner)?,
        "ip" => ip::v4(&mut layer, &inner)?,
        "ip6" => ip::v6(&mut layer, &inner)?,
        "hbh" | "dest" | "routing" | "frag" | "ah" => extension::header(&mut layer, &inner)?,
        "tcp" => transport::tcp(&mut layer, &inner)?,
        "udp" => transport::udp(&mut layer, &inner)?,
        "udplite" | "sctp" | "dccp" => transport::ports_only(&mut layer, &inner)?,
        "icmp" | "icmp6" => transport::icmp(&mut layer, &inner)?,
        "gre" => transport::gre(&mut layer, &inner)?,
        "esp" => transport::esp(&mut layer, &inner)?,
        "dns" => dns::message(&mut layer, &inner)?,
        "payload" => transport::payload(&mut layer, &inner)?,
        other => return Err(layer::unknown("no such layer", other, &LAYER_NAMES)),
    };

    if inner.name == "dns" && name != "udp" {
        return Err("dns cannot follow it: write udp / dns".to_owned());
    }
    layer.finish()?;
    built.name = name;
    Ok(built)
}

#[cfg(test)]
mod tests;
