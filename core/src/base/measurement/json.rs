//! Instruments and measurements as JSON, which is how most bindings get them.

use serde_json::{Value, json};

use super::{Instrument, Series};

/// Encodes all instruments:
/// `[{"name":"…","kind":"counter","unit":"s","description":"…","buckets":[0.1]}]`
pub fn instruments_as_json() -> String {
    let instruments = Instrument::ALL.iter().map(|instrument| {
        json!({
            "name": instrument.name(),
            "kind": instrument.kind().name(),
            "unit": instrument.unit(),
            "description": instrument.description(),
            "buckets": instrument.buckets().collect::<Value>(),
        })
    });
    instruments.collect::<Value>().to_string()
}

/// Encodes series: `[{"name":"…","attributes":{"fencelock.group":"orders"},"values":[0.25]}]`
pub fn series_as_json(all: &[Series]) -> String {
    let all = all.iter().map(|series| {
        json!({
            "name": series.instrument().name(),
            "attributes": series.attributes().collect::<Value>(),
            "values": series.values().collect::<Value>(),
        })
    });
    all.collect::<Value>().to_string()
}
