//! An address moves to another server, while the old one stays up and keeps its connections. A client
//! must never use both.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use fencelock::blocking::Client;
use fencelock_testserver::TestServer;

use crate::acl;
use crate::common::{
    HANG_LIMIT, LONG_TTL, Stage, await_replica, connection_id, eventually, is_caller_id,
};
use crate::proxy::{self, Action};

/// Imitates a DNS name: each new connection goes to the current target.
struct Name {
    url: String,
    target: Arc<AtomicU16>,
}

impl Name {
    fn of(stage: &Stage) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let target = Arc::new(AtomicU16::new(stage.server.port()));
        let port = target.clone();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.unwrap();
                let address = ("127.0.0.1", port.load(Ordering::Relaxed));
                let Ok(server) = TcpStream::connect(address) else { continue };
                let ways = [(client.try_clone(), server.try_clone()), (Ok(server), Ok(client))];
                for (from, to) in ways.map(|(from, to)| (from.unwrap(), to.unwrap())) {
                    std::thread::spawn(move || {
                        let _ = std::io::copy(&mut &from, &mut &to);
                        let _ = to.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Self { url, target }
    }

    fn move_to(&self, stage: &Stage) {
        self.target.store(stage.server.port(), Ordering::Relaxed);
    }
}

/// Counts the clients whose shared connection is on this server.
fn engines_on(stage: &Stage) -> usize {
    let channels: Vec<String> = stage.query("PUBSUB CHANNELS fl:c:*");
    channels.iter().filter(|one| !is_caller_id(one) && *one != "fl:c:forced").count()
}

/// Asserts that the client has left the old server, and acquires and renews on the new one.
fn assert_has_moved(client: &Client, old: &Stage, new: &Stage) {
    eventually("the old server has no connections", || old.connections().is_empty());
    new.await_caller_connection(client);
    let lease = client.lock("b").ttl(LONG_TTL).acquire().unwrap();
    lease.renew().unwrap();
    assert!(new.query::<bool>("EXISTS b") && old.connections().is_empty());
}

#[test]
fn a_client_follows_the_address_as_a_whole_when_a_caller_connects() {
    // The second URL has the documented permissions.
    for (login, query) in [("", ""), ("app:secret@", ""), ("", "&protocol=2")] {
        let (old, new) = (Stage::new(), Stage::new());
        for stage in [&old, &new] {
            acl::grant(stage, "app", &acl::rules(stage));
        }
        let name = Name::of(&old);
        let url = name.url.replace("//", &format!("//{login}")) + "?recovery_pause=0" + query;
        let client = Client::connect(&url).unwrap();
        let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
        name.move_to(&new);
        eventually("the client checks its lease on the new server", || {
            drop(client.lock("busy").try_acquire());
            !lease.is_held()
        });
        assert_has_moved(&client, &old, &new);
    }
}

#[test]
fn callers_leave_the_old_server_with_the_shared_connection() {
    let (old, new) = (Stage::new(), Stage::new());
    let name = Name::of(&old);
    let client = Client::connect(&name.url).unwrap();
    old.await_caller_connection(&client);
    name.move_to(&new);
    let shared = old.connections().into_iter().find(|line| !line.contains(" sub=0 ")).unwrap();
    let () = old.query(&format!("CLIENT KILL {}", connection_id(&shared).replace('=', " ")));
    assert_has_moved(&client, &old, &new);
}

#[test]
fn a_waiter_joins_the_queue_of_the_new_server() {
    let (old, new) = (Stage::new(), Stage::new());
    let holders = [&old, &new].map(|stage| Client::connect(&stage.url()).unwrap());
    let held = holders.each_ref().map(|holder| holder.lock("a").ttl(LONG_TTL).acquire().unwrap());
    let name = Name::of(&old);
    let client = Client::connect(&name.url).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    let waiting = std::thread::spawn(move || lock.acquire());
    eventually("a waiter is queued", || old.waiters("a") == 1);
    name.move_to(&new);
    eventually("it is queued on the new server", || {
        drop(client.lock("busy").try_acquire());
        new.waiters("a") == 1
    });
    assert_eq!(engines_on(&new), 2);
    held[1].release().unwrap();
    assert!(new.query::<bool>("EXISTS a"), "the release has passed the waiter over");
    waiting.join().unwrap().unwrap().release().unwrap();
}

#[test]
fn the_wait_for_replicas_moves_the_client_too() {
    // Without messages, the client has no subscription by which to recognize its server.
    for settings in [&[][..], &["--rename-command", "SUBSCRIBE", ""]] {
        let [old, new] = [(); 2].map(|()| Stage { server: TestServer::start_with(settings) });
        let replica = Stage::new();
        let () = replica.query(&format!("REPLICAOF 127.0.0.1 {}", new.server.port()));
        await_replica(&new.server);
        let name = Name::of(&old);
        let client = Client::connect(&name.url).unwrap();
        name.move_to(&new);
        let lock = client.lock("a").ttl(LONG_TTL).min_replicas(1);
        lock.acquire_timeout(HANG_LIMIT).unwrap().release().unwrap();
        eventually("the old server has no connections", || old.connections().is_empty());
    }
}

#[test]
fn a_proxy_whose_front_ends_answer_by_themselves_causes_no_reconnect() {
    let stage = Stage::new();
    let logins = Arc::new(AtomicUsize::new(0));
    let count = logins.clone();
    let port = proxy::start(vec![stage.server.port()], move |words| {
        match &*words[0] {
            // A front end counts only the subscribers that are connected to it.
            b"PUBSUB" => words[2] = b"nobody".to_vec(),
            b"PUBLISH" => drop(count.fetch_add(1, Ordering::Relaxed)),
            _ => {}
        }
        Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    stage.await_caller_connection(&client);
    assert_eq!(logins.load(Ordering::Relaxed), 1);
}
