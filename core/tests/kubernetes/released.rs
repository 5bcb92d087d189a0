//! Today's code opens the Leases that each release stored.

#[path = "../engine/released_stores/fixture.rs"]
mod fixture;

use std::collections::BTreeMap;
use std::fs;
use std::time::UNIX_EPOCH;

use fencelock_testserver::TestNamespace;
use fencelock_testserver::report::HANG_LIMIT;
use serde_json::Value;

use self::fixture::{DAY_US, fixtures};
use crate::{connect, namespace};

fn created_us(lease: &Value) -> i64 {
    let time = humantime::parse_rfc3339(lease["metadata"]["creationTimestamp"].as_str().unwrap());
    time.unwrap().duration_since(UNIX_EPOCH).unwrap().as_micros().try_into().unwrap()
}

/// Creates a saved Lease, and returns its lock's name and by how much its fence has moved.
fn restore(namespace: &TestNamespace<'_>, mut lease: Value, ahead: i64) -> (String, i64) {
    let notes = &mut lease["metadata"]["annotations"];
    let name = notes["fencelock/name"].as_str().unwrap().to_owned();
    let fence = notes["fencelock/fence"].as_str().map(|text| text.parse::<i64>().unwrap());
    if let Some(fence) = fence {
        notes["fencelock/fence"] = (fence + ahead).to_string().into();
    }
    let created = namespace.cluster.expect("POST", &namespace.path(""), &lease);
    // The fence of a Lease's first grant follows from its creation time, which the server sets.
    (name, if fence.is_some() { ahead } else { created_us(&created) - created_us(&lease) })
}

#[test]
fn the_leases_of_each_release_open_whole() {
    for mut fixture in fixtures("kubernetes") {
        let namespace = namespace();
        let saved = fs::read_to_string(fixture.folder.join("kubernetes.json")).unwrap();
        let leases: Vec<Value> = serde_json::from_str(&fixture.shift_due_times(saved)).unwrap();
        // Unless the fences are ahead of the clock, the clock alone makes the next one greater.
        let ahead = fixture.age_us() + DAY_US;
        let shifts: BTreeMap<_, _> =
            leases.into_iter().map(|lease| restore(&namespace, lease, ahead)).collect();
        fixture.shift_fences(|name| shifts[name]);
        let client = connect(&namespace.url());
        fixture.assert_leases_and_queues(&client);
        fixture.assert_fences_and_jobs(&client);
    }
}
