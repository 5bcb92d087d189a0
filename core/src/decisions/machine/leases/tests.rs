//! Deadlines of leases, in simulated time.

use super::*;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::decisions::machine::{Action, Tokens};
use crate::protocol::ServerStatus;

#[test]
fn max_hold_frees_the_lock_when_a_late_renewal_precedes_the_timer() {
    let (start, second) = (Moment::from_nanos(1), Duration::from_secs(1));
    let mut machine = Machine::new(5 * second, false, ExpirySupport::Stored, Tokens::draw(), start);
    let options = LockOptions { max_hold: Some(second), ..LockOptions::default() };
    let lock = Arc::new(Lock::single("a".into(), options));
    let claim = Arc::new(Claim::new("a".into(), Token::generate().unwrap(), 600_000, "".into()));
    let until = start + claim.ttl();
    let lease = machine.create_lease(&lock, claim.clone(), Granted::alone(1), until, false);
    machine.renew(lease, CallId(1), start);
    machine.run_due(false);
    let Some(Action::Request { reply_to, .. }) = machine.poll_action() else {
        panic!("no renewal was sent")
    };

    let late = start + 2 * second;
    let servers = |_: &str| -> ServerStatus { unreachable!("the server refuses nothing") };
    let response = Response::Extended(vec![(claim, Ok(Some(until)))]);
    machine.handle_response(reply_to, Ok(response), &servers, late);
    machine.handle_timeout(late);
    machine.run_due(false);

    assert_eq!(machine.check(lease, late).unwrap_err().loss(), Some(LossReason::MaxHold));
    let action = machine.poll_action();
    assert!(
        matches!(action, Some(Action::Request { request: Request::Release { .. }, .. })),
        "{action:?}"
    );
}
