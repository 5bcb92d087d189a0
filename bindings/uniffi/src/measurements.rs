//! The engine's measurements, for the languages' metrics libraries.

use std::collections::HashMap;

use fencelock::measurements::{self, Instrument};

/// A metric that the engine records.
#[derive(Debug, uniffi::Record)]
pub struct InstrumentDetails {
    /// The instrument's name, such as `fencelock.wait.duration`.
    pub name: String,
    /// `counter`, `level` or `histogram`.
    pub kind: String,
    /// The unit, in OpenTelemetry's notation.
    pub unit: String,
    /// A human-readable description, one sentence long.
    pub description: String,
    /// The upper bounds of a histogram's buckets.
    pub buckets: Vec<f64>,
}

/// The measurements of one instrument with one set of attributes.
#[derive(Debug, uniffi::Record)]
pub struct SeriesDetails {
    /// The instrument's name.
    pub name: String,
    /// The attributes by their names.
    pub attributes: HashMap<String, String>,
    /// A counter's increase, a level's current value, or a histogram's samples.
    pub values: Vec<f64>,
}

/// Lists every instrument.
#[uniffi::export]
pub fn list_instruments() -> Vec<InstrumentDetails> {
    let details = |instrument: &Instrument| InstrumentDetails {
        name: instrument.name().into(),
        kind: instrument.kind().name().into(),
        unit: instrument.unit().into(),
        description: instrument.description().into(),
        buckets: instrument.buckets().collect(),
    };
    Instrument::ALL.iter().map(details).collect()
}

/// Starts or stops recording measurements for [`take_measurements`].
#[uniffi::export]
pub fn keep_measurements(is_on: bool) {
    measurements::keep(is_on);
}

/// Returns this process's measurements since the last call, and the current value of every level.
#[uniffi::export]
pub fn take_measurements() -> Vec<SeriesDetails> {
    let details = |series: &measurements::Series| SeriesDetails {
        name: series.instrument().name().into(),
        attributes: series.attributes().map(|(name, text)| (name.into(), text.into())).collect(),
        values: series.values().collect(),
    };
    measurements::take().iter().map(details).collect()
}

/// The version of fencelock, which OpenTelemetry records with its measurements and spans.
#[uniffi::export]
pub fn library_version() -> String {
    env!("CARGO_PKG_VERSION").into()
}
