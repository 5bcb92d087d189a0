//! Helpers that the core's test programs share.

#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::allow_attributes,
    reason = "each test uses a part; a test fails by panicking"
)]

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use fencelock::ClientOptions;
use fencelock::blocking::Client;
use fencelock_testserver::TestServer;
pub(crate) use fencelock_testserver::report::HANG_LIMIT;
use redis::ConnectionLike;

/// A lease of this TTL is neither renewed nor over within [`HANG_LIMIT`].
pub(crate) const LONG_TTL: Duration = Duration::from_secs(300);
/// The TTL for tests of renewal. It leaves a renewal more than 3 s.
pub(crate) const RENEWED_TTL: Duration = Duration::from_secs(5);
/// The timeout of a call that has to run out after the server has answered. Without that answer,
/// the call would fail with another error.
pub(crate) const FAILING_WAIT: Duration = Duration::from_secs(3);

/// Options whose timeouts outlast [`HANG_LIMIT`].
pub(crate) fn patient() -> ClientOptions {
    ClientOptions::new().connect_timeout(LONG_TTL).response_timeout(LONG_TTL)
}

/// Connects with [`patient`] options, as tests of the file store have to. A process opens one store
/// at a time, so a connect waits while other tests sync their new files to the disk.
pub(crate) fn connect_patiently(url: &str) -> fencelock::Result<Client> {
    Client::connect_with(url, patient())
}

/// A Redis server for one test, with helpers that inspect its keys and connections.
pub(crate) struct Stage {
    pub(crate) server: TestServer,
}

impl Stage {
    pub(crate) fn new() -> Self {
        Self { server: TestServer::start() }
    }

    pub(crate) fn url(&self) -> String {
        self.server.url()
    }

    /// Runs one command, whose arguments are separated by spaces.
    pub(crate) fn query<T: redis::FromRedisValue>(&self, command: &str) -> T {
        let mut words = command.split(' ');
        let mut cmd = redis::cmd(words.next().unwrap());
        for word in words {
            cmd.arg(word);
        }
        let value = self.server.connection().req_command(&cmd).unwrap();
        redis::from_redis_value(value).unwrap()
    }

    pub(crate) fn waiters(&self, name: &str) -> u64 {
        self.query(&format!("ZCARD {{{name}}}:fl:q"))
    }

    /// How many scripts clients have called, by their hash or with their text.
    pub(crate) fn script_calls(&self) -> u64 {
        script_calls_in(&self.query::<String>("INFO commandstats"))
    }

    /// Returns the result of `work`, and how many scripts were called meanwhile. The script in a
    /// login is not counted, as a caller's connection may open at any time.
    pub(crate) fn count_script_calls<T>(&self, work: impl FnOnce() -> T) -> (T, usize) {
        self.query::<()>("CONFIG SET slowlog-log-slower-than 0");
        self.query::<()>("SLOWLOG RESET");
        let result = work();
        let is_counted = |entry: &&Vec<redis::Value>| {
            let words: Vec<Vec<u8>> = redis::from_redis_value(entry[3].clone()).unwrap();
            words[0].starts_with(b"EVAL") && !words[1].starts_with(b"-- one_server")
        };
        let entries: Vec<Vec<redis::Value>> = self.query("SLOWLOG GET 128");
        (result, entries.iter().filter(is_counted).count())
    }

    /// Returns the median number of script calls in a round. The total would vary, as a client
    /// resends its request when the server stalls.
    pub(crate) fn usual_script_calls(&self, mut round: impl FnMut()) -> u64 {
        let mut counts = [(); 9].map(|()| {
            let before = self.script_calls();
            round();
            self.script_calls() - before
        });
        counts.sort_unstable();
        counts[4]
    }

    /// Returns the lines of `CLIENT LIST`, except for the connection that runs this command.
    pub(crate) fn connections(&self) -> Vec<String> {
        let list = self.query::<String>("CLIENT LIST");
        let others = list.lines().filter(|line| !line.contains(" cmd=client"));
        others.map(str::to_owned).collect()
    }

    /// Returns the connections whose last command was `command`.
    pub(crate) fn connections_that_ran(&self, command: &str) -> Vec<String> {
        let last = format!(" cmd={command} ");
        let mut connections = self.connections();
        connections.retain(|line| line.contains(&last));
        connections
    }

    /// Uses a client until its threads have a connection of their own. If that is slow to open, they
    /// use the engine's meanwhile. No other client may have acquired a lock yet.
    pub(crate) fn await_caller_connection(&self, client: &Client) {
        self.await_connection_for(client, "warm");
    }

    /// As [`await_caller_connection`](Self::await_caller_connection), with this lock.
    pub(crate) fn await_connection_for(&self, client: &Client, lock: &str) {
        eventually("a caller has its own connection", || {
            client.lock(lock).acquire().unwrap().release().unwrap();
            self.connections_that_ran("evalsha").iter().any(|line| line.contains(" sub=0 "))
        });
    }

    /// Returns the client ids of the waiters for lock `a`. A caller's connection that subscribes to
    /// its own grants has its own id.
    pub(crate) fn listeners(&self) -> Vec<String> {
        let entries: Vec<String> = self.query("HKEYS {a}:fl:w");
        entries.iter().filter_map(|entry| entry.strip_prefix('@')).map(str::to_owned).collect()
    }

    /// Whether lock `a` has one waiting client, whose only subscriber is a caller's connection and
    /// not the engine's.
    pub(crate) fn is_waiter_subscribed_directly(&self) -> bool {
        let listeners = self.listeners();
        let [one] = &listeners[..] else { return false };
        let told: (String, u64) = self.query(&format!("PUBSUB NUMSUB fl:c:{one}"));
        is_caller_id(one) && told.1 == 1
    }

    /// Counts the grant channels to which callers' connections subscribe.
    pub(crate) fn caller_channels(&self) -> usize {
        let channels: Vec<String> = self.query("PUBSUB CHANNELS fl:c:*");
        channels.iter().filter(|channel| is_caller_id(channel)).count()
    }

    /// Whether the lock has no holder and no waiters.
    pub(crate) fn is_clean(&self, name: &str) -> bool {
        self.query::<u64>(&format!("EXISTS {name} {{{name}}}:fl:q {{{name}}}:fl:w")) == 0
    }
}

/// Returns true if the test has its own process. Otherwise runs the test in a child process,
/// asserts that it passed, and returns false.
pub(crate) fn is_alone(test: &str) -> bool {
    const ALONE: &str = "FENCELOCK_TEST_ALONE";
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let mut program = Command::new(std::env::current_exe().unwrap());
    let done = program.args([test, "--exact"]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && said.contains("1 passed"), "{said}");
    false
}

/// As [`is_alone`], for the running test. All clients of a process share the engine's thread, so a
/// test needs its own if it keeps that thread busy, or if it needs responses within seconds.
pub(crate) fn has_own_engine() -> bool {
    is_alone(std::thread::current().name().unwrap())
}

/// Returns a local address that refuses connections. It stays bound, or another test's server could
/// take it.
pub(crate) fn closed_address() -> SocketAddr {
    let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().unwrap()));
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.local_addr().unwrap()
}

/// Polls until the condition holds. Panics after [`HANG_LIMIT`].
pub(crate) fn eventually(what: &str, mut is: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is() {
        assert!(begun.elapsed() < HANG_LIMIT, "timed out waiting until: {what}");
        // A poll often opens a connection, so a long wait polls less often.
        std::thread::sleep(
            (begun.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(50)),
        );
    }
}

/// As [`eventually`], while the runtime's other tasks go on.
pub(crate) async fn eventually_async(what: &str, mut is: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !is().await {
        assert!(begun.elapsed() < HANG_LIMIT, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Runs a call on another thread, and panics if it has not returned after [`HANG_LIMIT`].
pub(crate) fn await_return<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = std::thread::spawn(call);
    eventually("the call returns", || thread.is_finished());
    thread.join().unwrap()
}

/// Asserts that a condition is true from now until at least `time` has passed.
#[track_caller]
pub(crate) fn assert_holds_for(time: Duration, mut is: impl FnMut() -> bool) {
    let begun = Instant::now();
    loop {
        let passed = begun.elapsed();
        assert!(is(), "no longer so after {passed:?}");
        if passed > time {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Runs seven rounds of a wait with a TTL of 30 s or more, under one [`HANG_LIMIT`].
///
/// A waiter that misses a notification still finds its grant at its next heartbeat, after 9 s or
/// more. One such round would pass, but not all together.
#[track_caller]
pub(crate) fn assert_needs_no_heartbeat(mut round: impl FnMut()) {
    let begun = Instant::now();
    for _ in 0..7 {
        round();
        assert!(begun.elapsed() < HANG_LIMIT, "waiters get the lock only at their heartbeats");
    }
}

/// Waits until a replica has confirmed a write. Without one, WAIT also counts a replica to which
/// the primary does not stream yet.
pub(crate) fn await_replica(primary: &TestServer) {
    let mut connection = primary.connection();
    eventually("the replica is in step", || {
        redis::Cmd::pset_ex("in-step", "", 1).exec(&mut connection).unwrap();
        redis::cmd("WAIT").arg(1).arg(100).query(&mut connection) == Ok(1)
    });
}

/// Asserts that `is_granted` never succeeds, and waits until its error counts the replicas. It
/// reports a timeout instead if the reply to WAIT is 200 ms late.
pub(crate) fn await_too_few_replicas(
    count: &str,
    is_granted: impl Fn() -> fencelock::Result<bool>,
) {
    eventually("the error counts the replicas", || {
        let outcome = is_granted();
        assert!(!matches!(outcome, Ok(true)), "granted with too few replicas");
        outcome.is_err_and(|error| {
            assert_eq!(error.kind(), fencelock::ErrorKind::Unavailable, "{error}");
            error.to_string().contains(&format!("only {count} replica"))
        })
    });
}

/// Returns the `id=N` field of a line of `CLIENT LIST`. The server never reuses an id.
pub(crate) fn connection_id(line: &str) -> &str {
    line.split(' ').next().unwrap()
}

/// Whether a client id belongs to a caller's connection, and not to an engine.
pub(crate) fn is_caller_id(client: &str) -> bool {
    client.contains('.')
}

fn kill_connections(server: &TestServer) {
    let mut observer = server.connection();
    for kind in ["normal", "pubsub"] {
        let mut kill = redis::cmd("CLIENT");
        kill.arg("KILL").arg("TYPE").arg(kind).arg("SKIPME").arg("yes");
        observer.req_command(&kill).unwrap();
    }
}

/// Kills all connections while a lock has a holder and a waiter, and again before the release.
pub(crate) fn assert_survives_killed_connections(client: &Client, server: &TestServer) {
    let lock = client.lock("a").ttl(RENEWED_TTL);
    let lease = lock.acquire().unwrap();
    let waiting = std::thread::spawn(move || lock.acquire().unwrap());
    eventually("a waiter is queued", || client.inspect("a").is_ok_and(|seen| seen.waiters == 1));
    kill_connections(server);
    assert_holds_for(RENEWED_TTL, || lease.is_held());
    kill_connections(server);
    lease.release().unwrap();
    waiting.join().unwrap().release().unwrap();
}

/// Interrupts an acquire while the server is paused, and checks that a cancel follows the acquire.
pub(crate) fn assert_interrupted_acquire_is_cancelled(client: &Client, server: &TestServer) {
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    server.pause();
    let mut asked = 0;
    let mut interrupt = || {
        asked += 1;
        asked > 2
    };
    let error =
        client.lock("a").ttl(LONG_TTL).acquire_with(None, Some(&mut interrupt)).unwrap_err();
    assert_eq!(error.kind(), fencelock::ErrorKind::Cancelled, "{error}");
    server.resume();
    let free = |server: &TestServer| {
        let mut exists = redis::cmd("EXISTS");
        let value = server.connection().req_command(exists.arg("a")).unwrap();
        value == redis::Value::Int(0)
    };
    // The acquire was already sent, so the server runs it and then the cancel.
    eventually("nobody holds the lock", || free(server));
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
}

/// The number of script calls in a reply to `INFO commandstats`.
pub(crate) fn script_calls_in(stats: &str) -> u64 {
    let called = |line: &&str| {
        ["cmdstat_evalsha:", "cmdstat_eval:"].iter().any(|name| line.starts_with(name))
    };
    let count = |line: &str| line.split(['=', ',']).nth(1)?.parse::<u64>().ok();
    stats.lines().filter(called).filter_map(count).sum()
}
