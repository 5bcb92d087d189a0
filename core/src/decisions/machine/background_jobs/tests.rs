//! The withdrawal of a claim whose caller has left.

use std::time::Duration;

use crate::base::error::Error;
use crate::base::expiry::ExpirySupport;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::ReplyTo;
use crate::decisions::machine::test_fixture::{
    CALL, SECOND, START, Stage, granted, lock, with_ttl,
};
use crate::protocol::{Request, Response};

const TTL: Duration = Duration::from_secs(12);

#[test]
fn a_join_that_succeeds_after_its_withdrawal_is_withdrawn_again_at_once() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    stage.acquire(CALL, &lock("a", with_ttl(TTL)), WaitLimit::For(SECOND), false);

    // The first attempt fails. The next stays in flight until the wait and two cancels are over.
    let [first] = stage.requests();
    stage.deliver(&first, Err(Error::unavailable("no leader")));
    let mut join = None;
    while stage.now < START + 4 * SECOND {
        stage.advance(Duration::from_millis(10));
        while let Some(sent) = stage.next_request() {
            if matches!(sent.request, Request::Attempt { .. }) {
                join = Some(sent);
            } else {
                stage.respond(&sent, Response::Done);
            }
        }
    }
    stage.error();

    stage.respond(&join.unwrap(), granted(1, stage.now + TTL));
    let next = stage.next_request().unwrap();
    assert!(matches!(
        (next.reply_to, next.request),
        (ReplyTo::BackgroundJob(_), Request::Withdraw { .. })
    ));
}
