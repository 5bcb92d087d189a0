//! Times as text, in URLs and on the command line.

use std::time::Duration;

/// The units, with their lengths in ms.
const UNITS: [(&str, u32); 5] =
    [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Splits a time such as `1.5h` or `1h30m` into its numbers, each with the length of its unit in ms.
/// Returns `None` if a unit is missing or unknown. The units must descend, as `1m30m` is a typo.
pub fn split_time(mut text: &str) -> Option<Vec<(&str, u32)>> {
    let mut parts: Vec<(&str, u32)> = Vec::new();
    loop {
        let (number, rest) = text.split_at(text.find(|letter: char| letter.is_ascii_alphabetic())?);
        text = rest.trim_start_matches(|letter: char| letter.is_ascii_alphabetic());
        let unit = &rest[..rest.len() - text.len()];
        let (_, unit_ms) = *UNITS.iter().find(|(name, _)| *name == unit)?;
        if parts.last().is_some_and(|(_, last)| *last <= unit_ms || number.starts_with(['+', '-']))
        {
            return None;
        }
        parts.push((number, unit_ms));
        if text.is_empty() {
            return Some(parts);
        }
    }
}

/// Reads a time that has units, and rounds each part down to whole ms.
pub(crate) fn parse_time_with_unit(text: &str) -> Option<Duration> {
    let add = |sum: u64, (number, unit_ms)| sum.checked_add(parse_ms(number, unit_ms)?);
    split_time(text)?.into_iter().try_fold(0, add).map(Duration::from_millis)
}

/// Converts a number of units to ms. The parser of `f64` would add 20 kB to the smaller WebAssembly
/// module.
fn parse_ms(number: &str, unit_ms: u32) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 =
        [whole, fraction].concat().parse().ok().filter(|_| !fraction.contains('+'))?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(unit_ms.into())? / divisor).ok()
}
