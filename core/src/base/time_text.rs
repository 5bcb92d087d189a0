//! Times as text, in URLs and on the command line.

use std::time::Duration;

/// The units, with their lengths in ms.
const UNITS: [(&str, u32); 6] =
    [("ms", 1), ("s", 1000), ("", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Splits a time such as `1.5h` into its number and the length of its unit in ms. A number alone
/// means seconds. Returns `None` for an unknown unit.
pub fn split_time_unit(text: &str) -> Option<(&str, u32)> {
    let end = text.find(|letter: char| letter.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    UNITS.iter().find(|(name, _)| *name == unit).map(|(_, ms)| (number, *ms))
}

/// Reads a time that has a unit, and rounds it down to whole ms. The parser of `f64` would add 20 kB
/// to the smaller WebAssembly module.
pub(crate) fn parse_time_with_unit(text: &str) -> Option<Duration> {
    let (number, unit_ms) = split_time_unit(text).filter(|(number, _)| *number != text)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 =
        [whole, fraction].concat().parse().ok().filter(|_| !fraction.contains('+'))?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(unit_ms.into())? / divisor).ok().map(Duration::from_millis)
}
