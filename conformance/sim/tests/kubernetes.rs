//! Compares the fake API server with a real one.

use std::time::Duration;

use fencelock_sim::kubernetes::{Request, Store};
use fencelock_testserver::TestKubernetes;
use serde_json::{Value, json};

fn step(operation: &str, path: &str, value: &str) -> Value {
    json!({"op": operation, "path": path, "value": value})
}

/// Requests about the Lease `a`: each has a method, a manager and a body.
fn script() -> Vec<(&'static str, &'static str, Value)> {
    let (holder, waiter) = ("/spec/holderIdentity", "/metadata/annotations/waiter.fencelock~1w");
    let renew = |time| step("add", "/spec/renewTime", time);
    let (early, late) = ("2026-01-01T00:00:00.000001Z", "2026-01-01T00:00:01.000001Z");
    let note = |value: Value| json!({"metadata": {"annotations": {"waiter.fencelock/w": value}}});
    let lease = json!({
        "metadata": {"name": "a", "annotations": {"fencelock/name": "a"}},
        "spec": {"holderIdentity": "one", "renewTime": early},
    });
    vec![
        ("GET", "", Value::Null),
        ("PATCH", "queue", note(Value::Null)),
        ("POST", "holder", lease.clone()),
        ("POST", "holder", lease),
        ("PATCH", "queue", note(Value::Null)),
        ("PATCH", "queue", note("7 label".into())),
        ("PATCH", "holder", json!([step("test", holder, "one"), renew(early)])),
        ("PATCH", "holder", json!([renew(late), step("test", holder, "two")])),
        ("PATCH", "other", json!([renew(late), step("add", holder, "")])),
        ("PATCH", "holder", json!([step("test", holder, ""), step("remove", waiter, "")])),
        ("PATCH", "holder", json!([step("remove", waiter, "")])),
        ("DELETE", "", json!({"preconditions": {"resourceVersion": "1"}})),
        ("GET", "", Value::Null),
        ("DELETE", "", json!({})),
        ("GET", "", Value::Null),
    ]
}

/// What a client relies on in a response. `version` is that of the previous Lease.
fn essence((status, body): (u16, Value), version: &mut Value) -> Value {
    let meta = &body["metadata"];
    if body["kind"] == "Status" {
        return json!([status, body["details"]["causes"]]);
    }
    let is_new = std::mem::replace(version, meta["resourceVersion"].clone()) != *version;
    let entries = meta["managedFields"].as_array().unwrap().iter();
    let owners = entries.filter(|entry| entry["fieldsV1"]["f:spec"]["f:renewTime"].is_object());
    let owners: Vec<_> = owners.map(|entry| &entry["manager"]).collect();
    json!([status, is_new, body["spec"], meta["annotations"], owners])
}

#[test]
fn the_fake_answers_as_the_real_server_does() {
    let (real, mut fake) = (TestKubernetes::shared().namespace(), Store::default());
    let mut versions = [Value::Null, Value::Null];
    for (method, manager, body) in script() {
        let name = if method == "POST" { "" } else { "a" };
        let query = format!("fieldManager={manager}");
        let theirs = real.cluster.request(method, &format!("{}?{query}", real.path(name)), &body);
        let request = Request { method: method.to_owned(), name: name.to_owned(), query, body };
        let ours = fake.serve(&request, Duration::from_hours(500_000));
        assert_eq!(
            essence(ours, &mut versions[0]),
            essence(theirs, &mut versions[1]),
            "{request:?}"
        );
    }
}
