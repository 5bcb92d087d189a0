//! Reads the metrics that a driver has recorded.
#![expect(clippy::panic, reason = "a scenario can't go on with an answer that it can't read")]

use std::collections::BTreeMap;

use fencelock::measurements::{Instrument, Kind};

use crate::line::Fields;
use crate::party::Party;
use crate::stage::eventually;

/// The values of each series since a driver began to measure.
#[derive(Debug)]
pub struct Meter {
    party: Party,
    /// Keyed by instrument and attributes. Attributes are sorted and lack the `fencelock.` prefix,
    /// as in `backend=redis,group=a`.
    series: BTreeMap<(Instrument, String), Vec<f64>>,
}

impl Meter {
    /// Makes a driver start recording metrics.
    pub fn of(party: &Party) -> Self {
        party.driver().call_ok("measure", &Fields::default());
        Self { party: party.clone(), series: BTreeMap::new() }
    }

    fn read(&mut self) {
        let response = self.party.driver().call_ok("measurements", &Fields::default());
        for text in response.get("series").unwrap_or_default().split_terminator(';') {
            let Some((instrument, attributes, values)) = parse(text) else {
                panic!("{}: not a series: {text:?}", self.party.driver().name());
            };
            let known = self.series.entry((instrument, attributes)).or_default();
            if instrument.kind() == Kind::Level {
                known.clear();
            }
            known.extend(values);
        }
    }

    /// All values of the series that have these attributes, such as `group=a,outcome=busy`.
    pub fn values(&mut self, instrument: Instrument, filter: &str) -> Vec<f64> {
        self.read();
        let matches_filter =
            |has: &str| filter.split_terminator(',').all(|one| has.split(',').any(|it| it == one));
        let series =
            self.series.iter().filter(|((of, has), _)| *of == instrument && matches_filter(has));
        series.flat_map(|(_, values)| values).copied().collect()
    }

    /// Returns the total of a counter, the value of a gauge, or the number of samples in a
    /// histogram.
    #[expect(clippy::cast_possible_truncation, reason = "counts are small whole numbers")]
    pub fn count(&mut self, instrument: Instrument, filter: &str) -> i64 {
        let values = self.values(instrument, filter);
        let each = |value: &f64| if instrument.kind() == Kind::Histogram { 1.0 } else { *value };
        values.iter().map(each).sum::<f64>().round() as i64
    }

    /// Waits until [`count`](Self::count) returns at least `count`.
    pub fn await_count(&mut self, instrument: Instrument, filter: &str, count: i64) {
        let what = format!("{count} of {} with {filter}", instrument.name());
        eventually(&what, || (self.count(instrument, filter) >= count).then_some(()));
    }
}

fn parse(text: &str) -> Option<(Instrument, String, Vec<f64>)> {
    let (key, values) = text.rsplit_once(':')?;
    let (name, attributes) = key.split_once(',')?;
    let instrument = Instrument::ALL.iter().find(|instrument| instrument.name() == name)?;
    let attributes = attributes.split(',').map(|one| one.strip_prefix("fencelock."));
    let mut attributes: Vec<_> = attributes.collect::<Option<_>>()?;
    attributes.sort_unstable();
    let values = values.split(',').map(|value| value.parse().ok()).collect::<Option<_>>()?;
    Some((*instrument, attributes.join(","), values))
}
