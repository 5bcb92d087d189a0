//! The API for event loops, on a connection that the loop's thread writes and reads.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease};
use fencelock::completion::{Operation, Started};
use fencelock::{ClientOptions, Error, ErrorKind, EventLoop, LossReason, Result};

use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, RENEWED_TTL, Stage, assert_holds_for, connection_id,
    eventually, is_alone, is_caller_id, patient,
};

/// A minimal event loop that drives only the client.
struct Loop {
    event_loop: EventLoop,
    poll: mio::Poll,
}

impl Loop {
    fn new() -> Self {
        let event_loop = EventLoop::new().unwrap();
        let poll = mio::Poll::new().unwrap();
        let (descriptor, readable) = (event_loop.descriptor(), mio::Interest::READABLE);
        let mut source = mio::unix::SourceFd(&descriptor);
        poll.registry().register(&mut source, mio::Token(0), readable).unwrap();
        Self { event_loop, poll }
    }

    /// Returns a new loop, and a client that has a connection for it.
    fn with_client(url: &str, options: ClientOptions) -> (Self, Client) {
        let (mut this, client) = (Self::new(), Client::lazy(url, options).unwrap());
        let (send, connected) = channel();
        let done = move |outcome| send.send(outcome).unwrap();
        let _operation = client.begin_connect(&this.event_loop, done).unwrap();
        this.next(&connected).unwrap();
        this.await_own_connection(&client);
        (this, client)
    }

    fn run_pass(&mut self, within: Duration) {
        // The poll is edge-triggered, so it reports only new events.
        let mut events = mio::Events::with_capacity(1);
        self.poll.poll(&mut events, Some(within)).unwrap();
        self.event_loop.run_pass();
    }

    fn run_until(&mut self, what: &str, mut is: impl FnMut() -> bool) {
        eventually(what, || {
            if self.event_loop.take_unsent() {
                self.event_loop.flush();
            }
            self.run_pass(Duration::from_millis(1));
            is()
        });
    }

    /// Runs the loop until the next outcome arrives.
    fn next<T>(&mut self, outcomes: &Receiver<T>) -> T {
        let end = Instant::now() + HANG_LIMIT;
        loop {
            if self.event_loop.take_unsent() {
                self.event_loop.flush();
            }
            if let Ok(outcome) = outcomes.try_recv() {
                return outcome;
            }
            assert!(Instant::now() < end, "no outcome");
            // Callbacks from the engine's thread don't wake this loop, so it needs a timeout.
            self.run_pass(Duration::from_millis(20));
        }
    }

    fn begin(
        &self,
        client: &Client,
        name: &str,
        timeout: Option<Duration>,
        outcomes: &Sender<Result<Lease>>,
    ) -> Operation {
        let send = outcomes.clone();
        let done = move |outcome| drop(send.send(outcome));
        client.lock(name).ttl(LONG_TTL).begin_acquire(&self.event_loop, timeout, done).unwrap()
    }

    fn acquire(&mut self, client: &Client, name: &str) -> Result<Lease> {
        let (send, outcomes) = channel();
        let _operation = self.begin(client, name, None, &send);
        self.next(&outcomes)
    }

    fn begin_release(&self, lease: &Lease, limit: Option<Duration>) -> Receiver<Result<()>> {
        let (send, outcomes) = channel();
        let done = move |outcome| drop(send.send(outcome));
        lease.begin_release(&self.event_loop, limit, done).unwrap();
        outcomes
    }

    fn release(&mut self, lease: &Lease) -> Result<()> {
        let outcome = self.begin_release(lease, None);
        self.next(&outcome)
    }

    /// Uses a client until this loop has a connection of its own. Only then does the loop's thread
    /// get the outcome of an acquire.
    fn await_own_connection(&mut self, client: &Client) {
        let here = std::thread::current().id();
        eventually("the loop has its own connection", || {
            let (send, outcomes) = channel();
            let done = move |lease| drop(send.send((lease, std::thread::current().id())));
            let _operation =
                client.lock("warm").begin_acquire(&self.event_loop, None, done).unwrap();
            // If the engine has already finished the call, its callback runs on this thread, too.
            let early = outcomes.try_recv();
            let is_early = early.is_ok();
            let (lease, thread) = early.unwrap_or_else(|_| self.next(&outcomes));
            // A test may have a response timeout that a busy machine exceeds.
            lease.is_ok_and(|lease| self.release(&lease).is_ok()) && thread == here && !is_early
        });
    }
}

fn default_loop(stage: &Stage) -> (Loop, Client) {
    Loop::with_client(&stage.url(), patient())
}

fn connections(stage: &Stage) -> usize {
    stage.connections().len()
}

/// Returns the id of the only connection without a subscription whose last command was `command`.
fn connection_that_ran(stage: &Stage, command: &str) -> String {
    let mut ran = stage.connections_that_ran(command);
    ran.retain(|line| line.contains(" sub=0 "));
    let [one] = &ran[..] else { panic!("not one: {ran:?}") };
    connection_id(one).to_owned()
}

#[test]
fn an_unawaited_release_completes_without_running_the_loop() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let first = driver.acquire(&client, "a").unwrap();
    driver.release(&first).unwrap();
    let lease = driver.acquire(&client, "a").unwrap();
    // The server now answers the release with NOSCRIPT.
    stage.query::<()>("SCRIPT FLUSH");
    lease.give_back_by(&driver.event_loop);
    eventually("the lock is free", || stage.is_clean("a"));
}

#[test]
fn an_acquire_after_an_unawaited_release_is_written_at_once() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let lease = driver.acquire(&client, "a").unwrap();
    let (send, outcomes) = channel();
    driver.event_loop.take_unsent();
    lease.give_back_by(&driver.event_loop);
    let _operation = driver.begin(&client, "a", None, &send);
    assert!(!driver.event_loop.take_unsent(), "it waits for a flush");
    assert!(driver.next(&outcomes).unwrap().fence() > lease.fence());
}

#[test]
fn acquire_and_release_take_two_calls_on_the_loops_connection() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    assert_eq!(connections(&stage), 2);
    let mut last = 0;
    let calls = stage.usual_script_calls(|| {
        let lease = driver.acquire(&client, "a").unwrap();
        assert!(lease.is_held() && lease.fence() > last);
        last = lease.fence();
        driver.release(&lease).unwrap();
        assert_eq!(lease.check().unwrap_err().kind(), ErrorKind::NotHeld);
    });
    assert_eq!(calls, 2);
    connection_that_ran(&stage, "evalsha");
    drop(driver);
    eventually("it is closed with the loop", || connections(&stage) == 1);
    assert!(stage.is_clean("a"));
}

#[test]
fn requests_started_while_a_reply_is_outstanding_are_sent_together() {
    // These fit into a new client's window. Further requests would take the shared connection, and the
    // engine's thread could deliver their leases before this thread has delivered the first.
    const COUNT: usize = 60;
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let (send, outcomes) = channel();
    stage.server.pause();
    let begin = |i: usize| driver.begin(&client, &format!("lock {i}"), None, &send);
    let first = begin(0);
    assert!(!driver.event_loop.take_unsent(), "alone, it is sent at once");
    let others: Vec<_> = (1..COUNT).map(begin).collect();
    assert!(driver.event_loop.take_unsent());
    assert!(!driver.event_loop.take_unsent(), "told once");
    driver.event_loop.flush();
    stage.server.resume();
    let leases: Vec<_> = (0..COUNT).map(|_| driver.next(&outcomes).unwrap()).collect();
    drop((first, others));
    // The leases arrive in the order of the requests.
    let names: Vec<_> = leases.iter().map(|lease| lease.name().to_owned()).collect();
    assert_eq!(names, (0..COUNT).map(|i| format!("lock {i}")).collect::<Vec<_>>());
    let releases: Vec<_> = leases.iter().map(|lease| driver.begin_release(lease, None)).collect();
    for released in releases {
        driver.next(&released).unwrap();
    }
    let exists =
        |i| redis::cmd("EXISTS").arg(format!("lock {i}")).query(&mut stage.server.connection());
    assert!((0..COUNT).all(|i| exists(i) == Ok(false)));
}

#[test]
fn scripts_are_resent_after_a_script_flush() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let lease = driver.acquire(&client, "a").unwrap();
    stage.query::<String>("SCRIPT FLUSH");
    driver.release(&lease).unwrap();
    stage.query::<String>("SCRIPT FLUSH");
    let lease = driver.acquire(&client, "a").unwrap();
    driver.release(&lease).unwrap();
}

#[test]
fn a_wait_goes_on_in_the_engine_and_ends_by_the_holders_release() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let holder = driver.acquire(&client, "a").unwrap();
    let (send, outcomes) = channel();
    let waiting = driver.begin(&client, "a", None, &send);
    let given_up = driver.begin(&client, "a", None, &send);
    driver.event_loop.flush();
    eventually("they wait", || {
        driver.run_pass(Duration::from_millis(1));
        stage.waiters("a") == 2
    });
    drop(given_up);
    eventually("one leaves", || stage.waiters("a") == 1);
    let timed = driver.begin(&client, "a", Some(FAILING_WAIT), &send);
    let error = driver.next(&outcomes).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("a")));
    driver.release(&holder).unwrap();
    let lease = driver.next(&outcomes).unwrap();
    drop((waiting, timed));
    driver.release(&lease).unwrap();
    assert!(stage.is_clean("a"));
}

/// Returns a loop whose connection has subscribed during a first wait, its client, and a second client.
fn subscribed_loop(stage: &Stage) -> (Loop, Client, Client) {
    let (mut driver, client) = default_loop(stage);
    let other = Client::connect(&stage.url()).unwrap();
    let held = other.lock("a").acquire().unwrap();
    let (send, outcomes) = channel();
    let _waiting = driver.begin(&client, "a", None, &send);
    driver.run_until("its connection listens", || stage.caller_channels() == 1);
    // The confirmation of the subscription precedes the next reply on the loop's connection.
    driver.await_own_connection(&client);
    held.release().unwrap();
    let lease = driver.next(&outcomes).unwrap();
    driver.release(&lease).unwrap();
    (driver, client, other)
}

#[test]
fn after_its_first_wait_a_loop_receives_grants_on_its_connection() {
    let stage = Stage::new();
    let (mut driver, client, other) = subscribed_loop(&stage);
    let (send, outcomes) = channel();
    for _ in 0..3 {
        let held = other.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let _waiting = driver.begin(&client, "a", None, &send);
        driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
        assert!(stage.is_waiter_subscribed_directly());
        let (lease, calls) = stage.count_script_calls(|| {
            held.release().unwrap();
            driver.next(&outcomes).unwrap()
        });
        assert_eq!(calls, 1, "the message, not a poll");
        driver.release(&lease).unwrap();
    }
    // Now a wait is cancelled, a connection is killed, and the client is closed.
    let held = other.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let waiting = driver.begin(&client, "a", None, &send);
    driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
    drop(waiting);
    driver.run_until("it leaves", || stage.waiters("a") == 0);
    let _waiting = driver.begin(&client, "a", None, &send);
    driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
    let _: u64 = stage.query("CLIENT KILL TYPE pubsub");
    driver.run_until(
        "the engine waits in its place",
        || matches!(&stage.listeners()[..], [one] if !is_caller_id(one)),
    );
    held.release().unwrap();
    let lease = driver.next(&outcomes).unwrap();
    let _waiting = driver.begin(&client, "a", None, &send);
    driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
    client.close();
    assert_eq!(driver.next(&outcomes).unwrap_err().kind(), ErrorKind::Closed);
    drop(lease);
    eventually("nothing is left", || stage.is_clean("a") && stage.caller_channels() == 0);
}

#[test]
fn the_engine_finds_and_renews_a_grant_while_the_loop_is_blocked() {
    let stage = Stage::new();
    let (mut driver, client, other) = subscribed_loop(&stage);
    let (send, outcomes) = channel();
    let held = other.lock("a").acquire().unwrap();
    let lock = client.lock("a").ttl(RENEWED_TTL);
    let done = move |outcome| drop(send.send(outcome));
    let _waiting = lock.begin_acquire(&driver.event_loop, None, done).unwrap();
    driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
    // The loop owns the attempt until it has read the "queued" reply, which precedes this one.
    let behind = driver.acquire(&client, "b").unwrap();
    driver.release(&behind).unwrap();
    assert!(stage.is_waiter_subscribed_directly());
    held.release().unwrap();
    let holder = || stage.query::<Option<String>>("GET a");
    let granted = holder();
    // The loop doesn't run for longer than the TTL.
    assert_holds_for(RENEWED_TTL, || holder() == granted);
    let lease = driver.next(&outcomes).unwrap();
    lease.check().unwrap();
    driver.release(&lease).unwrap();
    assert!(stage.is_clean("a"));
}

#[test]
fn an_acquire_dropped_before_its_reply_is_cancelled_on_the_same_connection() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    for _ in ["tells the server the scripts", "finds them known"] {
        let lease = driver.acquire(&client, "known").unwrap();
        driver.release(&lease).unwrap();
    }
    let own = connection_that_ran(&stage, "evalsha");
    let (send, outcomes) = channel();
    stage.server.pause();
    drop(driver.begin(&client, "a", None, &send));
    // The loop doesn't run from here on, so the drop must have sent the cancel.
    stage.server.resume();
    eventually("it was granted, and is free", || {
        stage.query::<u64>("EXISTS {a}:fl:f") == 1 && stage.is_clean("a")
    });
    // On another connection, the cancel could have overtaken the acquire.
    assert_eq!(connection_that_ran(&stage, "eval"), own);
    assert!(outcomes.try_recv().is_err());
}

#[test]
fn dropping_the_loop_frees_the_locks_of_requests_in_flight() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let (send, outcomes) = channel();
    let held = driver.acquire(&client, "held").unwrap();
    stage.server.pause();
    let _acquiring = driver.begin(&client, "asked", None, &send);
    let released = driver.begin_release(&held, None);
    driver.event_loop.flush();
    drop(driver);
    stage.server.resume();
    eventually("both are free", || {
        stage.script_calls() > 2 && stage.is_clean("held") && stage.is_clean("asked")
    });
    let error = outcomes.recv_timeout(HANG_LIMIT).unwrap().unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Unavailable, Some("asked")), "{error}");
    released.recv_timeout(HANG_LIMIT).unwrap().unwrap();
}

#[test]
fn a_connection_that_breaks_loses_nothing() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    for round in 0..5 {
        let lease = driver.acquire(&client, "a").unwrap();
        stage.query::<i64>("CLIENT KILL TYPE normal SKIPME yes");
        driver.release(&lease).unwrap();
        assert!(stage.is_clean("a"), "round {round}");
        stage.query::<i64>("CLIENT KILL TYPE normal SKIPME yes");
    }
    // The loop reconnects after a delay, so as not to flood a server that refuses connections.
    eventually("it has a connection of its own again", || {
        let lease = driver.acquire(&client, "a").unwrap();
        driver.release(&lease).unwrap();
        connections(&stage) == 2
    });
}

#[test]
fn a_server_that_falls_silent_ends_an_attempt_and_nothing_stays_behind() {
    let stage = Stage::new();
    let options = ClientOptions::new().response_timeout(Duration::from_millis(100));
    let (mut driver, client) = Loop::with_client(&stage.url(), options);
    let lease = (0..100).find_map(|_| driver.acquire(&client, "held").ok()).unwrap();
    let (send, outcomes) = channel();
    stage.server.pause();
    let acquiring = driver.begin(&client, "a", Some(Duration::from_millis(400)), &send);
    let released = driver.begin_release(&lease, Some(Duration::from_millis(300)));
    driver.event_loop.flush();
    let error = driver.next(&outcomes).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    let error = driver.next(&released).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Unavailable, Some("held")), "{error}");
    stage.server.resume();
    drop(acquiring);
    eventually("both are free", || stage.is_clean("a") && stage.is_clean("held"));
}

#[test]
fn closing_the_client_ends_the_loops_requests() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let (send, outcomes) = channel();
    stage.server.pause();
    let acquiring = driver.begin(&client, "a", None, &send);
    let closing = std::thread::spawn({
        let client = client.clone();
        move || client.close()
    });
    let error = driver.next(&outcomes).map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed, "{error}");
    stage.server.resume();
    closing.join().unwrap();
    drop(acquiring);
    let again = client.lock("a").begin_acquire(&driver.event_loop, None, |_| ());
    assert_eq!(again.unwrap_err().kind(), ErrorKind::Closed);
    eventually("it has no connection", || connections(&stage) == 0);
}

#[test]
fn closing_right_after_waits_were_given_up_leaves_nothing() {
    let stage = Stage::new();
    for round in 0..4 {
        let (mut driver, client) = default_loop(&stage);
        let held = driver.acquire(&client, "a").unwrap();
        let (send, outcomes) = channel();
        let waiting: Vec<_> = (0..40).map(|_| driver.begin(&client, "a", None, &send)).collect();
        if round % 2 == 1 {
            driver.run_until("some wait", || stage.waiters("a") > 10);
        }
        drop(waiting);
        let _released = driver.begin_release(&held, None);
        // The loop doesn't run again.
        client.close();
        eventually("nothing is left", || stage.is_clean("a"));
        assert!(outcomes.try_recv().is_err());
    }
}

#[test]
fn a_loops_connection_logs_in_and_names_a_missing_permission() {
    let stage = Stage::new();
    stage.query::<String>("ACL SETUSER app on >secret ~* &* +@all");
    let url = format!("redis://app:secret@127.0.0.1:{}/3", stage.server.port());
    let (mut driver, client) = Loop::with_client(&url, ClientOptions::new());
    let lease = driver.acquire(&client, "a").unwrap();
    assert_eq!(stage.query::<String>("INFO keyspace").matches("db3:").count(), 1);
    driver.release(&lease).unwrap();
    stage.query::<String>("ACL SETUSER app -set");
    let error: Error = driver.acquire(&client, "a").unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Denied, Some("a")), "{error}");
    assert!(error.to_string().contains("set"), "{error}");
}

#[test]
fn releasing_a_lost_lease_reports_the_loss() {
    let stage = Stage::new();
    let (mut driver, client) = default_loop(&stage);
    let lease = driver.acquire(&client, "a").unwrap();
    stage.query::<u64>("DEL a");
    let error = driver.release(&lease).unwrap_err();
    assert_eq!((error.kind(), error.loss()), (ErrorKind::Lost, Some(LossReason::Refused)));
}

#[test]
fn started_requests_are_sent_even_if_the_loop_never_runs() {
    let stage = Stage::new();
    let (mut event_loop, client) = default_loop(&stage);
    // Load the scripts first, as handling NOSCRIPT would need the loop to run.
    let first = event_loop.acquire(&client, "a").unwrap();
    event_loop.release(&first).unwrap();
    let mut outcomes = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let lease = client.lock(name).ttl(LONG_TTL).acquire().unwrap();
        outcomes.push(event_loop.begin_release(&lease, None));
        eventually("it is released", || stage.is_clean(name));
    }
}

#[test]
fn the_engine_takes_over_a_threads_request_to_a_silent_server() {
    let stage = Stage::new();
    let (mut event_loop, client) = Loop::with_client(&stage.url(), ClientOptions::new());
    let lock = client.lock("a").ttl(LONG_TTL);
    let (send, outcomes) = channel();
    let begin = |event_loop: &Loop| {
        let send = send.clone();
        let done = move |outcome| drop(send.send(outcome));
        lock.acquire_or_begin(&event_loop.event_loop, None, done).unwrap()
    };
    let (send_release, released) = channel();
    let release = |lease: &Lease| {
        let send_release = send_release.clone();
        lease.release_or_begin(move |outcome| drop(send_release.send(outcome))).unwrap()
    };
    // A call stays on the thread only if the server answers within 300 ms.
    eventually("an acquire and its release complete on the thread", || {
        let (lease, was_direct) = match begin(&event_loop) {
            Started::Done(lease) => (lease, true),
            Started::Begun(_acquire) => (event_loop.next(&outcomes).unwrap(), false),
        };
        let is_released = release(&lease);
        if !is_released {
            event_loop.next(&released).unwrap();
        }
        was_direct && is_released
    });
    stage.server.pause();
    let Started::Begun(_acquire) = begin(&event_loop) else { panic!("the server was silent") };
    stage.server.resume();
    let lease = event_loop.next(&outcomes).unwrap();
    stage.server.pause();
    assert!(!release(&lease) && !lease.is_held());
    stage.server.resume();
    event_loop.next(&released).unwrap();
    eventually("nothing is left", || stage.is_clean("a"));
}

/// Tests that take much processor time.
mod ci {
    use super::*;

    #[test]
    fn requests_beyond_the_socket_buffer_are_all_sent() {
        // On a busy machine, these requests keep the process's one engine from serving other tests.
        if !is_alone("event_loop::ci::requests_beyond_the_socket_buffer_are_all_sent") {
            return;
        }
        let stage = Stage::new();
        let (mut driver, client) = default_loop(&stage);
        let (send, outcomes) = channel();
        stage.server.pause();
        let count = 12_000;
        let name = "x".repeat(400);
        let operations: Vec<_> =
            (0..count).map(|i| driver.begin(&client, &format!("{name}{i}"), None, &send)).collect();
        driver.event_loop.flush();
        stage.server.resume();
        let leases: Vec<_> = (0..count).map(|_| driver.next(&outcomes).unwrap()).collect();
        drop(operations);
        assert!(leases.iter().all(Lease::is_held));
    }

    #[test]
    fn dropped_loops_leak_no_descriptors() {
        // The descriptors of other tests would be counted too.
        if !is_alone("event_loop::ci::dropped_loops_leak_no_descriptors") {
            return;
        }
        let stage = Stage::new();
        let client = Client::connect(&stage.url()).unwrap();
        let open = || std::fs::read_dir("/proc/self/fd").unwrap().count();
        let before = open();
        for _ in 0..3 {
            Loop::new().await_own_connection(&client);
        }
        eventually("they are closed", || open() <= before);
    }

    #[test]
    fn a_waiter_keeps_its_place_when_the_idle_connection_of_its_loop_closes() {
        let stage = Stage::new();
        let (mut driver, client) = default_loop(&stage);
        let other = Client::connect(&stage.url()).unwrap();
        let held = other.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let (send, outcomes) = channel();
        // The first wait subscribes the loop's connection, and a later one relies on it.
        let mut first = None;
        eventually("a waiter relies on the loop's connection", || {
            drop(first.take());
            driver.run_until("the queue is empty", || stage.waiters("a") == 0);
            first = Some(driver.begin(&client, "a", None, &send));
            driver.run_until("a waiter is queued", || stage.waiters("a") == 1);
            stage.is_waiter_subscribed_directly()
        });
        let second = other.lock("a").ttl(LONG_TTL);
        let second = std::thread::spawn(move || second.acquire());
        driver.run_until("both wait by their engines", || {
            let listeners = stage.listeners();
            listeners.len() == 2 && !listeners.iter().any(|id| is_caller_id(id))
        });
        held.release().unwrap();
        let lease = driver.next(&outcomes).unwrap();
        assert!(!second.is_finished());
        driver.release(&lease).unwrap();
        second.join().unwrap().unwrap().release().unwrap();
    }
}
