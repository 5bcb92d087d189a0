//! Buffers measurements until a binding collects them. The engine never calls into an interpreter,
//! and a binding may collect rarely, so the buffer's size is bounded.

use std::sync::Arc;

use super::{Instrument, Key, Kind, Measurement, Subject, as_value};
use crate::base::error::LossReason;

/// The maximum number of distinct groups. A group for each lock would flood the metrics server.
const MAX_GROUPS: usize = 100;
/// The group that replaces all groups beyond the maximum.
const OVERFLOW_GROUP: &str = "other";
/// The most values buffered per histogram. Each costs the binding a call to its metrics library.
const MAX_VALUES: usize = 2000;

/// The measurements of one instrument that have the same attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    pub(super) key: Key,
    pub(super) billionths: Vec<i64>,
}

impl Series {
    /// The instrument that was measured.
    pub fn instrument(&self) -> Instrument {
        self.key.instrument
    }

    /// The names and values of the series' attributes.
    pub fn attributes(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.key.attributes()
    }

    /// A counter has one value, its growth since the last take. A level has one, its present height. A histogram has
    /// its values since the last take, or a random 2,000 of them.
    pub fn values(&self) -> impl Iterator<Item = f64> {
        self.billionths.iter().copied().map(as_value)
    }
}

#[derive(Debug)]
struct SeriesBuffer {
    key: Key,
    values: Vec<i64>,
    /// How many values were recorded, including those that sampling dropped.
    seen: u64,
}

/// The measurements since the last take, and the distinct groups seen so far.
#[derive(Debug, Default)]
pub struct Batch {
    /// Sorted, as is `groups`. Both are short, and B-trees would add 20 KB to the WebAssembly module.
    kept: Vec<SeriesBuffer>,
    groups: Vec<(&'static str, Option<Arc<str>>)>,
    /// Whether the maximum number of groups was exceeded.
    has_overflowed: bool,
    /// The state of the random generator that samples histogram values.
    random: u64,
}

impl Batch {
    /// A batch without measurements.
    pub const fn new() -> Self {
        Self { kept: Vec::new(), groups: Vec::new(), has_overflowed: false, random: 0 }
    }

    /// Moves measurements of surplus groups to the group `other`, and adds a count of 0 losses for each new group.
    /// Prometheus sees no increase in a counter that first appears with 1, so the first loss would raise no alert.
    ///
    /// Returns a warning, once, if there are too many groups.
    pub fn admit(&mut self, measurements: &mut Vec<Measurement>) -> Option<&'static str> {
        let (had_overflowed, mut zeros) = (self.has_overflowed, Vec::new());
        for Measurement { key, .. } in measurements.iter_mut() {
            let Subject::Group(group) = &mut key.subject else { continue };
            if self.groups.binary_search(&(key.backend, group.clone())).is_ok() {
                continue;
            }
            if group.is_some() && self.groups.len() >= MAX_GROUPS {
                self.has_overflowed = true;
                *group = Some(OVERFLOW_GROUP.into());
            }
            let new = (key.backend, group.clone());
            if let Err(place) = self.groups.binary_search(&new) {
                self.groups.insert(place, new);
                zeros.extend(zero_loss_counts(key));
            }
        }
        if !zeros.is_empty() {
            zeros.append(measurements);
            *measurements = zeros;
        }
        (self.has_overflowed && !had_overflowed).then_some(
            "locks have more than 100 groups, and further ones are measured as \"other\"; give one \
             group to all locks of a kind, without an id",
        )
    }

    /// Records a measurement that was [admitted](Self::admit).
    pub fn add(&mut self, measurement: Measurement) {
        let (kind, value) = (measurement.instrument().kind(), measurement.billionths);
        let found = self.kept.binary_search_by(|kept| kept.key.cmp(&measurement.key));
        let place = found.unwrap_or_else(|place| {
            self.kept
                .insert(place, SeriesBuffer { key: measurement.key, values: Vec::new(), seen: 0 });
            place
        });
        let kept = &mut self.kept[place];
        kept.seen += 1;
        let has_room = kept.values.len() < MAX_VALUES;
        match kept.values.first_mut() {
            Some(sum) if kind != Kind::Histogram => *sum = sum.saturating_add(value),
            _ if has_room => kept.values.push(value),
            _ => {
                // Reservoir sampling: every value has the same chance of being kept.
                self.random = self.random.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(1);
                let place = usize::try_from((self.random >> 16) % kept.seen).ok();
                if let Some(old) = place.and_then(|place| kept.values.get_mut(place)) {
                    *old = value;
                }
            }
        }
    }

    /// Drains the measurements since the last take. Levels are returned too, but not reset.
    pub fn take(&mut self) -> Vec<Series> {
        let mut all = Vec::with_capacity(self.kept.len());
        for SeriesBuffer { key, values, .. } in &self.kept {
            // A level can be negative for a moment, if a thread reports a lease's end before
            // another has reported its start. Report 0 then.
            let billionths = values.iter().map(|&value| value.max(0)).collect();
            all.push(Series { key: key.clone(), billionths });
        }
        self.keep_only_levels();
        all
    }

    fn keep_only_levels(&mut self) {
        self.kept.retain(|kept| kept.key.instrument.kind() == Kind::Level);
    }

    /// The initial measurements for a new listener: every level, and 0 losses for every group.
    pub(crate) fn initial_measurements(&self) -> Vec<Measurement> {
        let mut all = Vec::new();
        for kept in self.kept.iter().filter(|kept| kept.key.instrument.kind() == Kind::Level) {
            all.push(Measurement { key: kept.key.clone(), billionths: kept.values.iter().sum() });
        }
        for (backend, group) in &self.groups {
            let subject = Subject::Group(group.clone());
            let key = Key { instrument: Instrument::Losses, backend, subject, result: None };
            all.extend(zero_loss_counts(&key));
        }
        all
    }

    /// Discards everything but the levels, and adds the zero counts that a new listener starts with.
    pub fn begin_anew(&mut self) {
        self.keep_only_levels();
        let beginning = self.initial_measurements().into_iter();
        for zero in beginning.filter(|first| first.instrument() == Instrument::Losses) {
            self.add(zero);
        }
    }
}

/// A loss count of 0 for each reason, in this key's group. `Forked` is left out, as a forked child
/// does not measure its parent's leases.
fn zero_loss_counts(of: &Key) -> impl Iterator<Item = Measurement> {
    let reasons = LossReason::ALL.into_iter().filter(|reason| *reason != LossReason::Forked);
    reasons.map(|reason| {
        let key = Key { instrument: Instrument::Losses, result: Some(reason.name()), ..of.clone() };
        Measurement { key, billionths: 0 }
    })
}

#[cfg(test)]
mod tests {
    use super::super::{ONE, series_as_json};
    use super::*;

    fn one(instrument: Instrument, group: &str, billionths: i64) -> Measurement {
        let subject = Subject::Group(Some(group.into()));
        Measurement { key: Key { instrument, backend: "redis", subject, result: None }, billionths }
    }

    fn values(taken: &[Series], instrument: Instrument) -> Vec<f64> {
        let of = taken.iter().filter(|series| series.instrument() == instrument);
        of.flat_map(Series::values).collect()
    }

    #[test]
    fn a_counter_is_taken_once_and_a_level_stays() {
        let mut batch = Batch::new();
        for _ in 0..3 {
            batch.add(one(Instrument::Acquires, "a", ONE));
            batch.add(one(Instrument::ActiveLeases, "a", ONE));
        }
        batch.add(one(Instrument::ActiveLeases, "a", -ONE));
        let (first, second) = (batch.take(), batch.take());
        assert_eq!(values(&first, Instrument::Acquires), [3.0]);
        assert_eq!(values(&second, Instrument::Acquires), [0.0; 0]);
        assert_eq!(values(&first, Instrument::ActiveLeases), [2.0]);
        assert_eq!(values(&second, Instrument::ActiveLeases), [2.0]);
    }

    #[test]
    fn a_flood_of_values_leaves_a_fair_sample() {
        let mut batch = Batch::new();
        for seconds in 0..100_000 {
            batch.add(one(Instrument::HoldDuration, "a", seconds * ONE));
        }
        let kept = values(&batch.take(), Instrument::HoldDuration);
        let late = kept.iter().filter(|&&seconds| seconds >= 90_000.0).count();
        assert_eq!(kept.len(), MAX_VALUES);
        assert!((150..250).contains(&late), "a tenth of them is expected: {late}");
    }

    #[test]
    fn a_group_for_each_lock_makes_few_series_and_one_warning() {
        let (mut batch, mut warnings) = (Batch::new(), 0);
        for change in [ONE, -ONE] {
            for order in 0..10_000 {
                let mut some = vec![one(Instrument::ActiveLeases, &order.to_string(), change)];
                warnings += usize::from(batch.admit(&mut some).is_some());
                for measurement in some {
                    batch.add(measurement);
                }
            }
        }
        let taken = batch.take();
        assert_eq!(values(&taken, Instrument::ActiveLeases), [0.0; MAX_GROUPS + 1]);
        assert_eq!(values(&taken, Instrument::Losses), [0.0; (MAX_GROUPS + 1) * 6]);
        assert_eq!(warnings, 1);
    }

    #[test]
    fn a_group_stays_text_in_json() {
        let mut batch = Batch::new();
        batch.add(one(Instrument::HoldDuration, "a\"\\\n\u{0}ä", 1_500_000));
        batch.add(one(Instrument::HoldDuration, "a\"\\\n\u{0}ä", 2 * ONE));
        let read: serde_json::Value = serde_json::from_str(&series_as_json(&batch.take())).unwrap();
        let expected = serde_json::json!([{
            "name": "fencelock.hold.duration",
            "attributes": { "fencelock.backend": "redis", "fencelock.group": "a\"\\\n\u{0}ä" },
            "values": [0.0015, 2.0],
        }]);
        assert_eq!(read, expected);
    }
}
