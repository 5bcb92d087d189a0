//! An acquire returns no lease that has ended before its caller ran again.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::{ErrorKind, Expiry, LockSettings, blocking};

use crate::common::{FAILING_WAIT, HANG_LIMIT, Stage, eventually};
use crate::either::{Client, Kind, on_both_clients, with};

/// A TTL that the tests let run out. It also limits the wait for the response to an attempt.
const BRIEF: Duration = FAILING_WAIT;
const WAIT: Option<Duration> = Some(HANG_LIMIT);

fn brief() -> LockSettings {
    LockSettings { ttl: Some(BRIEF), renew: Some(false), ..LockSettings::default() }
}

on_both_clients!(an_event_loop_waits_again_at_its_old_place);
fn an_event_loop_waits_again_at_its_old_place(kind: Kind) {
    let stage = Stage::new();
    let (client, plain) = (kind.connect(&stage.url()).unwrap(), LockSettings::default());
    let first = client.acquire("a", &plain).unwrap();
    let [late, second, third] =
        [(&brief(), 1), (&plain, 2), (&plain, 3)].map(|(settings, place)| {
            let pending = client.begin(&["a"], settings, WAIT).unwrap();
            eventually("a waiter is queued", || stage.waiters("a") == place);
            pending
        });
    first.release().unwrap();
    let ended = late.grant().unwrap().unwrap();
    let second = second.finish().unwrap().unwrap();
    assert!(!ended.accept(), "[broken promise] two holders");
    let late = ended.resume();
    eventually("it is back in the queue", || stage.waiters("a") == 2);
    second.release().unwrap();
    let lease = late.finish().unwrap().unwrap();
    let fence = lease.fence();
    drop(lease.release());
    assert!(fence < third.finish().unwrap().unwrap().fence(), "it comes before the third waiter");
}

on_both_clients!(several_locks_are_taken_again_if_one_has_ended);
fn several_locks_are_taken_again_if_one_has_ended(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let ended = client.begin(&["a", "b"], &LockSettings::default(), WAIT).unwrap();
    let ended = ended.grant().unwrap().unwrap();
    let holder = client.inspect("b").holder.unwrap().id;
    client.act("b", &holder, fencelock::TokenAction::ReleaseHolder).unwrap();
    // The server sends its message about the loss before it answers this.
    client.inspect("b");
    assert!(!ended.accept());
    let a = ended.resume().finish().unwrap().unwrap();
    assert!(a.is_held() && a.take_other().unwrap().is_held());
}

on_both_clients!(after_the_time_limit_one_attempt_decides);
fn after_the_time_limit_one_attempt_decides(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let fixed = LockSettings { expiry: Some(Expiry::After(BRIEF)), ..LockSettings::default() };
    let lapse = |pending: crate::either::Pending| {
        let lease = pending.grant().unwrap().unwrap();
        eventually("the lease has ended", || stage.is_clean("a"));
        assert!(!lease.accept());
        lease
    };
    let ended = lapse(client.begin(&["a"], &brief(), Some(BRIEF)).unwrap());
    let again = lapse(ended.resume());
    assert_eq!(again.resume().finish().err().unwrap().kind(), ErrorKind::AcquireTimeout);

    let ended = lapse(client.begin(&["a"], &fixed, None).unwrap());
    let _other = client.acquire("a", &LockSettings::default()).unwrap();
    assert!(ended.resume().finish().unwrap().is_none(), "for a try, a taken lock is no error");
}

on_both_clients!(a_single_attempt_returns_no_lease_that_has_ended);
fn a_single_attempt_returns_no_lease_that_has_ended(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    for wait in [None, Some(Duration::ZERO)] {
        let ended = client.begin(&["a"], &brief(), wait).unwrap().grant().unwrap().unwrap();
        let other = client.acquire("a", &LockSettings::default()).unwrap();
        assert!(!ended.accept(), "[broken promise] two holders");
        let outcome = ended.resume().finish().map(|lease| lease.is_some());
        let expected = wait.map_or(Ok(false), |_| Err(ErrorKind::AcquireTimeout));
        assert_eq!(outcome.map_err(|error| error.kind()), expected);
        other.release().unwrap();
    }
}

#[test]
fn a_blocked_host_does_not_blame_the_server_for_its_single_attempt() {
    let stage = Stage::new();
    let client = Kind::Portable.connect(&stage.url()).unwrap();
    let Client::Portable(host) = &client else { unreachable!() };
    client.acquire("loads the script", &LockSettings::default()).unwrap().release().unwrap();
    stage.server.pause();
    let pending = client.begin(&["a"], &brief(), None).unwrap();
    with(host, |client, began| {
        stage.server.resume();
        let blocked = Instant::now();
        eventually("the response timeout is over", || blocked.elapsed() > BRIEF * 3 / 2);
        stage.query::<()>("SET a theirs PX 60000");
        // An event loop runs its timers before it reads its sockets.
        client.wake(began + blocked.elapsed());
    });
    assert!(pending.finish().unwrap().is_none());
}

#[test]
fn a_task_whose_runtime_was_blocked_waits_again() {
    let stage = Stage::new();
    let other = blocking::Client::connect(&stage.url()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime.block_on(fencelock::Client::connect(&stage.url())).unwrap();
    let run_until = |what: &str, is: &dyn Fn() -> bool| {
        eventually(what, || {
            runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
            is()
        });
    };
    let first = other.lock("a").acquire().unwrap();
    let task = runtime.spawn(client.lock("a").ttl(BRIEF).renew(false).acquire());
    run_until("a waiter is queued", &|| stage.waiters("a") == 1);
    first.release().unwrap();
    // The engine receives the grant, while the runtime is blocked until the lease has ended.
    let second = other.lock("a").acquire().unwrap();
    run_until("it waits again", &|| stage.waiters("a") == 1 || task.is_finished());
    assert!(!task.is_finished(), "[broken promise] two holders");
    second.release().unwrap();
    assert!(runtime.block_on(task).unwrap().unwrap().fence() > second.fence());
}

#[test]
fn a_stalled_thread_waits_again() {
    let stage = Stage::new();
    let (client, other) = (stage.url(), stage.url());
    let [client, other] = [client, other].map(|url| blocking::Client::connect(&url).unwrap());
    let (is_granted, may_run) = (AtomicBool::new(false), AtomicBool::new(false));
    let first = other.lock("a").acquire().unwrap();
    thread::scope(|threads| {
        let waiter = threads.spawn(|| {
            // A Python signal handler can block a waiting thread in this way.
            let mut stand_still = || {
                if stage.waiters("a") == 1 && !is_granted.swap(true, Ordering::Relaxed) {
                    eventually("the thread may run", || may_run.load(Ordering::Relaxed));
                }
                false
            };
            client.lock("a").settings(&brief()).acquire_with(WAIT, Some(&mut stand_still)).unwrap()
        });
        eventually("the thread stands still", || is_granted.load(Ordering::Relaxed));
        first.release().unwrap();
        let second = other.lock("a").acquire().unwrap();
        may_run.store(true, Ordering::Relaxed);
        eventually("it waits again", || stage.waiters("a") == 1 || waiter.is_finished());
        assert!(!waiter.is_finished(), "[broken promise] two holders");
        second.release().unwrap();
        assert!(waiter.join().unwrap().fence() > second.fence());
    });
}
