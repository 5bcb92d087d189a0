//! Many tasks acquire and release at once, so their requests go to the server in bundles.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Mutex;

use fencelock::{Client, ErrorKind, Lease, Result};
use fencelock_testserver::TestServer;
use tokio::task::JoinSet;

use crate::common::{LONG_TTL, Stage, eventually, eventually_async};
use crate::proxy::{self, Action};

const LOCKS: usize = 48;

fn names(start: &str) -> Vec<String> {
    (0..LOCKS).map(|number| format!("{start}{number}")).collect()
}

/// Runs each future as a task, and returns the results in the order of the futures.
async fn run_concurrently<T: Send + 'static>(
    futures: impl IntoIterator<Item = impl Future<Output = T> + Send + 'static>,
) -> Vec<T> {
    let mut tasks = JoinSet::new();
    for (at, future) in futures.into_iter().enumerate() {
        tasks.spawn(async move { (at, future.await) });
    }
    let mut results = tasks.join_all().await;
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

async fn try_all(client: &Client, names: &[String]) -> Vec<Result<Option<Lease>>> {
    let locks = names.iter().map(|name| client.lock(name).ttl(LONG_TTL).label("a label"));
    run_concurrently(locks.map(|lock| async move { lock.try_acquire().await })).await
}

async fn acquire_all(client: &Client, names: &[String]) -> Vec<Lease> {
    try_all(client, names).await.into_iter().map(|tried| tried.unwrap().unwrap()).collect()
}

async fn release_all(leases: Vec<Lease>) -> Vec<Result<()>> {
    run_concurrently(leases.into_iter().map(Lease::release)).await
}

/// Acquires and releases each lock once, and returns the fences.
async fn round(client: &Client, names: &[String]) -> Vec<u64> {
    let leases = acquire_all(client, names).await;
    let fences = leases.iter().map(Lease::fence).collect();
    release_all(leases).await.into_iter().for_each(Result::unwrap);
    fences
}

/// Whether a round takes far fewer calls than it has requests.
async fn is_bundled(stage: &Stage, client: &Client) -> bool {
    let before = stage.script_calls();
    round(client, &names("warm")).await;
    stage.script_calls() - before < LOCKS as u64 / 2
}

/// Whether bundling starts. The first rounds use the engine's connection while the runtime's opens.
async fn starts_bundling(stage: &Stage, client: &Client) -> bool {
    let mut in_a_row = 0;
    for _ in 0..100 {
        in_a_row = if is_bundled(stage, client).await { in_a_row + 1 } else { 0 };
        if in_a_row == 3 {
            return true;
        }
    }
    false
}

async fn bundling_client(stage: &Stage) -> Client {
    let client = Client::connect(&stage.url()).await.unwrap();
    assert!(starts_bundling(stage, &client).await);
    client
}

#[tokio::test]
async fn each_lock_of_a_bundle_gets_its_ttl_its_label_and_a_greater_fence() {
    let stage = Stage::new();
    let (client, names) = (bundling_client(&stage).await, names("a"));
    let mut last = round(&client, &names).await;
    // This fence is a day ahead of the clock.
    last[7] += 86_400_000_000;
    let record = format!("{} 1000 fl1-x ", last[7]);
    redis::cmd("SET").arg("{a7}:fl:f").arg(record).exec(&mut stage.server.connection()).unwrap();
    let leases = acquire_all(&client, &names).await;
    for (lease, last) in leases.iter().zip(last) {
        assert!(lease.fence() > last, "{}", lease.name());
        let holder = &client.inspect(lease.name()).await.unwrap().holders[0];
        assert_eq!((holder.fence, &*holder.label), (Some(lease.fence()), "a label"));
        assert!(
            (200_000..=300_000).contains(&stage.query::<i64>(&format!("PTTL {}", lease.name())))
        );
    }
    release_all(leases).await.into_iter().for_each(Result::unwrap);
    assert!(names.iter().all(|name| stage.is_clean(name)));
}

#[tokio::test]
async fn a_taken_or_broken_lock_in_a_bundle_affects_only_its_caller() {
    let stage = Stage::new();
    let client = bundling_client(&stage).await;
    stage.query::<String>("SET a10 theirs PX 60000");
    stage.query::<u64>("RPUSH a20 data");
    let mut tried = try_all(&client, &names("a")).await;
    assert!(tried.remove(20).unwrap_err().to_string().contains("a20"));
    assert!(tried.remove(10).unwrap().is_none());
    let leases: Vec<_> = tried.into_iter().map(|tried| tried.unwrap().unwrap()).collect();

    stage.query::<String>("SET a5 theirs");
    let mut released = release_all(leases).await;
    assert_eq!(released.remove(5).unwrap_err().kind(), ErrorKind::Lost);
    released.into_iter().for_each(Result::unwrap);
    assert_eq!(stage.query::<Vec<String>>("MGET a5 a10"), ["theirs", "theirs"]);
    assert!(starts_bundling(&stage, &client).await);
}

#[tokio::test]
async fn waiters_join_the_queue_in_a_bundle_and_are_served_by_one() {
    let stage = Stage::new();
    let (holder, waiter, names) =
        (bundling_client(&stage).await, bundling_client(&stage).await, names("a"));
    let leases = acquire_all(&holder, &names).await;
    let locks: Vec<_> = names.iter().map(|name| waiter.lock(name)).collect();
    let waiting = tokio::spawn(run_concurrently(
        locks.into_iter().map(|lock| async move { lock.acquire().await }),
    ));
    eventually_async("all wait", async || names.iter().all(|name| stage.waiters(name) > 0)).await;
    release_all(leases).await.into_iter().for_each(Result::unwrap);
    assert!(names.iter().all(|name| stage.waiters(name) == 0), "each release has handed on");
    let granted = waiting.await.unwrap().into_iter().map(Result::unwrap).collect();
    release_all(granted).await.into_iter().for_each(Result::unwrap);
}

#[tokio::test]
async fn a_bundle_does_not_overtake_the_waiter_of_a_free_lock() {
    let stage = Stage::new();
    let client = bundling_client(&stage).await;
    let other = fencelock::blocking::Client::connect(&stage.url()).unwrap();
    let first = other.lock("a9").renew(false).ttl(LONG_TTL).acquire().unwrap();
    let lock = other.lock("a9").ttl(LONG_TTL);
    let waiting = std::thread::spawn(move || lock.acquire().unwrap());
    eventually("a waiter is queued", || stage.waiters("a9") == 1);
    stage.query::<u64>("DEL a9");
    assert!(try_all(&client, &names("a")).await.remove(9).unwrap().is_none());
    assert!(waiting.join().unwrap().fence() > first.fence());
}

#[tokio::test]
async fn bundles_go_on_after_the_server_has_forgotten_the_scripts() {
    let stage = Stage::new();
    let client = bundling_client(&stage).await;
    stage.query::<String>("SCRIPT FLUSH");
    round(&client, &names("a")).await;
    assert!(starts_bundling(&stage, &client).await);
}

/// Asserts that each lock is on the right server, behind a proxy that routes a call by the first
/// letter of its first key. The locks in `before` are acquired and released first.
async fn assert_locks_reach_their_servers(on_client_command: fn() -> Action, before: &[String]) {
    let servers = [TestServer::start(), TestServer::start()];
    let connections = Mutex::new(servers.each_ref().map(TestServer::connection));
    let port = proxy::start(servers.iter().map(TestServer::port).collect(), move |words| {
        // Both servers get each script. Otherwise NOSCRIPT would stop a misrouted bundle by chance.
        if words[0] == b"EVAL" {
            for connection in connections.lock().unwrap().iter_mut() {
                redis::cmd("SCRIPT").arg("LOAD").arg(&words[1]).exec(connection).unwrap();
            }
        }
        match &*words[0] {
            b"EVAL" | b"EVALSHA" => Action::Pass(words.get(3).map_or(0, |key| (key[0] % 2).into())),
            b"CLIENT" => on_client_command(),
            b"SUBSCRIBE" => Action::Refuse("ERR unknown command 'SUBSCRIBE'"),
            _ => Action::Pass(0),
        }
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).await.unwrap();
    for _ in 0..10 {
        round(&client, before).await;
    }
    for _ in 0..3 {
        let leases = acquire_all(&client, &mixed_names()).await;
        for lease in &leases {
            let server = &servers[usize::from(lease.name().as_bytes()[0] % 2)];
            let is_there = redis::cmd("EXISTS").arg(lease.name()).query(&mut server.connection());
            assert_eq!(is_there, Ok(true), "{}", lease.name());
        }
        release_all(leases).await.into_iter().for_each(Result::unwrap);
    }
}

/// Returns lock names that alternate between the two servers.
fn mixed_names() -> Vec<String> {
    names("a").into_iter().zip(names("b")).flat_map(<[_; 2]>::from).take(LOCKS).collect()
}

#[tokio::test]
async fn a_proxy_gets_no_bundle_even_if_all_locks_so_far_were_on_one_server() {
    assert_locks_reach_their_servers(|| Action::Pass(0), &names("a")).await;
}

#[tokio::test]
async fn a_proxy_whose_socket_has_the_clients_port_gets_no_bundle() {
    assert_locks_reach_their_servers(|| Action::ShowSamePort, &names("a")).await;
}

#[tokio::test]
async fn releases_reveal_a_proxy_that_looks_like_a_single_server() {
    assert_locks_reach_their_servers(|| Action::ShowAddress, &mixed_names()).await;
}

#[tokio::test]
async fn locks_with_one_hash_tag_do_not_prove_that_there_is_one_server() {
    // A `{` goes to the same server as an `a`.
    assert_locks_reach_their_servers(|| Action::ShowAddress, &names("{billing}:")).await;
}

/// Tests that take much processor time.
mod ci {
    use super::*;

    #[tokio::test]
    async fn a_user_who_lacks_a_permission_for_bundles_is_served_without_them() {
        let stage = Stage::new();
        for (user, lacks) in [("a", "-client"), ("b", "-mget")] {
            stage.query::<String>(&format!("ACL SETUSER {user} on >secret ~* &* +@all {lacks}"));
            let url = format!("redis://{user}:secret@127.0.0.1:{}", stage.server.port());
            assert!(!starts_bundling(&stage, &Client::connect(&url).await.unwrap()).await);
        }
    }
}
