//! Responses that a real API server gives only under stress. A gateway injects them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fencelock_testserver::Interception::{self, LoseResponse, Pass, Respond};
use fencelock_testserver::TestNamespace;
use serde_json::json;

use crate::{HANG_LIMIT, connect, enqueue, eventually, lock, namespace};

fn status(code: u16, headers: &str) -> Interception {
    let body = format!(r#"{{"kind":"Status","code":{code},"message":"injected"}}"#);
    let length = body.len();
    Respond(format!(
        "HTTP/1.1 {code} No\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    ))
}

/// Starts a gateway that treats the requests with `part` in their first line by `script`, and
/// passes all later ones. Returns its URL, and the count of such requests.
fn scripted(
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
fn no_request_is_sent_before_retry_after() {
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
fn a_denial_by_a_starting_server_is_retried() {
    let namespace = namespace();
    let script = vec![Pass, status(403, ""), status(503, "")];
    let (url, reads) = scripted(&namespace, "/leases/", script);
    let client = connect(&url);
    client.inspect("a").unwrap();
    let _lease = lock(&client, "b").acquire_timeout(HANG_LIMIT).unwrap();
    assert!(reads.load(Ordering::Relaxed) > 3);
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
