//! Prometheus' text format, which the exporter serves and `run --metrics` writes.

use std::fmt::Write;

use crate::output::escape_controls;

/// The name of a metric, and its help text. Only a counter's name ends with `_total`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric(pub(crate) &'static str, pub(crate) &'static str);

/// The labels of one series, formatted as they appear between its braces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels(String);

impl Labels {
    /// Adds a label. Control characters are escaped, as alerts end up in terminals and chats.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        // Backslashes are doubled first, so that two different names never give one series.
        let value =
            escape_controls(&value.replace('\\', r"\\")).replace('\\', r"\\").replace('"', "\\\"");
        let comma = if self.0.is_empty() { "" } else { "," };
        Self(format!("{}{comma}{name}=\"{value}\"", self.0))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// A page of metrics.
#[derive(Debug, Default)]
pub(crate) struct Page(String);

impl Page {
    /// Adds a metric with all its series. A metric without series is left out.
    pub(crate) fn add(&mut self, metric: Metric, series: impl IntoIterator<Item = (Labels, f64)>) {
        let Metric(name, help) = metric;
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        // Writing to a string can't fail.
        for (place, (Labels(labels), value)) in series.into_iter().enumerate() {
            if place == 0 {
                let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
            }
            let _ = if labels.is_empty() {
                writeln!(self.0, "{name} {value}")
            } else {
                writeln!(self.0, "{name}{{{labels}}} {value}")
            };
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.0
    }
}

/// Converts a count or a fencing token to a sample value.
#[expect(clippy::cast_precision_loss, reason = "fencing tokens stay below 2^53")]
pub(crate) fn number(value: u64) -> f64 {
    value as f64
}
