//! Parses TCP options, which have the names that p0f signatures use: `mss:1460,sok,ts,nop,ws:7`.

use super::layer::{hex, integer};

/// The kinds of options.
const END_OF_LIST: u8 = 0;
const NO_OPERATION: u8 = 1;
const MAX_SEGMENT_SIZE: u8 = 2;
const WINDOW_SCALE: u8 = 3;
const SACK_PERMITTED: u8 = 4;
const TIMESTAMPS: u8 = 8;

/// Each item of the list is a named option or hexadecimal bytes.
pub fn parse(text: &str) -> Result<Vec<u8>, String> {
    let options: Result<Vec<Vec<u8>>, String> = text.split(',').map(option).collect();
    Ok(options?.concat())
}

/// Encodes one option as its kind, its total length and its value. `eol` and `nop` have only a kind.
fn option(text: &str) -> Result<Vec<u8>, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let timestamps = |value: u32, echoed: u32| {
        [&[TIMESTAMPS, 10][..], &value.to_be_bytes(), &echoed.to_be_bytes()].concat()
    };
    Ok(match parts[..] {
        ["eol"] => vec![END_OF_LIST],
        ["nop"] => vec![NO_OPERATION],
        ["mss", size] => [[MAX_SEGMENT_SIZE, 4], number::<u16>(size)?.to_be_bytes()].concat(),
        ["ws", scale] => vec![WINDOW_SCALE, 3, number(scale)?],
        ["sok"] => vec![SACK_PERMITTED, 2],
        ["ts"] => timestamps(1, 0),
        ["ts", value] => timestamps(number(value)?, 0),
        ["ts", value, echoed] => timestamps(number(value)?, number(echoed)?),
        _ => hex(text).map_err(|_| {
            format!(
                "has the unknown option \"{text}\": write mss:SIZE, ws:SCALE, sok, ts, ts:OWN:ECHOED, nop, eol, or two \
                 hexadecimal digits per byte"
            )
        })?,
    })
}

fn number<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let highest = (1u64 << (8 * size_of::<T>())) - 1;
    let number = integer(text).ok().and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| format!("has the invalid value \"{text}\": write a number from 0 to {highest}"))
}
