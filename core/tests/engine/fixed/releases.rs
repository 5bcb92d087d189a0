//! The release of a renewed lock with `outage`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use fencelock::{ErrorKind, LockSettings};

use super::{HOUR, MINUTE};
use crate::common::{Stage, eventually};
use crate::either::{Kind, on_both_clients};
use crate::proxy::{self, Action};

on_both_clients!(a_release_waits_for_its_retries_during_the_outage);
fn a_release_waits_for_its_retries_during_the_outage(kind: Kind) {
    let stage = Stage::new();
    let (is_down, refusals) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
    let (down, refused) = (is_down.clone(), refusals.clone());
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0].starts_with(b"EVAL") && down.load(Ordering::Relaxed) {
            refused.fetch_add(1, Ordering::Relaxed);
            return Action::Refuse("BUSY Redis is busy running a script");
        }
        Action::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let acquire = |name, outage| {
        let settings =
            LockSettings { ttl: Some(HOUR), outage: Some(outage), ..LockSettings::default() };
        client.acquire(name, &settings).unwrap()
    };
    let (patient, hasty) = (acquire("a", MINUTE), acquire("b", Duration::from_millis(100)));
    let last = acquire("c", HOUR);
    is_down.store(true, Ordering::Relaxed);
    let release = thread::spawn(|| patient.release());
    eventually("the release is retried", || refusals.load(Ordering::Relaxed) > 5);
    assert_eq!(hasty.release().unwrap_err().kind(), ErrorKind::Unavailable);
    is_down.store(false, Ordering::Relaxed);
    release.join().unwrap().unwrap();
    assert!(client.inspect("a").holders.is_empty());

    eventually("the other release arrives", || client.inspect("b").holders.is_empty());
    refusals.store(0, Ordering::Relaxed);
    is_down.store(true, Ordering::Relaxed);
    let release = thread::spawn(|| last.release());
    eventually("the release is retried", || refusals.load(Ordering::Relaxed) > 5);
    client.close();
    eventually("the close ends the release", || release.is_finished());
    assert!(release.join().unwrap().is_err(), "the server has not confirmed it");
}
