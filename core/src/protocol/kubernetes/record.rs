//! A Lease, as the API server sends it. Times are since 1970, by the server's clock.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;

use super::errors::garbled;
use super::names::{CLEARED, FENCE, HOLDER, HOST_SEPARATOR, LABEL, NAME, TTL, WAITER};
use crate::base::error::Result;

/// The last time that RFC 3339 can express.
const MAX_TIME: Duration = Duration::from_secs(253_402_300_799);

/// The fields of which one changes at each grant, renewal and release. `None` is a missing field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spec {
    pub(super) uid: String,
    pub(super) holder: Option<String>,
    /// `renewTime`, as the server spells it.
    pub(super) renewed: Option<String>,
    pub(super) transitions: Option<u64>,
    /// `leaseDurationSeconds`.
    pub(super) seconds: Option<u64>,
}

/// A waiter's annotation. The order is that of the queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) ticket: u64,
    pub(super) id: String,
    pub(super) label: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) object: String,
    /// `resourceVersion`.
    pub(super) version: String,
    pub(super) spec: Spec,
    pub(super) queue: Vec<Place>,
    /// The last fencing token.
    pub(super) fence: u64,
    pub(super) has_annotations: bool,
    pub(super) has_labels: bool,
    /// The lock's name; `None` if fencelock has never used the Lease.
    pub(super) name: Option<String>,
    pub(super) label: String,
    pub(super) ttl: Option<Duration>,
    pub(super) acquired: Option<Duration>,
    /// When a full queue was last cleared.
    pub(super) cleared: Duration,
    /// When the server last stored a new `renewTime`, rounded down to a second.
    pub(super) stamp: Option<Duration>,
    /// When the server last stored any change, rounded down to a second.
    pub(super) touched: Option<Duration>,
}

impl Record {
    pub(super) fn parse(lease: &Value) -> Result<Self> {
        let (meta, spec) = (&lease["metadata"], &lease["spec"]);
        let notes = &meta["annotations"];
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let time = |value: &Value| parse_time(value.as_str()?);
        let number = |key: &str| notes[key].as_str().and_then(parse_number);
        let managers = || meta["managedFields"].as_array().into_iter().flatten();
        let renews = |entry: &&Value| entry["fieldsV1"]["f:spec"]["f:renewTime"].is_object();
        // The grant that creates a Lease can't write its fence: a time that it read before could be
        // older than another Lease that came and went meanwhile.
        let created = time(&meta["creationTimestamp"]).ok_or_else(garbled)?;
        let first_fence = micros(created + Duration::from_secs(1));
        let mut queue: Vec<_> = notes.as_object().into_iter().flatten().filter_map(place).collect();
        queue.sort_unstable();
        Ok(Self {
            object: text(&meta["name"]).ok_or_else(garbled)?,
            version: text(&meta["resourceVersion"]).ok_or_else(garbled)?,
            spec: Spec {
                uid: text(&meta["uid"]).ok_or_else(garbled)?,
                holder: text(&spec["holderIdentity"]),
                renewed: text(&spec["renewTime"]),
                transitions: spec["leaseTransitions"].as_u64(),
                seconds: spec["leaseDurationSeconds"].as_u64(),
            },
            queue,
            fence: number(FENCE).unwrap_or_default().max(first_fence),
            has_annotations: notes.is_object(),
            has_labels: meta["labels"].is_object(),
            name: text(&notes[NAME]),
            label: text(&notes[LABEL]).unwrap_or_default(),
            ttl: number(TTL).map(Duration::from_millis),
            acquired: time(&spec["acquireTime"]),
            cleared: Duration::from_micros(number(CLEARED).unwrap_or_default()),
            stamp: managers().filter(renews).filter_map(|entry| time(&entry["time"])).max(),
            touched: managers().filter_map(|entry| time(&entry["time"])).max(),
        })
    }

    /// The `holderIdentity`, whether or not its lease has run out; `None` after a release.
    pub(super) fn holder(&self) -> Option<&str> {
        self.spec.holder.as_deref().filter(|holder| !holder.is_empty())
    }

    pub(super) fn is_held_by(&self, id: &str) -> bool {
        let rest = self.holder().and_then(|holder| holder.strip_prefix(HOLDER));
        rest.and_then(|rest| rest.split(HOST_SEPARATOR).next()) == Some(id)
    }

    /// How long the holder's lease lasts after each renewal; zero without a holder.
    pub(super) fn duration(&self) -> Duration {
        let seconds = self.holder().and(self.spec.seconds).unwrap_or_default();
        Duration::from_secs(seconds.min(u32::MAX.into()))
    }

    pub(super) fn renewed(&self) -> Option<Duration> {
        parse_time(self.spec.renewed.as_deref()?)
    }

    pub(super) fn rank_of(&self, id: &str) -> Option<usize> {
        self.queue.iter().position(|place| place.id == id)
    }
}

/// Parses a waiter's annotation, whose value is its ticket, a space and its label.
fn place((key, value): (&String, &Value)) -> Option<Place> {
    let (id, value) = (key.strip_prefix(WAITER)?.to_owned(), value.as_str()?);
    let (ticket, label) = value.split_once(' ').unwrap_or((value, ""));
    Some(Place { ticket: parse_number(ticket)?, id, label: label.to_owned() })
}

/// Parses a number that is small enough for every language, and for additions.
fn parse_number(text: &str) -> Option<u64> {
    text.parse::<i64>().ok()?.try_into().ok()
}

fn parse_time(text: &str) -> Option<Duration> {
    humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok()
}

/// Formats a time as Kubernetes's `MicroTime`.
pub(super) fn format_time(time: Duration) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + time.min(MAX_TIME)).to_string()
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Whether one `resourceVersion` is later than another. Both are numbers of any length.
pub(super) fn is_later(version: &str, other: &str) -> bool {
    (version.len(), version) > (other.len(), other)
}
