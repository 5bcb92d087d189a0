//! Responses that a real API server gives only under stress. A gateway injects them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fencelock::ErrorKind;
use fencelock::blocking::Client;
use fencelock_testserver::Interception::{self, LoseResponse, Pass, Respond};
use fencelock_testserver::TestNamespace;
use serde_json::json;

use crate::{connect, enqueue, eventually, lock, namespace, options};

pub(crate) fn status(code: u16, headers: &str) -> Interception {
    let body = format!(r#"{{"kind":"Status","code":{code},"message":"injected"}}"#);
    let length = body.len();
    Respond(format!(
        "HTTP/1.1 {code} No\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    ))
}

/// Starts a gateway that treats the requests with `part` in their first line by `script`, and
/// passes all later ones. Returns its URL, and the count of such requests.
pub(crate) fn scripted(
    namespace: &TestNamespace<'_>,
    part: &'static str,
    script: Vec<Interception>,
) -> (String, Arc<AtomicUsize>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let gateway = namespace.gateway(move |line| {
        let at = line.contains(part).then(|| counted.fetch_add(1, Ordering::Relaxed));
        at.and_then(|at| script.get(at).cloned()).unwrap_or(Pass)
    });
    (gateway.url, count)
}

#[test]
fn a_request_is_not_sent_again_before_retry_after() {
    let namespace = namespace();
    let times = Arc::new(Mutex::new(Vec::new()));
    let noted = times.clone();
    let gateway = namespace.gateway(move |_| {
        let mut times = noted.lock().unwrap();
        times.push(Instant::now());
        if times.len() == 2 { status(429, "Retry-After: 2\r\n") } else { Pass }
    });
    assert!(lock(&connect(&gateway.url), "a").try_acquire().unwrap().is_some());
    let times = times.lock().unwrap();
    assert!(times[2] - times[1] >= Duration::from_secs(2), "{times:?}");
}

#[test]
fn a_429_delays_only_the_request_that_got_it() {
    for part in ["labelSelector", "watch=1", "/leases/throttled"] {
        let namespace = namespace();
        let (url, requests) = scripted(&namespace, part, vec![status(429, "Retry-After: 300\r\n")]);
        let client = connect(&url);
        let lease = lock(&client, "a").acquire().unwrap();
        if part.contains("throttled") {
            for _ in 0..2 {
                let error = client.inspect("throttled").unwrap_err();
                assert!(error.is_retryable() && error.to_string().contains("fewer"), "{error}");
            }
        }
        eventually("the request was throttled", || requests.load(Ordering::Relaxed) > 0);
        lease.renew().unwrap();
        lock(&client, "b").try_acquire().unwrap().unwrap().release().unwrap();
        lease.release().unwrap();
        assert!(part == "watch=1" || requests.load(Ordering::Relaxed) == 1, "{part}");
    }
}

#[test]
fn an_old_server_is_refused_before_any_lease_is_touched() {
    let (namespace, body) = (namespace(), r#"{"gitVersion":"v1.24.17-eks-1"}"#);
    let date = "Date: Thu, 01 Jan 2026 00:00:00 GMT\r\nConnection: close";
    let old = format!("HTTP/1.1 200 OK\r\n{date}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let (url, _) = scripted(&namespace, "/version", vec![Respond(old); 2]);
    let lazy = Client::lazy(&url, options()).unwrap();
    for error in [Client::connect_with(&url, options()).err(), lock(&lazy, "a").acquire().err()] {
        let error = error.unwrap();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains("1.24") && error.to_string().contains("1.25"));
    }
    assert!(namespace.leases().is_empty());
}

#[test]
fn a_waiter_survives_ended_watches_and_410() {
    let namespace = namespace();
    let stream = |events: &str| {
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        Respond(format!("{head}{events}"))
    };
    let gone = "{\"type\":\"ERROR\",\"object\":{\"kind\":\"Status\",\"code\":410}}\n";
    let gone = format!("{:x}\r\n{gone}\r\n", gone.len());
    let script = vec![stream("0\r\n\r\n"), stream(&gone), status(410, ""), stream("")];
    let (url, watches) = scripted(&namespace, "watch=1", script);
    let lease = lock(&connect(&namespace.url()), "a").acquire().unwrap();
    let waiting = enqueue(&namespace, lock(&connect(&url), "a"), 1);
    let place = namespace.waiters("a");
    eventually("the fifth watch has begun", || watches.load(Ordering::Relaxed) >= 5);
    assert_eq!(namespace.waiters("a"), place);
    lease.release().unwrap();
    assert!(waiting.join().unwrap().fence() > lease.fence());
}

#[test]
fn a_client_whose_watch_lags_joins_at_the_end_of_the_queue() {
    let namespace = namespace();
    let (url, _) = scripted(&namespace, "watch=1", vec![status(403, ""); 100]);
    let lagging = connect(&url);
    let _lease = lock(&connect(&namespace.url()), "a").acquire().unwrap();
    let _first = enqueue(&namespace, lock(&lagging, "a"), 1);
    // The second waiter's ticket is ahead of the lagging client's estimate of the server's time.
    let ticket = 4_000_000_000_000_000_u64;
    let second = json!({"waiter.fencelock/second": ticket.to_string()});
    namespace.patch("a", &json!({"metadata": {"annotations": second}}));
    let _third = enqueue(&namespace, lock(&lagging, "a").label("third"), 3);
    let queue = namespace.lease("a")["metadata"]["annotations"].to_string();
    assert!(queue.contains(&format!("{} third", ticket + 1)), "{queue}");
}

#[test]
fn a_grant_or_a_release_whose_response_is_lost_counts() {
    let namespace = namespace();
    let (url, _) = scripted(&namespace, "POST", vec![LoseResponse]);
    let lease = lock(&connect(&url), "a").try_acquire().unwrap().unwrap();
    assert_eq!(namespace.lease("a")["spec"]["leaseTransitions"], 0);
    lease.release().unwrap();
    let (url, patches) = scripted(&namespace, "PATCH", vec![Pass, LoseResponse]);
    lock(&connect(&url), "a").acquire().unwrap().release().unwrap();
    assert_eq!((namespace.holder("a"), patches.load(Ordering::Relaxed)), (None, 3));
}

#[test]
fn a_denial_by_a_starting_server_is_an_outage() {
    for readiness in [500, 403] {
        let (namespace, is_ready) = (namespace(), Arc::new(AtomicBool::new(false)));
        let flag = is_ready.clone();
        let gateway = namespace.gateway(move |line| {
            let code = if line.contains("/readyz") { readiness } else { 403 };
            if flag.load(Ordering::Relaxed) { Pass } else { status(code, "") }
        });
        let client = Client::lazy(&gateway.url, options()).unwrap();
        let error = lock(&client, "a").try_acquire().unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.is_retryable(), "{error}");
        assert!(error.to_string().contains("403"), "{error}");
        is_ready.store(true, Ordering::Relaxed);
        assert!(lock(&client, "a").try_acquire().unwrap().is_some());
    }
}

#[test]
fn a_denial_just_before_the_server_is_ready_is_retried() {
    let (url, _) = scripted(&namespace(), "/leases/", vec![status(403, "")]);
    assert!(lock(&connect(&url), "a").try_acquire().unwrap().is_some());
}

#[test]
fn a_passing_denial_does_not_make_a_job_run_again() {
    let namespace = namespace();
    // The first denial is followed by a second try in any case.
    let (url, _) = scripted(&namespace, "POST", vec![Pass, status(403, ""), status(403, "")]);
    let job = lock(&connect(&url), "a").once_in(crate::TTL);
    let lease = job.acquire().unwrap();
    lease.mark_done_with(None).unwrap();
    lease.release().unwrap();
    assert!(job.acquire().unwrap().is_done());
}

#[test]
fn a_pair_costs_two_requests() {
    let (url, requests) = scripted(&namespace(), "/leases/a", Vec::new());
    let lock = lock(&connect(&url), "a");
    lock.acquire().unwrap().release().unwrap();
    let before = requests.load(Ordering::Relaxed);
    for _ in 0..5 {
        lock.acquire().unwrap().release().unwrap();
    }
    assert_eq!(requests.load(Ordering::Relaxed) - before, 10);
}
