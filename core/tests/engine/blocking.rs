//! The blocking API, in which each thread sends requests on its own connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, LossReason};
use fencelock_testserver::TestServer;

use crate::common::{
    HANG_LIMIT, LONG_TTL, RENEWED_TTL, Stage, assert_holds_for, await_return, closed_address,
    eventually, is_alone, patient,
};

#[test]
fn acquire_and_release_take_two_calls_and_leave_no_keys() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    lock.acquire().unwrap().release().unwrap();
    assert_eq!(stage.usual_script_calls(|| lock.acquire().unwrap().release().unwrap()), 2);
    assert!(stage.is_clean("a"));
}

#[test]
fn a_loss_after_a_job_is_recorded_does_not_fail_the_release() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    for (tick, is_marked, is_noticed) in
        [("1", true, true), ("2", true, false), ("3", false, false)]
    {
        let lease = client.lock("job").once(tick, None).acquire().unwrap();
        if is_marked {
            lease.mark_done_with(None).unwrap();
        }
        assert_eq!(stage.query::<u64>(&format!("DEL {}", lease.name())), 1);
        if is_noticed {
            assert_eq!(lease.renew().unwrap_err().kind(), ErrorKind::Lost);
        }
        let expected = if is_marked { Ok(()) } else { Err(ErrorKind::Lost) };
        assert_eq!(lease.release().map_err(|error| error.kind()), expected, "tick {tick}");
    }
}

/// The listener imitates a firewall that drops packets.
#[test]
fn a_callers_timeout_applies_while_connecting() {
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let full = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    full.bind(&any.into()).unwrap();
    full.listen(0).unwrap();
    let here = full.local_addr().unwrap().as_socket().unwrap();
    // Once the listener's backlog is full, the kernel drops new connection attempts.
    let soon = Duration::from_millis(300);
    let filling: Vec<_> =
        std::iter::from_fn(|| std::net::TcpStream::connect_timeout(&here, soon).ok()).collect();
    let client = Client::lazy(&format!("redis://{here}"), patient()).unwrap();
    let error =
        await_return(move || client.lock("a").ttl(LONG_TTL).try_acquire_with(Some(soon), None))
            .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    drop(filling);
}

#[test]
fn releasing_a_lost_lease_fails_without_waiting_for_a_silent_server() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let lease =
        client.lock("a").ttl(LONG_TTL).max_hold(Duration::from_millis(500)).acquire().unwrap();
    stage.server.pause();
    eventually("its time is over", || !lease.is_held());
    assert_eq!(
        await_return(move || lease.release()).unwrap_err().loss(),
        Some(LossReason::MaxHold)
    );
    stage.server.resume();
}

#[test]
fn after_a_drop_the_lock_is_free_for_the_next_request() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    stage.await_caller_connection(&client);
    let lock = client.lock("a").ttl(LONG_TTL);
    let calls = stage.usual_script_calls(|| {
        for round in 0..10 {
            assert!(lock.try_acquire().unwrap().is_some(), "round {round}");
        }
        eventually("the last is free, too", || stage.is_clean("a"));
    });
    assert_eq!(calls, 20);
    // Drop many leases at once, so that all replies arrive on one connection.
    let leases: Vec<_> = (0..300)
        .map(|number| client.lock(format!("l{number}")).ttl(LONG_TTL).acquire().unwrap())
        .collect();
    drop(leases);
    eventually("all are free", || (0..300).all(|number| stage.is_clean(&format!("l{number}"))));
}

#[test]
fn a_dropped_lease_is_released_even_if_its_connection_breaks() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    for _ in 0..5 {
        let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let _: u64 = stage.query("CLIENT KILL TYPE normal SKIPME yes");
        drop(lease);
        eventually("it is released by another", || stage.is_clean("a"));
    }
}

#[test]
fn a_contended_section_is_two_calls() {
    let stage = Stage::new();
    let clients: Vec<_> = (0..4).map(|_| Client::connect(&stage.url()).unwrap()).collect();
    let calls = stage.usual_script_calls(|| {
        std::thread::scope(|scope| {
            for client in &clients {
                let lock = client.lock("a").ttl(LONG_TTL);
                scope.spawn(move || {
                    (0..10).for_each(|_| lock.acquire().unwrap().release().unwrap());
                });
            }
        });
    });
    assert_eq!(calls, 2 * 4 * 10);
    assert!(stage.is_clean("a"));
}

#[test]
fn a_second_release_fails_with_not_held() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = client.lock("a").acquire().unwrap();
    lease.release().unwrap();
    assert_eq!(lease.release().unwrap_err().kind(), ErrorKind::NotHeld);
    assert_eq!(lease.check().unwrap_err().kind(), ErrorKind::NotHeld);
    assert_eq!(lease.renew().unwrap_err().kind(), ErrorKind::NotHeld);
}

#[test]
fn an_interrupt_ends_the_wait_and_leaves_the_queue() {
    let stage = Stage::new();
    let (a, b) = (Client::connect(&stage.url()).unwrap(), Client::connect(&stage.url()).unwrap());
    let held = a.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let waiting = std::thread::spawn({
        let stop = stop.clone();
        move || {
            let mut interrupt = || stop.load(Ordering::Relaxed);
            b.lock("a").ttl(LONG_TTL).acquire_with(None, Some(&mut interrupt)).map(drop)
        }
    });
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    stop.store(true, Ordering::Relaxed);
    assert_eq!(waiting.join().unwrap().unwrap_err().kind(), ErrorKind::Cancelled);
    eventually("the queue is left", || stage.waiters("a") == 0);
    assert!(held.is_held());
}

#[test]
fn an_interrupted_attempt_is_followed_by_a_cancel() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    lock.acquire().unwrap().release().unwrap();
    let before = stage.script_calls();
    stage.server.pause();
    let mut interrupt = || true;
    let outcome = lock.acquire_with(None, Some(&mut interrupt));
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Cancelled);
    stage.server.resume();
    // When the server resumes, it runs the acquire and then the cancel.
    eventually("the attempt was carried out", || stage.script_calls() > before);
    eventually("the lock is free", || stage.is_clean("a"));
}

#[test]
fn an_interrupt_ends_connecting() {
    // The kernel accepts connections, but nothing replies.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    let options = ClientOptions::new().connect_timeout(Duration::from_secs(600));
    let mut asked = 0;
    let mut interrupt = || {
        asked += 1;
        asked == 2
    };
    let outcome = Client::connect_interruptible(&url, options, &mut interrupt);
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Cancelled);
}

#[test]
fn on_lost_calls_back_once_with_the_reason() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let (send, receive) = mpsc::channel();
    let lease = client.lock("a").ttl(Duration::from_millis(100)).renew(false).acquire().unwrap();
    lease.on_lost(move |reason| send.send(reason).unwrap());
    assert_eq!(receive.recv_timeout(HANG_LIMIT).unwrap(), LossReason::Expired);

    let (send, receive) = mpsc::channel();
    let lease = client.lock("b").acquire().unwrap();
    lease.on_lost(move |reason| send.send(reason).unwrap());
    lease.release().unwrap();
    let outcome = receive.recv_timeout(HANG_LIMIT);
    assert_eq!(outcome, Err(mpsc::RecvTimeoutError::Disconnected), "a release is no loss");
}

#[test]
fn calls_succeed_after_a_script_flush() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    for _ in 0..3 {
        let _: () = stage.query("SCRIPT FLUSH");
        let lease = client.lock("a").acquire().unwrap();
        let _: () = stage.query("SCRIPT FLUSH");
        lease.renew().unwrap();
        let _: () = stage.query("SCRIPT FLUSH");
        lease.release().unwrap();
    }
}

#[test]
fn calls_succeed_after_the_server_closes_connections() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a");
    for _ in 0..5 {
        let _: u64 = stage.query("CLIENT KILL TYPE normal");
        let lease = lock.acquire().unwrap();
        let _: u64 = stage.query("CLIENT KILL TYPE normal");
        lease.release().unwrap();
    }
    eventually("nothing is left", || stage.is_clean("a"));
}

#[test]
fn a_client_reconnects_after_a_server_restart() {
    let stage = Stage::new();
    let client = Client::connect(&stage.server.url_without_pause()).unwrap();
    let lease = client.lock("a").acquire().unwrap();
    stage.server.kill();
    let error = client.lock("b").acquire_timeout(Duration::from_millis(200)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.is_retryable());
    stage.server.restart();
    let fence = lease.fence();
    let again = client.lock("a").acquire().unwrap();
    assert!(again.fence() > fence, "the fence grows although the server forgot it");
    assert_eq!(lease.renew().unwrap_err().loss(), Some(LossReason::Refused));
}

#[test]
fn a_waiter_outlives_a_restart_of_the_server() {
    let stage = Stage::new();
    let [a, b] = [(); 2].map(|()| Client::connect(&stage.server.url_without_pause()).unwrap());
    let held = a.lock("a").acquire().unwrap();
    let waiting = std::thread::spawn(move || b.lock("a").acquire());
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    stage.server.kill();
    stage.server.restart();
    let lease = waiting.join().unwrap().unwrap();
    assert!(lease.fence() > held.fence());
    let error = held.release().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "who had it before is told: {error}");
}

#[test]
fn a_stalled_server_ends_an_attempt_no_later_than_the_lease() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let lock = client.lock("a").ttl(Duration::from_millis(500));
    client.lock("a").acquire().unwrap().release().unwrap();
    stage.server.pause();
    let error = await_return(move || lock.try_acquire()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    stage.server.resume();
    eventually("nothing is left", || stage.is_clean("a"));
}

#[test]
fn bad_input_is_refused_before_anything_is_sent() {
    let stage = Stage::new();
    let kind = |error: fencelock::Error| error.kind();
    let client = Client::connect(&stage.url()).unwrap();
    let before = stage.script_calls();
    let long = "x".repeat(513);
    for lock in [
        client.lock(""),
        client.lock(long),
        client.lock("a:fl:q"),
        client.lock("a").ttl(Duration::from_millis(10)),
        client.lock("a").ttl(Duration::from_secs(10_000)),
        client.lock("a").max_hold(Duration::ZERO),
        client.lock("a").label("l".repeat(129)),
    ] {
        assert_eq!(kind(lock.check().unwrap_err()), ErrorKind::InvalidArgument);
        assert_eq!(kind(lock.acquire().unwrap_err()), ErrorKind::InvalidArgument);
        assert_eq!(kind(lock.try_acquire().unwrap_err()), ErrorKind::InvalidArgument);
    }
    assert_eq!(stage.script_calls(), before);
    let options = ClientOptions::new().connect_timeout(Duration::ZERO);
    assert_eq!(
        kind(Client::connect_with(&stage.url(), options).unwrap_err()),
        ErrorKind::InvalidArgument
    );
    let closed = format!("redis://{}", closed_address());
    assert_eq!(kind(Client::connect(&closed).unwrap_err()), ErrorKind::Unavailable);
}

#[test]
fn a_wrong_password_is_denied_and_never_shown() {
    let stage = Stage::new();
    let _: () = stage.query("CONFIG SET requirepass right");
    let url = stage.url().replace("redis://", "redis://:canary@");
    let error = Client::connect(&url).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert!(!format!("{error} {error:?}").contains("canary"));
    let lazy = Client::lazy(&url, ClientOptions::new()).unwrap();
    let error = lazy.lock("a").acquire().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert!(!format!("{error} {error:?} {lazy:?}").contains("canary"));
    let right = stage.url().replace("redis://", "redis://:right@");
    Client::connect(&right).unwrap().lock("a").acquire().unwrap().release().unwrap();
}

#[test]
fn another_type_at_the_key_is_an_error_and_is_left_alone() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let _: u64 = stage.query("RPUSH a 1");
    let error = client.lock("a").acquire().unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Backend, Some("a")));
    assert_eq!(stage.query::<String>("TYPE a"), "list");
}

#[test]
fn databases_have_separate_locks() {
    let stage = Stage::new();
    let other = stage.url().replace("/0", "/3");
    let (a, b) = (Client::connect(&stage.url()).unwrap(), Client::connect(&other).unwrap());
    let _held = a.lock("a").acquire().unwrap();
    let lease = b.lock("a").try_acquire().unwrap().unwrap();
    assert!(lease.is_held());
}

#[test]
fn a_server_without_push_is_served_over_a_second_connection() {
    let stage = Stage::new();
    let url = format!("{}?protocol=2", stage.url());
    let (a, b) = (Client::connect(&url).unwrap(), Client::connect(&url).unwrap());
    a.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    let held = a.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let waiting = std::thread::spawn(move || b.lock("a").ttl(LONG_TTL).acquire());
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    let (lease, woken_by) = stage.count_script_calls(|| {
        held.release().unwrap();
        waiting.join().unwrap().unwrap()
    });
    assert_eq!(woken_by, 1, "the message, not a poll");
    assert!(lease.is_held());
}

#[test]
fn a_foreign_holder_excludes_us_and_is_waited_for() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let _: () = stage.query("SET a foreign PX 60000 NX");
    assert!(client.lock("a").try_acquire().unwrap().is_none());
    let waiting = std::thread::spawn(move || client.lock("a").acquire());
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    let _: u64 = stage.query("DEL a");
    assert!(waiting.join().unwrap().unwrap().is_held());
}

#[test]
fn without_publish_the_first_waiter_polls() {
    let server = TestServer::start_with(&["--rename-command", "PUBLISH", ""]);
    let stage = Stage { server };
    let (a, b) = (Client::connect(&stage.url()).unwrap(), Client::connect(&stage.url()).unwrap());
    let held = a.lock("a").acquire().unwrap();
    let waiting = std::thread::spawn(move || b.lock("a").acquire());
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    held.release().unwrap();
    let lease = waiting.join().unwrap().unwrap();
    assert!(lease.fence() > held.fence());
    lease.release().unwrap();
    assert!(stage.is_clean("a"));
}

#[test]
fn a_lease_outlives_a_broken_connection() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = client.lock("a").ttl(RENEWED_TTL).acquire().unwrap();
    for _ in 0..4 {
        let _: u64 = stage.query("CLIENT KILL TYPE normal");
        let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
        let mut before = lease.remaining();
        eventually("it is renewed", || {
            assert!(lease.is_held(), "{:?}", lease.loss());
            let now = lease.remaining();
            std::mem::replace(&mut before, now) < now
        });
    }
    lease.release().unwrap();
}

#[test]
fn an_interrupt_ends_any_call_on_a_silent_server() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let given_back = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let kept = client.lock("b").ttl(RENEWED_TTL).acquire().unwrap();
    stage.server.pause();
    let errors = [
        client.inspect_with("a", Some(&mut || true)).unwrap_err(),
        kept.renew_with(Some(&mut || true)).unwrap_err(),
        given_back.release_with(Some(&mut || true)).unwrap_err(),
    ];
    stage.server.resume();
    assert!(errors.iter().all(|error| error.kind() == ErrorKind::Cancelled), "{errors:?}");
    assert_eq!(given_back.release().unwrap_err().kind(), ErrorKind::NotHeld);
    eventually("the release goes on in the background", || stage.is_clean("a"));
    // An interrupted renewal must not stop the automatic renewals.
    assert_holds_for(RENEWED_TTL, || kept.is_held());
    kept.release().unwrap();
}

#[test]
fn a_single_attempt_respects_the_callers_timeout() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    lock.acquire().unwrap().release().unwrap();
    stage.server.pause();
    let error = await_return(move || lock.try_acquire_with(Some(Duration::from_millis(100)), None))
        .unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Unavailable, Some("a")));
    stage.server.resume();
    eventually("what the attempt was granted late is given back", || stage.is_clean("a"));
}

#[test]
fn a_threads_timeout_applies_while_the_engine_is_stalled() {
    // A process has one engine, so the stall would let the leases of other tests expire.
    if !is_alone("blocking::a_threads_timeout_applies_while_the_engine_is_stalled") {
        return;
    }
    let stage = Stage::new();
    let client = Client::connect_with(&stage.url(), patient()).unwrap();
    let held = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let stranger = Client::lazy(&stage.url(), patient()).unwrap();
    let doomed = client.lock("b").ttl(LONG_TTL).acquire().unwrap();
    let (begins, begun_to_stand) = mpsc::channel();
    let (go_on, goes_on) = mpsc::channel::<()>();
    // A callback must not block. This one does, to stall the engine's thread.
    doomed.on_lost(move |_| {
        begins.send(()).unwrap();
        let _ = goes_on.recv();
    });
    let _: u64 = stage.query("DEL b");
    // The engine confirms its leases after it has lost its connection.
    let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
    begun_to_stand.recv_timeout(HANG_LIMIT).unwrap();
    // The lazy client would need the engine to open its first connection.
    let errors = [&client, &stranger].map(|client| client.lock("a").ttl(LONG_TTL)).map(|lock| {
        await_return(move || lock.acquire_timeout(Duration::from_millis(100))).unwrap_err()
    });
    go_on.send(()).unwrap();
    assert!(errors.iter().all(|error| error.kind() == ErrorKind::Unavailable), "{errors:?}");
    held.release().unwrap();
    eventually("the wait was given up", || stage.is_clean("a"));
}

/// Tests that take much processor time.
mod ci {
    use super::*;

    #[test]
    fn closing_during_acquires_and_releases_leaves_no_lock() {
        let stage = Stage::new();
        for round in 0..40 {
            let client = Client::connect(&stage.url()).unwrap();
            let names = ["a", "b"];
            let pairs = names.map(|name| {
                let lock = client.lock(name).ttl(LONG_TTL);
                std::thread::spawn(
                    move || while lock.acquire().and_then(|l| l.release()).is_ok() {},
                )
            });
            let before = stage.script_calls();
            eventually("pairs are made", || stage.script_calls() > before + round);
            client.close();
            for thread in pairs {
                thread.join().unwrap();
            }
            eventually("no lock is left", || names.iter().all(|name| stage.is_clean(name)));
        }
    }
}
