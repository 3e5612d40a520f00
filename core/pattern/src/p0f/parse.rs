//! Parses a signature as it appears in p0f.fp or in p0f's `raw_sig` output.

use std::collections::BTreeSet;

use sluice_policy::pattern::{P0fLayout, P0fQuirk, P0fSignature, P0fTtl, P0fVersion, P0fWindow};

use super::span::{Parsed, Span};
use super::{observe, options};
use crate::PatternError;

/// The maximum length of a signature, in bytes. The longest that p0f can print has about 220.
pub const MAX_LENGTH: usize = 256;
/// p0f's limit on the factor in `mss*n` and `mtu*n`.
const MAX_FACTOR: u16 = 1000;
const FORMAT: &str = "ver:ittl:olen:mss:wsize,scale:olayout:quirks:pclass";
const EXAMPLE: &str = "*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0";

/// # Errors
/// Returns the first field that is malformed or has a value that no SYN can have.
pub fn parse(text: &str) -> Result<P0fSignature, PatternError> {
    let [version, ttl, ip_options, mss, window_and_scale, layout, quirks, payload] = fields(text)?;
    let version = parse_version(version)?;
    let ttl = parse_ttl(ttl)?;
    let ip_options_length = parse_ip_options(ip_options, version)?;
    let mss = mss.number_or_any("the MSS", 0..=u16::MAX)?;
    let Some((window, scale)) = window_and_scale.split_once(',') else {
        return window_and_scale.fail("the window has no scale; write both, such as `8192,0` or `mss*20,*`");
    };
    let signature = P0fSignature {
        version,
        ttl,
        ip_options_length,
        mss,
        window: parse_window(window)?,
        scale: scale.number_or_any("the window scale", 0..=u8::MAX)?,
        layout: parse_layout(layout)?,
        quirks: parse_quirks(quirks, version)?,
        has_payload: parse_payload(payload)?,
    };
    match options::fixed_length(&signature.layout) {
        Some(length) if !is_options_length(length) && !signature.quirks.contains(&P0fQuirk::BadOptions) => {
            layout.fail(format!(
                "these options take {length} bytes, but TCP options take a multiple of 4 up to 40; \
                 copy the whole layout from p0f, including `nop` and `eol+n`"
            ))
        }
        _ => Ok(signature),
    }
}

fn is_options_length(bytes: usize) -> bool {
    bytes.is_multiple_of(4) && bytes <= options::MAX_BYTES.into()
}

fn fields(text: &str) -> Parsed<[Span<'_>; 8]> {
    let whole = Span::new(text);
    if text.len() > MAX_LENGTH {
        let message =
            format!("the signature is longer than {MAX_LENGTH} bytes; give each signature its own list item");
        return Err(PatternError::at(text, MAX_LENGTH, message));
    }
    if let Some((key, _)) = whole.split_once('=') {
        return whole
            .fail(format!("`{}=` is not part of a signature; keep only the text after it", key.text));
    }
    if is_version_2(text) {
        return whole.fail(format!(
            "this is a signature of p0f version 2; use the `raw_sig` that version 3 prints, such as `{EXAMPLE}`"
        ));
    }
    if let Some(space) = text.find(char::is_whitespace) {
        return whole.after(space).fail("a signature has no white space; remove it");
    }
    // The error points at the first surplus field, or at the end if fields are missing.
    whole.split(':').try_into().or_else(|fields: Vec<Span>| {
        let place = fields.get(8).copied().unwrap_or(whole.after(text.len()));
        place.fail(format!(
            "a signature has 8 fields, not {}; write `{FORMAT}`, such as `{EXAMPLE}`",
            fields.len()
        ))
    })
}

/// Version 2 has `window:ttl:df:size:options:quirks`, which the system's name and details may follow.
fn is_version_2(text: &str) -> bool {
    let fields: Vec<&str> = text.split(':').collect();
    let has_version_2_fields = matches!(fields[..], [_, _, "0" | "1", _, options, _, ..] if options.starts_with(['M', 'N', 'W', 'S', 'T', 'E', '.']));
    let ends_like_version_3 = matches!(fields[..], [_, _, _, _, _, _, _, "0" | "+" | "*"]);
    has_version_2_fields && !ends_like_version_3
}

fn parse_version(field: Span) -> Parsed<Option<P0fVersion>> {
    match field.text {
        "4" => Ok(Some(P0fVersion::V4)),
        "6" => Ok(Some(P0fVersion::V6)),
        "*" => Ok(None),
        other => field.fail(format!("`{other}` is not an IP version; write `4`, `6` or `*`")),
    }
}

fn parse_ttl(field: Span) -> Parsed<P0fTtl> {
    if field.text == "*" {
        return field.fail("the TTL has no wildcard; write `255-` for any TTL");
    }
    if let Some(max) = field.strip_suffix("-") {
        return max.number("the TTL", 1..=u8::MAX).map(P0fTtl::AtMost);
    }
    let Some((observed, distance)) = field.split_once('+') else {
        return field.number("the TTL", 1..=u8::MAX).map(P0fTtl::Initial);
    };
    let observed = observed.number("the TTL", 0..=u8::MAX)?;
    if distance.text == "?" {
        return Ok(P0fTtl::AtMost(observe::initial_ttl(observed)));
    }
    // The initial TTL must be from 1 to 255.
    let min_distance = if observed == 0 { 1 } else { 0 };
    let distances = min_distance..=u8::MAX - observed;
    Ok(P0fTtl::Initial(observed + distance.number("the distance for this TTL", distances)?))
}

fn parse_ip_options(field: Span, version: Option<P0fVersion>) -> Parsed<u8> {
    match field.number("the length of the IP options", 0..=options::MAX_BYTES)? {
        1.. if version == Some(P0fVersion::V6) => {
            field.fail("IPv6 extension headers are not counted; write `0`")
        }
        length if is_options_length(length.into()) => Ok(length),
        length => {
            field.fail(format!("IP options cannot take {length} bytes; write a multiple of 4, usually `0`"))
        }
    }
}

fn parse_window(field: Span) -> Parsed<P0fWindow> {
    if let Some(divisor) = field.strip_prefix("%") {
        divisor.number("the window's divisor", 2..=u16::MAX).map(P0fWindow::DivisibleBy)
    } else if let Some(factor) = field.strip_prefix("mss*") {
        factor.number("the factor", 1..=MAX_FACTOR).map(P0fWindow::MssTimes)
    } else if let Some(factor) = field.strip_prefix("mtu*") {
        factor.number("the factor", 1..=MAX_FACTOR).map(P0fWindow::MtuTimes)
    } else if let Ok(size) = field.number_or_any("the window", 0..=u16::MAX) {
        Ok(size.map_or(P0fWindow::Any, P0fWindow::Exactly))
    } else {
        let forms = "a number up to 65535, `mss*n`, `mtu*n`, `%n` or `*`";
        field.fail(format!("`{}` is not a window size; write {forms}", field.text))
    }
}

fn parse_layout(field: Span) -> Parsed<P0fLayout> {
    let mut layout = P0fLayout::default();
    for option in field.list() {
        if layout.padding.is_some() {
            return option.fail("an option follows `eol+n`; remove it, and count its bytes in `n`");
        }
        if layout.kinds.len() == P0fLayout::MAX_OPTIONS {
            let max = P0fLayout::MAX_OPTIONS;
            return option
                .fail(format!("p0f reads only {max} options; remove the rest and add the quirk `bad`"));
        }
        match option.strip_prefix("eol+") {
            Some(padding) => {
                layout.padding = Some(padding.number("the padding", 0..=options::MAX_BYTES - 1)?)
            }
            None => layout.kinds.push(parse_kind(option)?),
        }
    }
    Ok(layout)
}

fn parse_kind(option: Span) -> Parsed<u8> {
    if let Some(kind) = option.strip_prefix("?") {
        return kind.number("the option kind", 1..=u8::MAX);
    }
    match P0fLayout::NAMES.iter().find(|(_, name)| *name == option.text) {
        Some((kind, _)) => Ok(*kind),
        None => option.fail(format!(
            "`{}` is not a TCP option; write mss, ws, sok, sack, ts, nop, eol+n, or ?n for the kind n",
            option.text
        )),
    }
}

fn parse_quirks(field: Span, version: Option<P0fVersion>) -> Parsed<BTreeSet<P0fQuirk>> {
    use P0fQuirk::{DontFragment, FlowLabel, NonZeroId, ReservedFlag, ZeroId};
    let parse_quirk = |item: Span| {
        let name = item.text;
        let quirk = P0fQuirk::NAMES.iter().find(|(_, known)| *known == name).map(|(quirk, _)| *quirk);
        match (quirk, version) {
            (Some(DontFragment | NonZeroId | ZeroId | ReservedFlag), Some(P0fVersion::V6))
            | (Some(FlowLabel), Some(P0fVersion::V4)) => {
                item.fail(format!("this IP version has no quirk `{name}`; remove it, or change the version"))
            }
            (Some(quirk), _) => Ok(quirk),
            (None, _) if name == "ack-" => item.fail(
                "`ack-` needs the ACK flag, but only SYNs without it match; use a [tcp:request] signature",
            ),
            (None, _) => {
                let names = P0fQuirk::NAMES.map(|(_, name)| name).join(", ");
                item.fail(format!("`{name}` is not a quirk; write one of {names}"))
            }
        }
    };
    field.list().into_iter().map(parse_quirk).collect()
}

fn parse_payload(field: Span) -> Parsed<Option<bool>> {
    match field.text {
        "0" => Ok(Some(false)),
        "+" => Ok(Some(true)),
        "*" => Ok(None),
        other => {
            field.fail(format!("`{other}` is not a payload class; write `0` for none, `+` for some or `*`"))
        }
    }
}
