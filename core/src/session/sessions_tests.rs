//! Concurrent requests about one claim, on a real `ZooKeeper`.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use fencelock_testserver::TestEnsemble;
use fencelock_testserver::report::HANG_LIMIT;
use futures_util::FutureExt;

use crate::Client;
use crate::base::clock::Moment;
use crate::base::token::Token;
use crate::protocol::{Answer, Claim, Released, Request, Response};

fn claim() -> Arc<Claim> {
    Arc::new(Claim::new("x".into(), Token::generate().unwrap(), 40_000, "".into()))
}

fn attempt(claim: &Arc<Claim>) -> Request {
    Request::Attempt { claim: claim.clone(), queue: true }
}

/// A caller gave up during the retry of its attempt, and the retry's response causes a second
/// withdrawal.
#[tokio::test]
async fn on_zookeeper_an_attempt_that_arrives_after_its_withdrawal_can_be_withdrawn_again() {
    let server = TestEnsemble::start(1, 2000);
    let client = Client::connect(&server.url()).await.unwrap();
    let (session, claim) = (client.shared.session().unwrap(), claim());
    let send = async |request| {
        session.transport.request(request, Moment::now() + HANG_LIMIT).await.response.unwrap()
    };
    send(attempt(&claim)).await;
    let release = Request::Release { claim: claim.clone() };
    let (released, response) = tokio::join!(biased; send(release), send(attempt(&claim)));
    assert!(matches!(released, Response::Released(Released::Freed)), "{released:?}");
    assert!(matches!(response, Response::Attempt(Answer::Granted { .. })), "{response:?}");
    send(Request::Withdraw { claim }).await;
    assert_eq!(client.inspect("x").await.unwrap().holders, []);
}

#[tokio::test]
async fn on_zookeeper_an_attempt_that_is_dropped_after_its_response_leaves_the_queue() {
    let server = TestEnsemble::start(1, 2000);
    let client = Client::connect(&server.url()).await.unwrap();
    let (session, waiter, deadline) =
        (client.shared.session().unwrap(), claim(), Moment::now() + HANG_LIMIT);
    let send = |request| session.transport.request(request, deadline);
    send(attempt(&claim())).await.response.unwrap();
    let mut unread = Box::pin(send(attempt(&waiter)));
    assert!(unread.as_mut().now_or_never().is_none());
    // Attempts of one claim run in order, so the second response implies the first.
    send(attempt(&waiter)).await.response.unwrap();
    assert_eq!(client.waiters("x").await.unwrap().len(), 1);
    drop(unread);
    while !client.waiters("x").await.unwrap().is_empty() {
        assert!(Moment::now() < deadline, "the claim has stayed in the queue");
    }
}
