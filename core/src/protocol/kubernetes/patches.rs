//! The bodies of all writes. The server applies a JSON Patch with its `test` steps atomically. A
//! `PUT` would conflict with every waiter that joins or leaves, and could recreate a deleted Lease.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::names::{
    CLEARED, CLIENT, FENCE, LABEL, NAME, TIDY_AFTER, TTL, WAITER, id_of, identity_of,
};
use super::record::{Place, Record, Spec, format_time, micros};
use super::tidy::UNUSED_TIME;
use crate::protocol::Claim;

const HOLDER_FIELD: &str = "/spec/holderIdentity";
const RENEWED_FIELD: &str = "/spec/renewTime";
const SECONDS_FIELD: &str = "/spec/leaseDurationSeconds";
const TRANSITIONS_FIELD: &str = "/spec/leaseTransitions";

fn step(operation: &str, path: &str, value: impl Into<Value>) -> Value {
    json!({"op": operation, "path": path, "value": value.into()})
}

fn annotation(key: &str) -> String {
    format!("/metadata/annotations/{}", key.replace('/', "~1"))
}

/// The claim's TTL in whole seconds, rounded up.
pub(super) fn seconds_of(claim: &Claim) -> u64 {
    claim.ttl_ms.div_ceil(1000).max(1)
}

/// What a grant writes about its lock and its client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Names<'a> {
    /// The lock's name with the client's prefix.
    pub(super) lock: &'a str,
    pub(super) host: Option<&'a str>,
    /// The value of the label [`CLIENT`].
    pub(super) client: &'a str,
}

/// A new Lease that the claim holds.
pub(super) fn create(object: &str, names: Names<'_>, claim: &Claim, time: Duration) -> Value {
    let tidy_after = (time + claim.ttl() + UNUSED_TIME).as_secs();
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": object,
            "labels": {TIDY_AFTER: tidy_after.to_string(), CLIENT: names.client},
            "annotations": {NAME: names.lock, LABEL: &*claim.label, TTL: claim.ttl_ms.to_string()},
        },
        "spec": {
            "holderIdentity": identity_of(&claim.token, names.host),
            "leaseDurationSeconds": seconds_of(claim),
            "acquireTime": format_time(time),
            "renewTime": format_time(time),
            "leaseTransitions": 0,
        },
    })
}

/// Grants the lock to the claim, unless it was granted, renewed or released since `record`. Removes
/// the claim from the queue, with all waiters ahead of it. An adoption leaves the queue as it is.
pub(super) fn grant(record: &Record, names: Names<'_>, claim: &Claim, time: Duration) -> Value {
    let is_adoption = claim.adopts.is_some();
    let passed = record.rank_of(&id_of(&claim.token)).map(|rank| rank + 1);
    let passed = if is_adoption { Some(0) } else { passed };
    let is_unchanged = step("test", "/metadata/resourceVersion", &*record.version);
    let mut steps = match &record.spec {
        Spec { uid, holder: Some(holder), renewed: Some(at), transitions: Some(count), .. }
            if record.has_annotations && record.has_labels =>
        {
            let mut tests = vec![
                step("test", "/metadata/uid", &**uid),
                step("test", HOLDER_FIELD, &**holder),
                step("test", RENEWED_FIELD, &**at),
                step("test", TRANSITIONS_FIELD, *count),
            ];
            // A newcomer must not pass a waiter that has joined meanwhile.
            tests.extend(passed.is_none().then_some(is_unchanged));
            tests
        }
        _ => vec![is_unchanged],
    };
    if !record.has_annotations {
        steps.push(step("add", "/metadata/annotations", Map::new()));
    }
    if !record.has_labels {
        steps.push(step("add", "/metadata/labels", Map::new()));
    }
    if record.touched.is_none() {
        // The server begins no stamps for a Lease that was created without a field, but it continues
        // those that a client has begun.
        let entry = json!({
            "manager": "fencelock",
            "operation": "Update",
            "apiVersion": "coordination.k8s.io/v1",
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:spec": {"f:renewTime": {}}},
        });
        steps.push(step("add", "/metadata/managedFields", vec![entry]));
    }
    // The field is an int32.
    let transitions = record.spec.transitions.unwrap_or_default().wrapping_add(1) % (1 << 31);
    steps.extend([
        step("add", HOLDER_FIELD, identity_of(&claim.token, names.host)),
        step("add", SECONDS_FIELD, seconds_of(claim)),
        step("add", "/spec/acquireTime", format_time(time)),
        step("add", RENEWED_FIELD, format_time(time)),
        step("add", TRANSITIONS_FIELD, transitions),
        step("add", &annotation(FENCE), (record.fence + 1).max(micros(time)).to_string()),
        step("add", &annotation(NAME), names.lock),
        step("add", &format!("/metadata/labels/{}", CLIENT.replace('/', "~1")), names.client),
        step("add", &annotation(LABEL), &*claim.label),
        step("add", &annotation(TTL), claim.ttl_ms.to_string()),
    ]);
    let remove = |place: &Place| json!({"op": "remove", "path": annotation(&format!("{WAITER}{}", place.id))});
    steps.extend(record.queue.iter().take(passed.unwrap_or(usize::MAX)).map(remove));
    steps.into()
}

/// Renews the claim's lease, which has the identity `holder` and lasts at least `seconds`. The
/// duration never falls, as another process with the same token may rely on it.
pub(super) fn renew(claim: &Claim, holder: &str, seconds: u64, time: Duration) -> Value {
    let mut steps =
        vec![step("test", HOLDER_FIELD, holder), step("add", RENEWED_FIELD, format_time(time))];
    if claim.is_detached {
        // No pod holds the lease now, so the identity names no host.
        steps.push(step("add", HOLDER_FIELD, identity_of(&claim.token, None)));
    }
    if seconds_of(claim) > seconds {
        steps.extend([
            step("test", SECONDS_FIELD, seconds),
            step("add", SECONDS_FIELD, seconds_of(claim)),
            step("add", &annotation(TTL), claim.ttl_ms.to_string()),
        ]);
    }
    steps.into()
}

/// Frees the lock as client-go does. The Lease stays, as it has the last fence.
pub(super) fn release(holder: &str, time: Duration) -> Value {
    json!([
        step("test", HOLDER_FIELD, holder),
        step("add", HOLDER_FIELD, ""),
        step("add", SECONDS_FIELD, 1),
        step("add", RENEWED_FIELD, format_time(time)),
    ])
}

/// Adds a waiter. `clearing` has the places to remove, and the time at which that happens.
pub(super) fn join(name: &str, place: &Place, clearing: Option<(&[Place], Duration)>) -> Value {
    let others = clearing.map_or_default(|(others, _)| others);
    let mut patch = leave(others.iter().map(|other| &other.id));
    let notes = &mut patch["metadata"]["annotations"];
    notes[NAME] = name.into();
    notes[format!("{WAITER}{}", place.id)] = format!("{} {}", place.ticket, place.label).into();
    if let Some((_, time)) = clearing {
        notes[CLEARED] = micros(time).to_string().into();
    }
    patch
}

/// Removes the waiters with these ids, if they are in the queue.
pub(super) fn leave<'a>(ids: impl Iterator<Item = &'a String>) -> Value {
    let notes: Map<_, _> = ids.map(|id| (format!("{WAITER}{id}"), Value::Null)).collect();
    json!({"metadata": {"annotations": notes}})
}

/// The options of a deletion that fails if the Lease has changed since `record`.
pub(super) fn delete(record: &Record) -> Value {
    json!({"preconditions": {"uid": record.spec.uid, "resourceVersion": record.version}})
}
