//! Rust idioms: futures, closures and `Debug` output. These tests need no server.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::HANG_LIMIT;
use std::future::pending;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use fencelock::{Client, ClientOptions, Error, ErrorKind, LossReason, blocking};

/// A program's own error, as thiserror writes it.
#[derive(Debug)]
enum Failure {
    Lock(Error),
    Work(&'static str),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

/// Returns a client of the in-memory store, with a prefix that isolates this test.
async fn client(test: &str) -> Client {
    Client::connect_with("memory:", ClientOptions::new().prefix(test)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_under_the_lock_and_releases_it() {
    let client = client("with").await;
    let lock = client.lock("a");
    let done = tokio::spawn(client.lock("a").with(async |lease| {
        tokio::task::yield_now().await;
        lease.check()?;
        Ok::<_, Failure>(lease.fence())
    }));
    let fence = done.await.unwrap().unwrap();
    let next = lock.try_acquire().await.unwrap().unwrap();
    assert!(next.fence() > fence);

    let late = lock.acquire().timeout(Duration::from_millis(20));
    let late = late.with(async |_| Err::<(), _>(Failure::Work("it ran without the lock"))).await;
    assert!(matches!(late, Err(Failure::Lock(error)) if error.kind() == ErrorKind::AcquireTimeout));
    next.release().await.unwrap();

    let failed = lock.with(async |_| Err::<(), _>(Failure::Work("no disk"))).await;
    assert!(matches!(failed, Err(Failure::Work("no disk"))));
    assert!(lock.try_acquire().await.unwrap().is_some(), "it was given back all the same");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_ends_with_the_lease() {
    let client = client("lost").await;
    let forced = client.lock("a").with(async |_| {
        client.force_release("a").await?;
        pending::<Result<(), Failure>>().await
    });
    let Err(Failure::Lock(error)) = forced.await else { panic!("it ended by itself") };
    assert_eq!(error.loss(), Some(LossReason::Refused));
    assert!(error.to_string().contains("released by force"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_can_be_spawned() {
    let client = client("spawn").await;
    let held = client.lock("a").acquire().await.unwrap();
    let waiting = tokio::spawn(client.lock("a").acquire().timeout(HANG_LIMIT));
    assert!(tokio::spawn(client.lock("a").try_acquire()).await.unwrap().unwrap().is_none());
    held.release().await.unwrap();
    assert!(waiting.await.unwrap().unwrap().is_held());
}

#[test]
fn debug_output_is_one_short_line() {
    let client = blocking::Client::lazy("memory:", ClientOptions::new().prefix("print")).unwrap();
    let lock = client.lock("orders");
    let lease = lock.acquire().unwrap();
    let fence = lease.fence();
    assert_eq!(format!("{client:?}"), "Client { memory: }");
    assert_eq!(format!("{lock:?}"), r#"Lock { name: "orders", .. }"#);
    assert_eq!(format!("{lease:?}"), format!(r#"Lease {{ name: "orders", fence: {fence}, .. }}"#));
}

/// With a second `From` for `Error`, even a private one, the compiler can't infer the block's error.
#[test]
fn a_question_mark_infers_the_error_of_a_block() {
    let connect = || -> fencelock::Result<()> {
        let block = async {
            Client::lazy("nonsense", ClientOptions::new())?;
            Ok(())
        };
        futures_executor::block_on(block)?;
        Ok(())
    };
    assert_eq!(connect().unwrap_err().kind(), ErrorKind::InvalidArgument);
}

// Options can be moved into `catch_unwind`. A private field could take that away unnoticed.
const fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
const _: () = assert_unwind_safe::<ClientOptions>();
