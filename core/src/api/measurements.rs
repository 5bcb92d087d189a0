//! What the clients of this process measure: acquires, waits, leases, losses, renewals and round
//! trips.
//!
//! Nothing is measured before the first call of [`subscribe`]. With the feature `metrics`,
//! `report_to_metrics` passes everything to the recorder of the crate `metrics` 0.24.
//! [`Lock::group`](crate::Lock::group) keeps kinds of locks apart.
//!
//! ```
//! use fencelock::measurements::{self, Instrument};
//!
//! measurements::subscribe(|measurement| {
//!     if measurement.instrument() == Instrument::WaitDuration && measurement.value() > 1.0 {
//!         eprintln!("a long wait: {:?}", measurement.attributes().collect::<Vec<_>>());
//!     }
//! });
//! ```

use std::sync::Arc;

pub use crate::base::measurement::{Instrument, Kind, Measurement};
#[doc(hidden)]
pub use crate::base::measurement::{Series, instruments_as_json, series_as_json};
use crate::process::measuring::{self, Listener};
#[doc(hidden)]
pub use crate::process::measuring::{keep, take};

/// Calls a function with each measurement of every client, from now until the process ends. Leases
/// and waits that began before the first subscription are not counted.
///
/// The function runs on the caller's thread or on the engine's, so it must not block: a blocked
/// engine renews no lease. A panic in it is caught.
pub fn subscribe(listener: impl Fn(&Measurement) + Send + Sync + 'static) {
    let listener: Listener = Arc::new(listener);
    measuring::subscribe(&listener);
}

/// Passes every measurement to the global recorder of the crate [`metrics`]. Install the recorder
/// first. Further calls do nothing.
///
/// This serves `metrics` 0.24. Each version has its own global recorder, so one of 0.25 receives
/// nothing. For that version, copy `docs/examples/metrics.rs` of fencelock's repository.
///
/// Levels are gauges there. [`Instrument::buckets`] has the buckets for a recorder that needs some.
#[cfg(feature = "metrics")]
pub fn report_to_metrics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        Instrument::ALL.iter().copied().for_each(recorder::describe);
        subscribe(recorder::record);
    });
}

#[cfg(feature = "metrics")]
mod recorder {
    use metrics::{Key, Label, Level, Metadata, Unit, with_recorder};

    use super::{Instrument, Kind, Measurement};

    static METADATA: Metadata<'static> = Metadata::new("fencelock", Level::INFO, None);

    pub(super) fn describe(instrument: Instrument) {
        let (name, text) = (instrument.name().into(), instrument.description().into());
        let unit = (instrument.unit() == "s").then_some(Unit::Seconds);
        with_recorder(|recorder| match instrument.kind() {
            Kind::Counter => recorder.describe_counter(name, unit, text),
            Kind::Level => recorder.describe_gauge(name, unit, text),
            Kind::Histogram => recorder.describe_histogram(name, unit, text),
        });
    }

    pub(super) fn record(measurement: &Measurement) {
        let labels = measurement.attributes().map(|(name, text)| Label::new(name, text.to_owned()));
        let (instrument, value) = (measurement.instrument(), measurement.value());
        let key = Key::from_parts(instrument.name(), labels.collect::<Vec<_>>());
        with_recorder(|recorder| match instrument.kind() {
            // A counter's measurement is 1, or 0 to register the series.
            Kind::Counter => {
                recorder.register_counter(&key, &METADATA).increment((value > 0.0).into());
            }
            Kind::Level => recorder.register_gauge(&key, &METADATA).increment(value),
            Kind::Histogram => recorder.register_histogram(&key, &METADATA).record(value),
        });
    }
}
