//! Rust's types for a held set. The scenarios have what all languages share.

use std::future::pending;
use std::sync::mpsc;

use fencelock::{ErrorKind, blocking};

use crate::common::{HANG_LIMIT, LONG_TTL, Stage, connect_patiently, eventually};
use crate::several::{held, set};

#[test]
fn a_dropped_set_is_released_by_parts_before_the_next_attempt() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let locks = client.lock_all((0..1_200).map(|at| client.lock(format!("n{at}")).ttl(LONG_TTL)));
    let leases = locks.acquire().unwrap();
    let before = stage.script_calls();
    drop(leases);
    let _again = locks.try_acquire().unwrap().unwrap();
    // A login calls a script too, and the client resends a request if the server stalls.
    assert!(stage.script_calls() - before < 100);
}

#[test]
fn the_leases_outlast_a_set_that_returns_them() {
    let client = connect_patiently("memory:").unwrap();
    let leases = set(&client, "kept-a kept-b").acquire().unwrap().into_vec();
    assert!(leases.iter().all(blocking::Lease::is_held));
    drop(leases);
    eventually("the leases are released", || held(&client, "kept-a kept-b").is_empty());
}

#[tokio::test]
async fn a_set_yields_its_leases_in_the_given_order_and_each_stays_held() {
    let client = fencelock::Client::connect("memory:yielded").await.unwrap();
    let locks = client.lock_all(["b", "c", "a"].map(|name| client.lock(name).ttl(LONG_TTL)));
    let mut names = String::new();
    for lease in locks.acquire().await.unwrap() {
        names += lease.name();
        lease.release().await.unwrap();
    }
    assert_eq!(names, "bca");
    assert!(client.lock_all([]).acquire().await.unwrap().is_held());
}

#[test]
fn a_callback_gets_earlier_and_later_losses_and_ends_with_the_set() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let leases = set(&client, "a b c").acquire().unwrap();
    let lose = |index: usize| {
        stage.query::<()>(&format!("DEL {}", leases[index].name()));
        leases[index].renew().unwrap_err();
    };
    lose(2);
    let (sender, names) = mpsc::channel();
    leases.on_lost(move |name, _| sender.send(name.to_owned()).unwrap());
    lose(0);
    assert_eq!([(); 2].map(|()| names.recv_timeout(HANG_LIMIT).unwrap()), ["c", "a"]);
    drop(leases);
    assert_eq!(names.recv_timeout(HANG_LIMIT), Err(mpsc::RecvTimeoutError::Disconnected));
}

#[tokio::test]
async fn a_loss_ends_the_guarded_work_and_leaves_the_other_leases() {
    let stage = Stage::new();
    let client = fencelock::Client::connect(&stage.url()).await.unwrap();
    let locks = client.lock_all(["a", "b", "c"].map(|name| client.lock(name).ttl(LONG_TTL)));
    let leases = locks.acquire().await.unwrap();
    leases.release_at(0).await.unwrap();
    assert_eq!(leases.release_at(0).await.unwrap_err().kind(), ErrorKind::NotHeld);
    assert_eq!(leases.guard(async { leases.is_held() }).await.ok(), Some(true));

    let work = async {
        stage.query::<()>("DEL b");
        leases[1].renew().await.unwrap_err();
        pending::<()>().await;
    };
    let error = tokio::time::timeout(HANG_LIMIT, leases.guard(work)).await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("b")));
    assert_eq!(Some(leases.lost().await), leases.loss());
    assert!(leases[2].is_held() && leases.remaining().is_zero());
    assert_eq!(leases.release().await.unwrap_err().lock(), Some("b"));
    assert_eq!(stage.query::<u64>("EXISTS a b c"), 0);
}

#[test]
fn a_watch_ends_when_the_last_lease_is_released_alone() {
    let client = connect_patiently("memory:").unwrap();
    let leases = set(&client, "alone-a alone-b").acquire().unwrap();
    let handle = fencelock::LeaseSet::new(&leases);
    let watch = || {
        let (sender, receiver) = mpsc::channel();
        (handle.watch(move |index, _| sender.send(index).unwrap()), receiver)
    };
    let (_early, early) = watch();
    leases[1].release().unwrap();
    assert_eq!(early.try_recv(), Err(mpsc::TryRecvError::Empty));
    leases[0].release().unwrap();
    let (_late, late) = watch();
    for receiver in [early, late] {
        assert_eq!(receiver.recv_timeout(HANG_LIMIT), Err(mpsc::RecvTimeoutError::Disconnected));
    }
}
