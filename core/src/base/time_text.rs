//! Times as text, in URLs and on the command line.

use std::time::Duration;

const UNITS: [(&str, Duration); 5] = [
    ("ms", Duration::from_millis(1)),
    ("s", Duration::from_secs(1)),
    ("m", Duration::from_secs(60)),
    ("h", Duration::from_secs(3600)),
    ("d", Duration::from_hours(24)),
];
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Reads a time such as `1.5h` or `1h30m`, and rounds it down to whole nanoseconds. Returns `None`
/// if a unit is missing or unknown. The units must descend, as `1m30m` is a typo.
pub fn parse_time(text: &str) -> Option<Duration> {
    let is_letter = |letter: char| letter.is_ascii_alphabetic();
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut sum = Duration::ZERO;
    let mut last_unit = Duration::MAX;
    loop {
        let (number, tail) = rest.split_at(rest.find(is_letter)?);
        rest = tail.trim_start_matches(is_letter);
        let name = &tail[..tail.len() - rest.len()];
        let &(_, unit) = UNITS.iter().find(|&&(known, unit)| known == name && unit < last_unit)?;
        sum = sum.checked_add(multiply(number, unit)?)?;
        last_unit = unit;
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// Multiplies a unit by a decimal number. The parser of `f64` would add 20 kB to the smaller
/// WebAssembly module.
fn multiply(number: &str, unit: Duration) -> Option<Duration> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let times_unit = |digit: char| Some(u128::from(digit.to_digit(10)?) * unit.as_nanos());
    let whole = whole
        .chars()
        .try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(times_unit(digit)?))?;
    let fraction =
        fraction.chars().try_rfold(0, |sum, digit| Some((sum + times_unit(digit)?) / 10))?;
    let nanos = whole.checked_add(fraction)?;
    let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds, u32::try_from(nanos % NANOS_PER_SECOND).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_decimal_and_has_any_number_of_digits() {
        let third = format!("0.{}s", "3".repeat(50));
        let times = ["0.25ms", ".5s", "+5.s", "1.1h", &third].map(|text| parse_time(text).unwrap());
        let nanos = [250_000, 500_000_000, 5_000_000_000, 3_960_000_000_000, 333_333_333];
        assert_eq!(times, nanos.map(Duration::from_nanos));
        for text in ["5", ".s", "1.2.3s", "1.+5s", "++1s", "1m+1s", "1e3s", "1,5s"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
