//! How long an acquire may take that meets recovery pauses.

use super::*;
use crate::base::expiry::ExpirySupport;
use crate::decisions::machine::test_fixture::{CALL, SECOND, START, Stage, healthy, lock};
use crate::decisions::machine::{Event, ONCE};
use crate::protocol::{Answer, Obstacle, Request, Response};

const SHORT_PAUSE: Duration = Duration::from_millis(1120);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the outcome of each kind of acquire, and by how much it has outlasted its own limit.
/// `end_at` gives the end of the server's pause, as seen at a moment.
fn outcomes(end_at: fn(Moment) -> Moment) -> Vec<(Event, Duration)> {
    let fixed = LockOptions { expiry: Some(Expiry::Never), ..LockOptions::default() };
    let brief = SECOND / 10;
    let calls = [
        (ONCE, RESPONSE_TIMEOUT),
        (WaitLimit::Once(brief), brief),
        (WaitLimit::For(brief), brief),
        (WaitLimit::For(2 * SECOND), 2 * SECOND),
    ];
    let mut outcomes = Vec::new();
    for options in [LockOptions::default(), fixed] {
        for (wait_limit, limit) in calls {
            let mut stage = Stage::new(RESPONSE_TIMEOUT, ExpirySupport::Stored);
            stage.machine.recovery_pause = RecoveryPause::Short;
            stage.acquire(CALL, &lock("a", options.clone()), wait_limit, false);
            let outcome = stage.run(|sent| {
                assert!(sent.at < START + 60 * SECOND, "{wait_limit:?} never ends");
                let ends = end_at(sent.at);
                let obstacle = Obstacle::Pause(ends);
                let queued = Answer::Queued {
                    ticket: None,
                    poll_at: ends,
                    granted_until: sent.at,
                    obstacle,
                };
                match &sent.request {
                    Request::Poll { .. } if ends <= sent.at => {
                        Ok(Response::Poll(vec![Answer::Gone]))
                    }
                    _ if ends <= sent.at => healthy(sent),
                    Request::Attempt { queue: false, .. } => Err(pause_error(ends.since(sent.at))),
                    Request::Attempt { .. } => Ok(Response::Attempt(queued)),
                    Request::Poll { .. } => Ok(Response::Poll(vec![queued])),
                    _ => healthy(sent),
                }
            });
            outcomes.push((outcome, stage.now.since(START + limit)));
        }
    }
    outcomes
}

#[test]
fn one_short_pause_fails_no_call() {
    for (outcome, excess) in outcomes(|_| START + SHORT_PAUSE) {
        assert!(matches!(outcome, Event::Acquired { .. }), "{outcome:?}");
        assert!(excess <= AWAITED_PAUSE, "{excess:?}");
    }
}

#[test]
fn a_call_gets_the_time_of_a_short_pause_back_only_once() {
    for (outcome, excess) in outcomes(|now| now + SHORT_PAUSE) {
        assert!(matches!(&outcome, Event::Failed { error, .. } if error.is_pause()), "{outcome:?}");
        assert!(excess <= AWAITED_PAUSE, "{excess:?}");
    }
}
