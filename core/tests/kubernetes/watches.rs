//! Holders and followers learn of changes by a watch, and without one by their requests.

use std::sync::atomic::Ordering;

use fencelock::LossReason;
use fencelock::blocking::{Client, Lease};
use fencelock_testserver::{TestKubernetes, TestNamespace};
use serde_json::{Value, json};

use crate::faults::{scripted, status};
use crate::{connect, enqueue, eventually, lock, namespace};

/// Takes the first three leases from their holder, each in another way.
fn take_away(namespace: &TestNamespace<'_>, leases: &[Lease]) {
    assert!(connect(&namespace.url()).force_release(leases[0].name()).unwrap());
    namespace.cluster.expect("DELETE", &namespace.path(leases[1].name()), &Value::Null);
    namespace.patch(leases[2].name(), &json!({"spec": {"holderIdentity": "other"}}));
}

fn hold(client: &Client, count: usize) -> Vec<Lease> {
    (0..count).map(|at| lock(client, &format!("lock-{at}")).acquire().unwrap()).collect()
}

#[test]
fn a_holder_is_notified_of_a_loss_that_precedes_its_watch() {
    let namespace = namespace();
    let (url, _) = scripted(&namespace, "watch=1", vec![status(410, ""); 3]);
    let leases = hold(&connect(&url), 3);
    take_away(&namespace, &leases);
    eventually("each holder is notified", || !leases.iter().any(Lease::is_held));
}

#[test]
fn many_held_locks_share_a_watch() {
    let namespace = namespace();
    let (url, watches) = scripted(&namespace, "watch=1&resourceVersion=0&label", Vec::new());
    let leases = hold(&connect(&url), 14);
    eventually("the shared watch has begun", || watches.load(Ordering::Relaxed) > 0);
    // Another label takes a Lease out of the watch, but not from its holder.
    namespace.patch("lock-10", &json!({"metadata": {"labels": {"fencelock/client": null}}}));
    take_away(&namespace, &leases[..3]);
    take_away(&namespace, &leases[11..]);
    let held = || leases.iter().map(Lease::is_held).collect::<Vec<_>>();
    let expected: Vec<_> = (0..14).map(|at| (3..11).contains(&at)).collect();
    eventually("only the six holders are notified", || held() == expected);
    leases[3..11].iter().for_each(|lease| lease.release().unwrap());
}

#[test]
fn a_follower_needs_no_read_for_each_change() {
    const TERMS: usize = 12;
    let namespace = namespace();
    let (url, reads) = scripted(&namespace, "/leases/a", Vec::new());
    let (candidate, mut watch) = (connect(&namespace.url()), connect(&url).election("a").watch());
    assert!(watch.changed().unwrap().is_none());
    for term in 0..TERMS / 2 {
        let lease = lock(&candidate, "a").label(term.to_string()).acquire().unwrap();
        assert_eq!(watch.changed().unwrap().unwrap().label, term.to_string());
        lease.release().unwrap();
        assert!(watch.changed().unwrap().is_none());
    }
    assert!(reads.load(Ordering::Relaxed) < TERMS, "{reads:?}");
}

#[test]
fn everything_works_without_the_verb_watch() {
    let namespace = TestKubernetes::shared().namespace_with(&["get", "create", "patch"]);
    let client = connect(&namespace.url());
    let mut watch = connect(&namespace.url()).election("lock-0").watch();
    assert!(watch.changed().unwrap().is_none());
    let leases = hold(&client, 3);
    assert!(watch.changed().unwrap().is_some());
    let waiting = enqueue(&namespace, lock(&connect(&namespace.url()), "lock-0"), 1);
    take_away(&namespace, &leases);
    assert!(waiting.join().unwrap().fence() > leases[0].fence());
    for lease in leases {
        assert_eq!(lease.renew().unwrap_err().loss(), Some(LossReason::Refused));
    }
    assert_eq!(namespace.lease("lock-1"), Value::Null, "a renewal must not create the Lease");
}
