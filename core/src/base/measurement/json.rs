//! Instruments and measurements as JSON, which is how most bindings get them.

use std::fmt::Write as _;

use super::{Instrument, ONE, Series};
use crate::base::json::{Object, list};

/// Encodes all instruments:
/// `[{"name":"…","kind":"counter","unit":"s","description":"…","buckets":[0.1]}]`
pub fn instruments_as_json() -> String {
    list(Instrument::ALL.iter().map(|instrument| {
        let bounds = instrument.bounds().iter();
        Object::new()
            .text("name", instrument.name())
            .text("kind", instrument.kind().name())
            .text("unit", instrument.unit())
            .text("description", instrument.description())
            .raw("buckets", list(bounds.map(|&millionths| number(i64::from(millionths) * 1000))))
            .end()
    }))
}

/// Encodes series: `[{"name":"…","attributes":{"fencelock.group":"orders"},"values":[0.25]}]`
pub fn series_as_json(all: &[Series]) -> String {
    list(all.iter().map(|series| {
        let attributes =
            series.attributes().fold(Object::new(), |object, (name, text)| object.text(name, text));
        Object::new()
            .text("name", series.instrument().name())
            .raw("attributes", attributes.end())
            .raw("values", list(series.billionths.iter().copied().map(number)))
            .end()
    }))
}

/// Formats a value as a decimal number. The value must not be negative, and none in a series is.
fn number(billionths: i64) -> String {
    let mut text = (billionths / ONE).to_string();
    if billionths % ONE != 0 {
        let _ = write!(text, ".{:09}", billionths % ONE);
        text.truncate(text.trim_end_matches('0').len());
    }
    text
}
