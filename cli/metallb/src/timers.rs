//! Converts hold times and BFDProfiles.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Input;
use crate::field::Field;
use crate::report::Result;

/// MetalLB's default. A router with a minimum hold time may reject Sluice's 9 s.
const DEFAULT_HOLD_SECONDS: u32 = 90;
const MIN_HOLD_SECONDS: u32 = 3;
const MAX_HOLD_SECONDS: u32 = 3600;
const KEEPALIVES_PER_HOLD_TIME: u32 = 3;
const DEFAULT_BFD_MULTIPLIER: u32 = 3;
const DEFAULT_BFD_MILLISECONDS: u32 = 300;
const MIN_BFD_MILLISECONDS: u32 = 50;

/// The `bfd` field of an XdpBgpPeer, by profile name.
pub type Profiles<'a> = BTreeMap<&'a str, Value>;

/// Returns the hold time of a BGPPeer. Without `holdTime`, MetalLB uses three times `keepaliveTime`.
pub fn hold_time(spec: &Field) -> Result<String> {
    let hold_field = spec.get("holdTime")?;
    let keepalive_field = spec.get("keepaliveTime")?;
    let keepalive = duration(&keepalive_field)?;
    let configured =
        duration(&hold_field)?.or(keepalive.map(|seconds| seconds * f64::from(KEEPALIVES_PER_HOLD_TIME)));
    // BGP carries whole seconds.
    let wanted = configured.map_or(DEFAULT_HOLD_SECONDS, |seconds| seconds as u32);
    let allowed = wanted.clamp(MIN_HOLD_SECONDS, MAX_HOLD_SECONDS);
    if allowed != wanted {
        hold_field.note(
            &format!("Sluice allows 3s to 1h, and uses {allowed}s"),
            "check that the router accepts it",
        );
    }
    if keepalive.is_some_and(|seconds| seconds as u32 != allowed / KEEPALIVES_PER_HOLD_TIME) {
        keepalive_field
            .note("Sluice sends a keepalive after a third of the hold time", "adjust holdTime if necessary");
    }
    Ok(format!("{allowed}s"))
}

/// Returns the seconds of a duration that is set and not zero.
fn duration(field: &Field) -> Result<Option<f64>> {
    let duration = field.optional(|field| field.parse("a duration such as 90s or 1m30s", seconds))?;
    Ok(duration.filter(|seconds| *seconds > 0.0))
}

/// Parses a Go duration.
fn seconds(text: &str) -> Option<f64> {
    Some(sluice_crds::Duration::from(text).to_std()?.as_secs_f64())
}

pub fn bfd_profiles(input: &Input) -> Result<Profiles<'_>> {
    let mut profiles = Profiles::new();
    for object in input.of_kind("BFDProfile") {
        profiles.insert(object.name.as_str(), bfd(&object.spec()?)?);
    }
    Ok(profiles)
}

fn bfd(spec: &Field) -> Result<Value> {
    for key in ["echoMode", "echoInterval"] {
        spec.get(key)?
            .note_if_enabled("Sluice has no BFD echo mode", "check that bfd.interval is short enough");
    }
    spec.get("passiveMode")?
        .note_if_enabled("Sluice always starts the BFD session", "let the router accept it");
    spec.get("minimumTtl")?
        .note_if_enabled("Sluice has no such setting", "filter multihop BFD in the network");
    let receive_field = spec.get("receiveInterval")?;
    let transmit_field = spec.get("transmitInterval")?;
    let receive_ms = bfd_interval_ms(&receive_field)?;
    let transmit_ms = bfd_interval_ms(&transmit_field)?;
    let interval = receive_ms.max(transmit_ms).max(MIN_BFD_MILLISECONDS);
    for (field, configured_ms) in [(receive_field, receive_ms), (transmit_field, transmit_ms)] {
        if configured_ms != interval {
            let difference = format!(
                "Sluice has one interval of at least {MIN_BFD_MILLISECONDS}ms for both directions, and uses {interval}ms"
            );
            field.note(&difference, "check that it is short enough");
        }
    }
    let multiplier = spec.get("detectMultiplier")?.number(2..=255)?.unwrap_or(DEFAULT_BFD_MULTIPLIER);
    Ok(json!({"interval": format!("{interval}ms"), "multiplier": multiplier}))
}

fn bfd_interval_ms(field: &Field) -> Result<u32> {
    Ok(field.number(10..=60_000)?.unwrap_or(DEFAULT_BFD_MILLISECONDS))
}
