//! The engine's measurements, for `fencelock/measurements.py`.

use fencelock::measurements::{self, Instrument};
use pyo3::prelude::*;

/// Name, kind, unit, description and buckets.
type InstrumentParts = (&'static str, &'static str, &'static str, &'static str, Vec<f64>);

/// The instrument's name, the attributes and the values.
type SeriesParts = (&'static str, Vec<(&'static str, String)>, Vec<f64>);

/// Lists every instrument.
#[pyfunction]
pub(crate) fn instruments() -> Vec<InstrumentParts> {
    let parts = |one: &Instrument| {
        (one.name(), one.kind().name(), one.unit(), one.description(), one.buckets().collect())
    };
    Instrument::ALL.iter().map(parts).collect()
}

/// Starts or stops recording measurements for `take_measurements`.
#[pyfunction]
#[pyo3(signature = (is_on, /))]
pub(crate) fn keep_measurements(is_on: bool) {
    measurements::keep(is_on);
}

/// Returns this process's measurements since the last call, and the current value of every level.
#[pyfunction]
pub(crate) fn take_measurements() -> Vec<SeriesParts> {
    let parts = |series: &measurements::Series| {
        let attributes = series.attributes().map(|(name, text)| (name, text.to_owned()));
        (series.instrument().name(), attributes.collect(), series.values().collect())
    };
    measurements::take().iter().map(parts).collect()
}
