//! Times on the command line: `30s`, `1h30m`, `500ms`, or a number of seconds.

use std::ops::RangeInclusive;
use std::time::Duration;

pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let has_unit = text.contains(|letter: char| letter.is_ascii_alphabetic());
    let unit = if has_unit { "" } else { "s" };
    fencelock::parse_time(&format!("{text}{unit}")).ok_or_else(|| {
        format!("{text:?} is not a time; write 30s, 5m, 1h30m, 500ms, or a number of seconds")
    })
}

/// Parses `--server-timeout`. The engine checks the same range, but its error would use the
/// library's name for the option.
pub(crate) fn parse_server_timeout(text: &str) -> Result<Duration, String> {
    let range = Duration::from_nanos(1)..=Duration::from_secs(3600);
    parse_within(text, &range, "give a time above 0 and up to 1h")
}

/// Parses `--once-every`. The range is checked here, as the engine gets only half of the period,
/// and its error would state limits that are half of this option's.
pub(crate) fn parse_once_every(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(100)..=Duration::from_hours(732 * 24);
    parse_within(text, &range, "give the time from one run to the next: 100ms to 732d")
}

fn parse_within(
    text: &str,
    range: &RangeInclusive<Duration>,
    advice: &str,
) -> Result<Duration, String> {
    let time = parse(text)?;
    if range.contains(&time) { Ok(time) } else { Err(advice.to_owned()) }
}

/// Formats a duration for people, rounded down to a suitable unit.
pub(crate) fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        seconds @ 1..=119 => format!("{seconds} s"),
        seconds @ 120..=7199 => format!("{} min", seconds / 60),
        seconds @ 7200..=172_799 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Formats a duration in seconds without rounding, for a setting that is compared with another.
pub(crate) fn format_exact(time: Duration) -> String {
    let seconds = format!("{}.{:09}", time.as_secs(), time.subsec_nanos());
    format!("{} s", seconds.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats a setting without rounding, in the largest unit that divides it.
pub(crate) fn format_setting(time: Duration) -> String {
    let ms = time.as_millis();
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000)];
    let unit = units.into_iter().find(|(_, length)| ms > 0 && ms.is_multiple_of(*length));
    unit.map_or_else(|| format_exact(time), |(name, length)| format!("{} {name}", ms / length))
}

/// As [`format_duration`], for the time of a request, which is often less than 1 ms.
pub(crate) fn format_latency(time: Duration) -> String {
    if time < Duration::from_millis(10) {
        return format!("{:.2} ms", time.as_secs_f64() * 1000.0);
    }
    format_duration(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_durations_keep_their_fraction() {
        let shown = [0, 500, 1_140, 30_000].map(|ms| format_exact(Duration::from_millis(ms)));
        assert_eq!(shown, ["0 s", "0.5 s", "1.14 s", "30 s"]);
    }

    #[test]
    fn settings_are_not_rounded() {
        let shown = ["1500ms", "150s", "150m", "1h", "60h", "7d"]
            .map(|text| format_setting(parse(text).unwrap()));
        assert_eq!(shown, ["1.5 s", "150 s", "150 min", "1 h", "60 h", "7 d"]);
    }

    #[test]
    fn a_time_may_combine_units() {
        let ms = ["1h30m", "2m0.5s", "1d12h", "1h0m0s", "1s500ms"]
            .map(|text| parse(text).unwrap().as_millis());
        assert_eq!(ms, [5_400_000, 120_500, 129_600_000, 3_600_000, 1_500]);
        for text in ["1h30", "1m30m", "30m1h", "1h-30m", "1hm", "200000000000000d4000000000000000h"]
        {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn durations_parse_with_and_without_units() {
        let ms = |text| parse(text).map(|time| time.as_millis());
        assert_eq!(
            ["30s", "5", "0.5", "500ms", "2h", "1d"].map(|text| ms(text).unwrap()),
            [30_000, 5_000, 500, 500, 7_200_000, 86_400_000]
        );
        for text in ["", "s", "5 s", "-1", "5y", "inf", "NaN"] {
            assert!(ms(text).is_err(), "{text:?}");
        }
    }
}
