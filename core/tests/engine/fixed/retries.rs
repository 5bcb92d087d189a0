//! Changes of the expiry and releases by a chosen token whose request or response is lost or late.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fencelock::ErrorKind;
use fencelock::TokenAction::{Add, Check, Release, Replace};

use super::{HOUR, MINUTE, endless, fixed, minutes_left, set, take, with_token};
use crate::common::{FAILING_WAIT, Stage, eventually};
use crate::either::{Client, Kind, on_both_clients};
use crate::proxy::{self, Action};

/// Connects through a proxy that fails the first request with this action, and leaves open whether
/// the server has it. `instead` gets that request.
fn failing_once(
    kind: Kind,
    stage: &Stage,
    action: &'static str,
    instead: impl FnOnce(&redis::Cmd) + Send + 'static,
) -> Client {
    let instead = Mutex::new(Some(instead));
    let port = proxy::start(vec![stage.server.port()], move |words| {
        let is_meant = words[0].starts_with(b"EVAL") && words.contains(&action.into());
        // If `instead` is slow, the client retries on a new connection. The guard holds that back.
        let mut guard = instead.lock().unwrap();
        let Some(instead) = guard.take_if(|_| is_meant) else { return Action::Pass(0) };
        instead(redis::Cmd::new().arg(&*words));
        Action::Refuse("upstream failure")
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    client.act("loads the script", "job", Check).unwrap();
    client
}

on_both_clients!(a_change_is_retried_after_its_login_has_expired);
fn a_change_is_retried_after_its_login_has_expired(kind: Kind) {
    let (stage, has_expired) = (Stage::new(), AtomicBool::new(false));
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0] == b"AUTH" {
            *words = vec![b"PING".to_vec()];
        } else if words.contains(&"set".into()) && !has_expired.swap(true, Ordering::Relaxed) {
            return Action::Refuse("NOAUTH Authentication required.");
        }
        Action::Pass(0)
    });
    let client = kind.connect(&format!("redis://:secret@127.0.0.1:{port}")).unwrap();
    let token = take(&client, "a", &fixed(MINUTE));
    client.act("a", &token, set(HOUR)).unwrap().unwrap();
    assert_eq!(minutes_left(&client, "a"), 60);
}

on_both_clients!(a_lost_request_is_retried);
fn a_lost_request_is_retried(kind: Kind) {
    let stage = Stage::new();
    take(&kind.connect(&stage.url()).unwrap(), "ours", &with_token("job", fixed(HOUR)));
    stage.query::<()>("SET foreign job EX 3600");
    for name in ["ours", "foreign"] {
        let client = failing_once(kind, &stage, "add", |_| ());
        client.act(name, "job", Add(60_000)).unwrap().unwrap();
        assert_eq!(minutes_left(&client, name), 61);
        let client = failing_once(kind, &stage, "release", |_| ());
        client.act(name, "job", Release).unwrap().unwrap();
        assert!(stage.is_clean(name));
    }
}

on_both_clients!(a_retried_addition_counts_once);
fn a_retried_addition_counts_once(kind: Kind) {
    let stage = Stage::new();
    let (mut server, url) = (stage.server.connection(), stage.url());
    let client = failing_once(kind, &stage, "add", move |request| {
        request.exec(&mut server).unwrap();
        kind.connect(&url).unwrap().act("a", "job", Add(600_000)).unwrap();
    });
    take(&client, "a", &with_token("job", fixed(HOUR)));
    client.act("a", "job", Add(60_000)).unwrap().unwrap();
    assert_eq!(minutes_left(&client, "a"), 71);
}

on_both_clients!(a_retried_release_spares_the_next_holder_with_the_same_token);
fn a_retried_release_spares_the_next_holder_with_the_same_token(kind: Kind) {
    for is_foreign in [false, true] {
        let stage = Stage::new();
        let (mut server, url) = (stage.server.connection(), stage.url());
        let client = failing_once(kind, &stage, "release", move |request| {
            request.exec(&mut server).unwrap();
            take(&kind.connect(&url).unwrap(), "a", &with_token("job", endless()));
        });
        if is_foreign {
            stage.query::<()>("SET a job");
        } else {
            take(&client, "a", &with_token("job", endless()));
        }
        assert!(client.act("a", "job", Release).unwrap().is_some());
        assert!(
            stage.query::<bool>("EXISTS a"),
            "[broken promise] the next holder's lock was freed"
        );
    }
}

on_both_clients!(a_retried_extension_spares_the_next_holder_with_the_same_token);
fn a_retried_extension_spares_the_next_holder_with_the_same_token(kind: Kind) {
    for (word, action) in [("add", Add(60_000)), ("set", set(MINUTE)), ("replace", Replace(MINUTE))]
    {
        let stage = Stage::new();
        let url = stage.url();
        let client = failing_once(kind, &stage, word, move |_| {
            let next = kind.connect(&url).unwrap();
            next.act("a", "job", Release).unwrap().unwrap();
            take(&next, "a", &with_token("job", fixed(HOUR)));
        });
        take(&client, "a", &with_token("job", fixed(HOUR)));
        let left = client.act("a", "job", action).unwrap();
        assert_eq!(
            (left, minutes_left(&client, "a")),
            (None, 60),
            "[broken promise] `{word}` changed the next holder's lock"
        );
    }
}

on_both_clients!(a_failed_release_goes_on_in_the_background_and_spares_later_holders);
fn a_failed_release_goes_on_in_the_background_and_spares_later_holders(kind: Kind) {
    let stage = Stage::new();
    let (is_down, passed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
    let (down, count) = (is_down.clone(), passed.clone());
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words[0].starts_with(b"EVAL") && down.load(Ordering::Relaxed) {
            return Action::Refuse("BUSY Redis is busy running a script");
        }
        count.fetch_add(words.contains(&"retaken".into()).into(), Ordering::Relaxed);
        Action::Pass(0)
    });
    let direct = kind.connect(&stage.url()).unwrap();
    let random = take(&direct, "random", &endless());
    for name in ["chosen", "retaken"] {
        take(&direct, name, &with_token("job", endless()));
    }
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    is_down.store(true, Ordering::Relaxed);
    thread::scope(|threads| {
        for (name, token) in [("random", &*random), ("chosen", "job"), ("retaken", "job")] {
            let client = &client;
            threads.spawn(move || {
                let error = client.act_within(name, token, Release, FAILING_WAIT).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::Unavailable);
            });
        }
    });
    direct.act("retaken", "job", Release).unwrap().unwrap();
    take(&direct, "retaken", &with_token("job", endless()));
    is_down.store(false, Ordering::Relaxed);
    eventually("the releases arrive", || {
        stage.query::<u32>("EXISTS random chosen") == 0 && passed.load(Ordering::Relaxed) > 0
    });
    // Closing waits for the requests that are in flight.
    client.close();
    assert!(
        stage.query::<bool>("EXISTS retaken"),
        "[broken promise] the next holder's lock was freed"
    );
}

on_both_clients!(a_request_that_is_not_retried_outlasts_a_stall);
fn a_request_that_is_not_retried_outlasts_a_stall(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    // With a chosen token, the stall would hit the request for the limit, which is retried.
    let token = take(&client, "a", &fixed(HOUR));
    client.act("a", &token, Add(-60_000)).unwrap();
    stage.server.pause();
    thread::scope(|threads| {
        let shortening = threads.spawn(|| client.act("a", &token, Add(-60_000)));
        // If this request is the first, the client replaces its connections after 0.9 s of silence.
        threads.spawn(|| take(&client, "b", &fixed(MINUTE)));
        thread::sleep(Duration::from_millis(1500));
        stage.server.resume();
        assert!(shortening.join().unwrap().unwrap().is_some());
    });
    assert_eq!(minutes_left(&client, "a"), 58);
}
