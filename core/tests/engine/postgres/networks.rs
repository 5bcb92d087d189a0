//! Connections that break, or fall silent.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, LockSettings, TokenAction};
use fencelock_testserver::TestBouncer;

use super::extensions::{abandoned, extend};
use super::releases::release_together;
use super::{Stage, await_waiters, eventually};
use crate::common::{HANG_LIMIT, LONG_TTL, RENEWED_TTL, await_return, patient};
use crate::either::{self, Kind};
use crate::several::{held, set};

/// A TCP relay that injects faults. It numbers its connections from 0.
#[derive(Default)]
struct Network {
    opened: AtomicUsize,
    /// How many connections their client has closed.
    closed: AtomicUsize,
    /// Whether new connections are closed at once.
    is_full: AtomicBool,
    /// Connections with a smaller number pass nothing on, and stay open.
    silent_below: AtomicUsize,
    /// How many more replies to drop. Each drop also closes its connection.
    losses: AtomicUsize,
    /// How many requests have named a lock that begins with [`COUNTED`], also in silence.
    requests: AtomicUsize,
}

const COUNTED: &str = "counted-lock";

impl Network {
    fn before(stage: &Stage) -> (Arc<Self>, Client) {
        Self::before_port(stage.server.port(), ClientOptions::new())
    }

    fn before_port(port: u16, options: ClientOptions) -> (Arc<Self>, Client) {
        let (network, listener) =
            (Arc::new(Self::default()), TcpListener::bind("127.0.0.1:0").unwrap());
        let url = format!("postgres://postgres@{}/postgres", listener.local_addr().unwrap());
        let shared = network.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                if shared.is_full.load(SeqCst) {
                    continue;
                }
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                let number = shared.opened.fetch_add(1, SeqCst);
                let copy = |socket: &TcpStream| socket.try_clone().unwrap();
                for (from, to, answers) in
                    [(copy(&client), copy(&server), false), (server, client, true)]
                {
                    let network = shared.clone();
                    thread::spawn(move || network.pass(number, from, to, answers));
                }
            }
        });
        let client = Client::connect_with(&url, options).unwrap();
        // The first lock takes more calls than others.
        client.lock("first").ttl(Duration::from_secs(30)).acquire().unwrap().release().unwrap();
        (network, client)
    }

    fn pass(&self, number: usize, mut from: TcpStream, mut to: TcpStream, answers: bool) {
        let mut bytes = [0; 8192];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            if !answers {
                let text = String::from_utf8_lossy(&bytes[..count]);
                self.requests.fetch_add(text.matches(COUNTED).count(), SeqCst);
            }
            if number < self.silent_below.load(SeqCst) {
                // Leak the sockets, so that neither side sees the connection close.
                return std::mem::forget((from, to));
            }
            let loses =
                || self.losses.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
            if answers && loses() || to.write_all(&bytes[..count]).is_err() {
                break;
            }
        }
        self.closed.fetch_add(usize::from(!answers), SeqCst);
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }

    fn fall_silent(&self) {
        self.silent_below.store(self.opened.load(SeqCst), SeqCst);
    }
}

#[test]
fn a_lease_outlives_silent_connections_however_long_the_response_timeout() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let outlive = |port: u16| {
        let options = ClientOptions::new().response_timeout(Duration::from_secs(3600));
        let (network, client) = Network::before_port(port, options);
        let name = format!("{COUNTED}-{port}");
        // Noticing the silence takes half of the TTL. The other half must suffice for a login.
        let held = client.lock(&name).ttl(RENEWED_TTL * 2).acquire().unwrap();
        network.fall_silent();
        // The oldest call decides how soon a connection is replaced, so the renewal goes first.
        let requests = network.requests.load(SeqCst);
        eventually("a renewal is sent", || network.requests.load(SeqCst) > requests);
        eventually("the new connection serves calls", || client.inspect("a").is_ok());
        held.renew().unwrap();
        // Now the spare connection falls silent, too.
        network.fall_silent();
        let (mut session, query) =
            (stage.session(), format!("SELECT until FROM fencelock.lock WHERE name = '{name}'"));
        let until = session.number(&query);
        eventually("the lease is renewed", || session.number(&query) > until);
        held.release().unwrap();
    };
    thread::scope(|scope| {
        scope.spawn(|| outlive(stage.server.port()));
        outlive(bouncer.port());
    });
}

#[test]
fn a_silent_connection_is_replaced_once_the_slow_call_on_the_server_has_ended() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let options = ClientOptions::new().response_timeout(Duration::from_secs(3600));
    let (network, client) = Network::before_port(bouncer.port(), options.clone());
    let mut session = stage.session();
    session.run(
        "CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean
         LANGUAGE sql AS 'SELECT true FROM pg_sleep(3600)'",
    );
    // Behind a pooler, a client can't tell another client's slow call from its own.
    let other = Client::connect_with(&stage.server.url(), options).unwrap();
    thread::spawn(move || other.force_release("b"));
    let slow = "FROM pg_stat_activity WHERE wait_event = 'PgSleep' \
        AND query_start < clock_timestamp() - interval '500 ms'";
    eventually("a call is slow", || session.number(&format!("SELECT count(*) {slow}")) == 1);

    let held = client.lock("a").ttl(RENEWED_TTL * 2).acquire().unwrap();
    network.fall_silent();
    let closed = network.closed.load(SeqCst);
    eventually("a replacement is dismissed", || network.closed.load(SeqCst) > closed);
    session.run(&format!("SELECT pg_terminate_backend(pid) {slow}"));
    await_return(move || eventually("calls are served", || client.inspect("a").is_ok()));
    held.release().unwrap();
}

#[test]
fn the_first_lock_behind_a_pooler_needs_no_second_connection() {
    let stage = Stage::new();
    drop(stage.client());
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let options = ClientOptions::new().response_timeout(HANG_LIMIT);
    let (network, _client) = Network::before_port(bouncer.port(), options);
    assert_eq!(network.opened.load(SeqCst), 1);
}

#[test]
fn a_try_on_a_silent_connection_is_repeated_on_a_new_one_before_its_deadline() {
    let stage = Stage::new();
    let (network, client) = Network::before(&stage);
    network.fall_silent();
    assert!(client.lock("a").try_acquire().unwrap().is_some());
}

#[test]
fn a_slow_server_keeps_its_connection_for_the_response_timeout() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let clients = [stage.server.url(), bouncer.url()]
        .map(|url| Client::connect_with(&url, patient()).unwrap());
    stage.session().run(
        "CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean
         LANGUAGE sql AS 'SELECT true FROM pg_sleep(2.5)'",
    );
    thread::scope(|scope| {
        // A forced release is sent only once, so it fails if its connection is given up.
        for client in &clients {
            scope.spawn(|| assert!(client.force_release("a").unwrap()));
        }
    });
}

#[test]
fn a_renewal_of_another_clients_lease_takes_one_request() {
    let stage = Stage::new();
    let (network, client) = Network::before_port(stage.server.port(), patient());
    let other = Kind::Native.connect_with(&stage.server.url(), patient()).unwrap();
    let settings = LockSettings { ttl: Some(LONG_TTL), ..LockSettings::default() };
    let token = other.acquire(COUNTED, &settings).unwrap().abandon();
    let renewal = TokenAction::AtLeast(LONG_TTL);
    assert!(either::Client::Native(client).act(COUNTED, &token, renewal).unwrap().is_some());
    assert_eq!(network.requests.load(SeqCst), 1);
}

#[test]
fn an_extension_by_token_passes_a_busy_connection() {
    let stage = Stage::new();
    let client = Client::connect_with(&stage.server.url(), patient()).unwrap();
    let own = either::Client::Native(client.clone());
    let other = Kind::Native.connect_with(&stage.server.url(), patient()).unwrap();
    let settings = LockSettings { ttl: Some(LONG_TTL), ..LockSettings::default() };
    let tokens = [("own", &own), ("other's", &other)]
        .map(|(name, taker)| (name, taker.acquire(name, &settings).unwrap().abandon()));
    let mut session = stage.session();
    session.run(
        "CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean
         LANGUAGE sql AS 'SELECT true FROM pg_sleep(3600)'",
    );
    let asleep = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    let sleepers = format!("SELECT count(*) {asleep}");
    let busy = thread::spawn(move || client.force_release("a"));
    eventually("the connection is busy", || session.number(&sleepers) == 1);
    for (name, token) in tokens {
        let left = own.act(name, &token, TokenAction::Replace(LONG_TTL * 2)).unwrap();
        assert!(left > Some(LONG_TTL), "{name}: {left:?}");
    }
    assert!(!busy.is_finished(), "the extensions have waited");
    session.run(&format!("SELECT pg_terminate_backend(pid) {asleep}"));
}

#[test]
fn a_renewal_takes_the_spare_connection_if_the_main_one_cannot_be_opened_again() {
    let stage = Stage::new();
    let (network, client) = Network::before_port(stage.server.port(), patient());
    let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let mut session = stage.session();
    session.run(
        "CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean
         LANGUAGE sql AS 'SELECT true FROM pg_sleep(3600)'",
    );
    let asleep = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    let busy = thread::spawn(move || client.force_release("b"));
    eventually("the connection is busy", || {
        session.number(&format!("SELECT count(*) {asleep}")) == 1
    });
    lease.renew().unwrap();
    network.is_full.store(true, SeqCst);
    session.run(&format!("SELECT pg_terminate_backend(pid) {asleep}"));
    busy.join().unwrap().unwrap_err();
    lease.renew().unwrap();
}

#[test]
fn a_waiter_keeps_its_place_when_its_old_session_lives_on_in_silence() {
    let stage = Stage::new();
    let ((network, client), other) = (Network::before(&stage), stage.client());
    let held = other.lock("a").acquire().unwrap();
    let wait = |client: &Client| {
        let lock = client.lock("a").ttl(RENEWED_TTL);
        thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap().fence())
    };
    let first = wait(&client);
    await_waiters(&other, "a", 1);
    let second = wait(&other);
    await_waiters(&other, "a", 2);
    let mut session = stage.session();
    let mut listener =
        || session.text("SELECT client FROM fencelock.waiter ORDER BY ticket LIMIT 1");
    let old = listener();
    network.fall_silent();
    eventually("the waiter has moved", || listener() != old);
    let listening = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";
    eventually("the old session is ended", || session.number(listening) == 2);
    held.release().unwrap();
    assert!(first.join().unwrap() < second.join().unwrap());
}

#[test]
fn an_acquire_and_a_release_whose_answers_are_lost_are_repeated() {
    let stage = Stage::new();
    let (network, client) = Network::before(&stage);
    network.losses.store(1, SeqCst);
    let lease = client.lock("a").try_acquire().unwrap().unwrap();
    assert_eq!(client.inspect("a").unwrap().holder.unwrap().fence, Some(lease.fence()));
    network.losses.store(1, SeqCst);
    lease.release().unwrap();
    assert_eq!(network.losses.load(SeqCst), 0);
    assert!(stage.client().lock("a").try_acquire().unwrap().is_some());
}

#[test]
fn a_release_and_an_extension_of_a_set_whose_answers_are_lost_are_repeated() {
    let stage = Stage::new();
    let (network, client) = Network::before_port(stage.server.port(), patient());
    let leases = set(&client, "a b c").acquire().unwrap();
    let tokens = abandoned(&set(&client, "d e"));
    network.losses.store(1, SeqCst);
    release_together(&leases).unwrap();
    assert_eq!(network.losses.swap(1, SeqCst), 0);
    assert_eq!(extend(&client, &tokens), 2);
    assert_eq!(network.losses.load(SeqCst), 0);
    assert_eq!(held(&stage.client(), "a b c d e"), "d e");
}

#[test]
fn a_holder_is_notified_of_a_forced_release_after_its_session_was_ended() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    let held = client.lock("a").ttl(Duration::from_secs(3600)).acquire().unwrap();
    let listeners = "SELECT coalesce(max(pid), 0) FROM pg_locks WHERE locktype = 'advisory'";
    let old = session.number(listeners);
    session.run(&format!("SELECT pg_terminate_backend({old}, 10000)"));
    eventually("the client listens again", || ![0, old].contains(&session.number(listeners)));
    assert!(held.is_held() && session.truth("SELECT fencelock.force_release('a')"));
    eventually("the holder is told", || !held.is_held());
}

#[test]
fn a_lease_that_is_not_renewed_is_confirmed_when_the_server_is_back() {
    let stage = Stage::new();
    let client = stage.client();
    let held = client.lock("a").ttl(Duration::from_secs(3600)).renew(false).acquire().unwrap();
    stage.server.crash();
    // The client has tried to confirm the lease by now, as its calls keep their order.
    eventually("the server is missed", || {
        client.inspect("a").is_err_and(|error| !error.is_ambiguous())
    });
    stage.server.start_again();
    let (mut session, check) =
        (stage.session(), format!("SELECT fencelock.check('a', {})", held.fence()));
    eventually("the lease counts again", || session.query(&check).is_ok());
}
