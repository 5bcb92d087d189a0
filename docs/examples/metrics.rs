// Passes fencelock's measurements to the crate `metrics`, in the version that your program uses.

use fencelock::measurements::{self, Instrument, Kind};
use metrics::{Label, Unit};

/// Call this once, after you have installed the recorder.
pub(crate) fn report_to_metrics() {
    for instrument in Instrument::ALL {
        let name = instrument.name();
        let text = instrument.description();
        match instrument.kind() {
            Kind::Counter => metrics::describe_counter!(name, text),
            Kind::Level => metrics::describe_gauge!(name, text),
            Kind::Histogram if instrument.unit() == "s" => {
                metrics::describe_histogram!(name, Unit::Seconds, text);
            }
            Kind::Histogram => metrics::describe_histogram!(name, text),
        }
    }
    measurements::subscribe(|measurement| {
        let name = measurement.instrument().name();
        let value = measurement.value();
        let labels: Vec<Label> =
            measurement.attributes().map(|(key, text)| Label::new(key, text.to_owned())).collect();
        match measurement.instrument().kind() {
            // A counter's measurement is 1, or 0 to register the series.
            Kind::Counter => metrics::counter!(name, labels).increment((value > 0.0).into()),
            Kind::Level => metrics::gauge!(name, labels).increment(value),
            Kind::Histogram => metrics::histogram!(name, labels).record(value),
        }
    });
}
