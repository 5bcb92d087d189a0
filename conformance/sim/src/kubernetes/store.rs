//! The Leases of one namespace, with the API's rules for reading and changing them.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};

/// A request about Leases.
#[derive(Clone, Debug)]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The Lease's name; empty for the collection.
    pub name: String,
    /// The query string, with its escapes.
    pub query: String,
    /// The body; `Null` if there is none.
    pub body: Value,
}

impl Request {
    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }
}

/// What etcd stores.
#[derive(Debug, Default)]
pub struct Store {
    pub(super) leases: BTreeMap<String, Value>,
    revision: u64,
    /// The changes that watches have not been offered yet: the event's type, and the Lease.
    pub(super) events: Vec<(&'static str, Value)>,
}

pub(super) fn status(code: u16) -> (u16, Value) {
    (code, json!({"kind": "Status", "code": code, "message": "refused", "details": {}}))
}

fn stamp(time: Duration) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + time).to_string()
}

impl Store {
    /// Carries out a request at this time since 1970, and returns the status and the body.
    pub fn serve(&mut self, request: &Request, time: Duration) -> (u16, Value) {
        let Request { method, name, body, .. } = request;
        match (&**method, self.leases.get(name).cloned()) {
            ("GET", _) if name.is_empty() => (200, self.list(request)),
            ("POST", _) => {
                let name = body["metadata"]["name"].as_str().unwrap_or_default();
                if self.leases.contains_key(name) {
                    return status(409);
                }
                let mut lease = body.clone();
                lease["metadata"]["uid"] = format!("uid-{}", self.revision).into();
                lease["metadata"]["creationTimestamp"] = stamp(time).into();
                lease["metadata"]["managedFields"] = json!([]);
                note_manager(&mut lease, request, true, time);
                (201, self.commit("ADDED", lease))
            }
            (_, None) => status(404),
            ("GET", Some(lease)) => (200, lease),
            ("PATCH", Some(old)) => match patched(old.clone(), body) {
                None => status(422),
                // A write that changes nothing is dropped.
                Some(new) if new == old => (200, old),
                Some(mut new) => {
                    let renews = new["spec"]["renewTime"] != old["spec"]["renewTime"];
                    note_manager(&mut new, request, renews, time);
                    (200, self.commit("MODIFIED", new))
                }
            },
            ("DELETE", Some(lease)) => {
                let mut wanted = body["preconditions"].as_object().into_iter().flatten();
                if wanted.any(|(field, value)| lease["metadata"][field] != *value) {
                    return status(409);
                }
                self.commit("DELETED", lease);
                status(200)
            }
            _ => panic!("the fake API server has no {request:?}"),
        }
    }

    fn list(&self, request: &Request) -> Value {
        let selector = request.parameter("labelSelector").unwrap_or_default();
        let limit = selector.split_once("%3C").and_then(|(_, limit)| limit.parse::<u64>().ok());
        let is_selected = |lease: &&Value| {
            let label = lease["metadata"]["labels"]["fencelock/tidy-after"].as_str();
            let label = label.and_then(|label| label.parse::<u64>().ok());
            limit.is_none_or(|limit| label.is_some_and(|label| label < limit))
        };
        json!({"items": self.leases.values().filter(is_selected).collect::<Vec<_>>()})
    }

    fn commit(&mut self, event: &'static str, mut lease: Value) -> Value {
        self.revision += 1;
        lease["metadata"]["resourceVersion"] = self.revision.to_string().into();
        let name = lease["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        if event == "DELETED" {
            self.leases.remove(&name);
        } else {
            self.leases.insert(name, lease.clone());
        }
        self.events.push((event, lease.clone()));
        lease
    }
}

/// Stamps the entry of the request's manager. Of the fields that it owns, only `renewTime` is kept.
fn note_manager(lease: &mut Value, request: &Request, renews: bool, time: Duration) {
    let manager = request.parameter("fieldManager").unwrap_or("unknown");
    let Some(entries) = lease["metadata"]["managedFields"].as_array_mut() else { return };
    if !entries.iter().any(|entry| entry["manager"] == manager) {
        entries.push(json!({"manager": manager}));
    }
    for entry in entries {
        let is_own = entry["manager"] == manager;
        if is_own {
            entry["time"] = stamp(time).into();
        }
        if renews {
            let fields = if is_own { json!({"f:spec": {"f:renewTime": {}}}) } else { json!({}) };
            entry["fieldsV1"] = fields;
        }
    }
}

/// Applies a JSON Patch or a merge patch; `None` if a step fails.
fn patched(mut lease: Value, patch: &Value) -> Option<Value> {
    let Some(steps) = patch.as_array() else {
        merge(&mut lease, patch);
        return Some(lease);
    };
    for step in steps {
        let (parent, key) = step["path"].as_str()?.rsplit_once('/')?;
        let (parent, key) = (lease.pointer_mut(parent)?.as_object_mut()?, key.replace("~1", "/"));
        match step["op"].as_str()? {
            "test" if parent.get(&key) == Some(&step["value"]) => {}
            "add" => drop(parent.insert(key, step["value"].clone())),
            "remove" => drop(parent.remove(&key)?),
            _ => return None,
        }
    }
    Some(lease)
}

fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return patch.clone_into(target) };
    for (key, value) in fields {
        if !value.is_null() {
            merge(&mut target[key], value);
        } else if let Some(target) = target.as_object_mut() {
            target.remove(key);
        }
    }
}
