//! Callers of locks that linger.

use std::time::Duration;

use crate::base::expiry::ExpirySupport;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::base::test_cost::assert_linear;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::sets::set_of;
use crate::decisions::machine::test_fixture::waiters::PATIENT;
use crate::decisions::machine::test_fixture::{SECOND, START, Stage, granted, with_ttl};
use crate::protocol::{Answer, FenceRefresh, Request, Response};

const TTL: Duration = Duration::from_secs(3);

#[test]
fn callers_wait_beside_many_lingering_locks() {
    assert_linear(|count| {
        let mut stage = Stage::with_queue(0);
        for lock in 0..count {
            let linger = (lock % 2 == 0).then_some(SECOND);
            stage.wait_lingering(&lock.to_string(), linger, PATIENT);
        }
    });
}

#[test]
fn a_set_gets_a_lingering_lock_whose_last_waiter_has_just_timed_out() {
    let mut stage = Stage::lingering(TTL, ExpirySupport::Stored);
    let set = set_of(&vec![LockOptions { linger: Some(TTL / 3), ..with_ttl(TTL) }; 2]);
    let timeout = TTL / 30;
    stage.acquire(CallId(1), &set, WaitLimit::For(timeout), false);
    stage.acquire(CallId(2), &set, WaitLimit::Forever, false);
    let mut fence = 0;
    // Another client holds the second lock until the first call times out, which hands the first
    // lock to the second call.
    for now in [START, START + timeout] {
        stage.advance_to(now);
        stage.serve(|sent| {
            fence += 100;
            Ok(match &sent.request {
                Request::Attempt { claim, .. } if &*claim.name == "0001" && now == START => {
                    Response::Attempt(Answer::Busy { retry_at: START + TTL })
                }
                Request::Attempt { .. } => granted(fence, now + TTL),
                Request::FenceRefresh { .. } => Response::FenceRefresh(Some(FenceRefresh {
                    fence,
                    wanted: false,
                    connection: 1,
                })),
                _ => Response::Done,
            })
        });
    }
    let is_acquired = |event: &Event| matches!(event, Event::Acquired { call: CallId(2), .. });
    assert!(stage.machine.events.iter().any(is_acquired), "{:?}", stage.machine.events);
}
