//! Concurrent requests about one claim, on a real `ZooKeeper`.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use fencelock_testserver::TestEnsemble;
use fencelock_testserver::report::HANG_LIMIT;

use crate::Client;
use crate::base::token::Token;
use crate::client::Command;
use crate::native::Outcome;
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
    let claim = claim();
    let send = async |request| {
        let outcome = client.call(Command::Query(request, HANG_LIMIT)).await.unwrap();
        let Outcome::Response(response) = outcome else { unreachable!("{outcome:?}") };
        *response
    };
    send(attempt(&claim)).await;
    let release = Request::Release { claim: claim.clone() };
    let (released, response) = tokio::join!(biased; send(release), send(attempt(&claim)));
    assert!(matches!(released, Response::Released(Released::Freed)), "{released:?}");
    assert!(matches!(response, Response::Attempt(Answer::Granted { .. })), "{response:?}");
    send(Request::Withdraw { claim }).await;
    assert_eq!(client.inspect("x").await.unwrap().holders, []);
}
