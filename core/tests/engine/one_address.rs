//! One address that stands for several servers, as with hosted servers and proxies.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use fencelock::ErrorKind;
use fencelock::blocking::{Client, Lease};
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{LONG_TTL, RENEWED_TTL, Stage, assert_holds_for, await_return, eventually};
use crate::proxy::{self, Action};

const UNKNOWN: Action = Action::Refuse("ERR unknown command 'HELLO'");

/// Asserts that locks acquired at the same time, and so renewed in one batch, outlive their TTL.
fn assert_leases_are_renewed(port: u16) {
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let names = ["a", "b", "c", "d"];
    let leases = names.map(|name| client.lock(name).ttl(RENEWED_TTL).acquire().unwrap());
    assert_holds_for(RENEWED_TTL, || leases.iter().all(Lease::is_held));
    let listed = client.list("*", 10).unwrap();
    assert_eq!(listed.iter().map(|lock| &*lock.name).collect::<Vec<_>>(), names);
    // A holder is still notified of a real loss.
    assert!(client.force_release("b").unwrap());
    eventually("its holder hears of it", || !leases[1].is_held());
    for lease in [&leases[0], &leases[2], &leases[3]] {
        lease.release().unwrap();
    }
}

#[test]
fn shards_that_refuse_a_request_about_several_slots_keep_all_leases() {
    let cluster = TestCluster::start(1, 0);
    let port = proxy::start(vec![cluster.servers()[0].port()], |words| match &*words[0] {
        b"HELLO" | b"INFO" => UNKNOWN,
        _ => Action::Pass(0),
    });
    assert_leases_are_renewed(port);
}

#[test]
fn servers_that_know_nothing_of_each_other_keep_all_leases() {
    let servers = [TestServer::start(), TestServer::start()];
    let port = proxy::start(servers.iter().map(TestServer::port).collect(), |words| {
        let key = match &*words[0] {
            b"EVAL" | b"EVALSHA" => 3,
            b"HELLO" | b"INFO" | b"SUBSCRIBE" | b"SCAN" => return UNKNOWN,
            _ => 1,
        };
        // Route by the first letter of the first key.
        Action::Pass(words.get(key).map_or(0, |key| usize::from(key[0] % 2)))
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let leases = ["a", "b", "c"].map(|name| client.lock(name).ttl(RENEWED_TTL).acquire().unwrap());
    assert_holds_for(RENEWED_TTL, || leases.iter().all(Lease::is_held));
    for lease in leases {
        lease.release().unwrap();
    }
}

/// `#!lua` limits a script to the keys and channels of one slot, as some hosted servers do for all.
#[test]
fn the_first_waiter_polls_where_scripts_are_limited_to_one_slot() {
    let cluster = TestCluster::start(1, 0);
    let server = &cluster.servers()[0];
    // Redis 6.2 has neither `#!lua` nor shard channels.
    let is_old = server.is_redis_6();
    let port = proxy::start(vec![server.port()], move |words| {
        match &*words[0] {
            b"EVAL" if !is_old => words[1].splice(0..0, *b"#!lua\n").for_each(drop),
            // An unknown hash makes the client send the script's source.
            b"EVALSHA" => words[1] = vec![b'0'; 40],
            _ => {}
        }
        Action::Pass(0)
    });
    let url =
        format!("redis://127.0.0.1:{port}?announced=127.0.0.1:{}=127.0.0.1:{port}", server.port());
    let client = Client::connect(&url).unwrap();
    std::thread::scope(|scope| {
        // Declared in the scope, so that a panic releases the lock and the waiting thread can end.
        let lease = client.lock("a").acquire().unwrap();
        let waiting = scope.spawn(|| client.lock("a").acquire().unwrap());
        eventually("a waiter is queued", || client.inspect("a").unwrap().waiters == 1);
        // A waiter's entry has `-` in place of the kind of its channel if it polls.
        eventually("the waiter polls", || {
            let entries: Vec<String> =
                redis::Cmd::hvals("{a}:fl:w").query(&mut server.connection()).unwrap();
            entries.iter().any(|entry| entry.split(' ').nth(2) == Some("-"))
        });
        lease.release().unwrap();
        waiting.join().unwrap().release().unwrap();
    });
}

#[test]
fn a_command_that_the_server_lacks_in_scripts_is_named_at_once() {
    for (command, named) in [("TIME", "TIME"), ("PEXPIRE", "PEXPIRE")] {
        let server = TestServer::start_with(&["--rename-command", command, ""]);
        let client = Client::connect(&server.url()).unwrap();
        let lock = client.lock("a").ttl(LONG_TTL);
        let error = await_return(move || lock.acquire_timeout(LONG_TTL)?.renew()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Backend, "{error}");
        assert!(error.to_string().contains(named), "{error}");
    }
}

/// A lock's fence key stays after its release, but `list` inspects only the locks in use.
#[test]
fn list_makes_no_calls_for_free_locks() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    drop(client.lock("x").ttl(LONG_TTL).acquire().unwrap());
    let mut many = redis::cmd("EVAL");
    many.arg("for i = 1, 5000 do redis.call('SET', '{x' .. i .. '}:fl:f', '1 1 fl1-x ') end")
        .arg(0);
    many.exec(&mut stage.server.connection()).unwrap();
    let held =
        ["x7", "x4000", "y{x}"].map(|name| client.lock(name).ttl(LONG_TTL).acquire().unwrap());
    let before = stage.script_calls();
    let listed = client.list("*", 1000).unwrap();
    assert_eq!(listed.iter().map(|lock| &*lock.name).collect::<Vec<_>>(), ["x4000", "x7", "y{x}"]);
    assert!(stage.script_calls() - before < 10, "{}", stage.script_calls() - before);
    drop(held);
}
