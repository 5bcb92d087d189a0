//! Deadlines of leases, in simulated time.

use super::*;
use crate::base::ids::CallId;
use crate::base::options::LockOptions;
use crate::decisions::machine::{AcquireParams, Action, MachineConfig, Tokens, WaitLimit};
use crate::protocol::redis::protocol::CommandBuilder;
use crate::protocol::{Answer, ServerStatus, Signal};

const START: Moment = Moment::from_nanos(1);
const TTL: Duration = Duration::from_secs(3);

/// Returns a machine with one lease, and the claim and the deadline of that lease's first renewal.
fn renewing(recovery_pause: Option<Duration>) -> (Machine, LeaseId, Arc<Claim>, Moment) {
    let config = MachineConfig::plain(2 * TTL, ExpirySupport::Stored);
    let mut machine = Machine::new(config, Tokens::draw(), START);
    machine.recovery_pause = recovery_pause.map_or(RecoveryPause::Off, RecoveryPause::Fixed);
    let lock =
        Arc::new(Lock::single("a".into(), LockOptions { ttl: TTL, ..LockOptions::default() }));
    let claim = Arc::new(lock.claim(Token::from_bits(1), &"".into()));
    let lease = machine.create_lease(&lock, claim, Granted::alone(1), START + TTL, false);
    machine.handle_timeout(START + TTL / 3);
    machine.run_due(false);
    match machine.poll_action() {
        Some(Action::Request { request: Request::Extend { claims }, deadline, .. }) => {
            (machine, lease, claims[0].clone(), deadline)
        }
        action => panic!("no renewal, but {action:?}"),
    }
}

#[test]
fn a_renewal_that_is_sent_again_after_the_release_restores_nothing() {
    let usual = CommandBuilder::new("c", "");
    let paused = CommandBuilder { pause_ends_ms: Some(1), ..usual.clone() };
    for is_awaited in [true, false] {
        let (mut machine, lease, claim, _) = renewing(Some(TTL));
        let restores =
            || paused.extend(&[&claim]).script_id() != usual.extend(&[&claim]).script_id();
        assert!(restores());
        if is_awaited {
            machine.release(lease, CallId(1), None, START + TTL / 3);
        } else {
            machine.drop_lease(lease, START + TTL / 3);
        }
        assert!(!restores());
    }
}

#[test]
fn max_hold_frees_the_lock_when_a_late_renewal_precedes_the_timer() {
    let (start, second) = (Moment::from_nanos(1), Duration::from_secs(1));
    let config = MachineConfig::plain(5 * second, ExpirySupport::Stored);
    let mut machine = Machine::new(config, Tokens::draw(), start);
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

#[test]
fn a_renewal_without_a_response_fails_in_time_for_a_retry() {
    let (.., deadline) = renewing(None);
    assert!(deadline <= START + TTL * 2 / 3, "{deadline:?}");
}

/// Runs the machine at `now`, and answers its requests with `respond`. Returns these requests.
pub(super) fn serve(
    machine: &mut Machine,
    now: Moment,
    respond: impl Fn(&Request) -> Result<Response>,
) -> Vec<Request> {
    let mut requests = Vec::new();
    machine.handle_timeout(now);
    loop {
        machine.run_due(false);
        let Some(Action::Request { reply_to, request, .. }) = machine.poll_action() else {
            return requests;
        };
        let servers = |_: &str| ServerStatus::default();
        machine.handle_response(reply_to, respond(&request), &servers, now);
        requests.push(request);
    }
}

#[test]
fn a_lingering_lock_gets_one_attempt_after_its_timeout() {
    let config =
        MachineConfig { lets_linger: true, ..MachineConfig::plain(TTL, ExpirySupport::Stored) };
    let mut machine = Machine::new(config, Tokens::draw(), START);
    let options = LockOptions { ttl: TTL, linger: Some(TTL / 30), ..LockOptions::default() };
    let lock = Arc::new(Lock::single("a".into(), options));
    let (call, mut now) = (CallId(1), START);
    machine.acquire(call, &lock, AcquireParams::new(WaitLimit::For(TTL), false, now), now);
    for may_queue in [true, false] {
        serve(&mut machine, now, |request| match request {
            Request::Attempt { queue, .. } => {
                assert_eq!(*queue, may_queue);
                Ok(Response::Attempt(Answer::Granted {
                    grant: Granted::alone(1),
                    valid_until: now + TTL,
                }))
            }
            Request::Release { .. } => Ok(Response::Released(Released::Freed)),
            _ => Err(Error::unavailable("down")),
        });
        let Some(Event::Acquired { lease, .. }) = machine.events.pop_back() else {
            panic!("no lease")
        };
        // The caller runs only after its lease and its timeout have ended.
        now = now + 2 * TTL;
        assert!(!machine.accept(lease, now));
        machine.resume(lease, call, now);
    }
    let Some(Event::Failed { error, .. }) = machine.events.pop_back() else { panic!("no error") };
    assert_eq!(error.kind(), ErrorKind::AcquireTimeout);
}

#[test]
fn a_try_finds_its_lock_taken_only_after_two_ended_leases() {
    let config =
        MachineConfig { lets_linger: true, ..MachineConfig::plain(TTL, ExpirySupport::Stored) };
    let mut machine = Machine::new(config, Tokens::draw(), START);
    let lock =
        Arc::new(Lock::single("a".into(), LockOptions { ttl: TTL, ..LockOptions::default() }));
    let call = CallId(1);
    let mut now = START;
    machine.acquire(call, &lock, AcquireParams::new(WaitLimit::Once(TTL), true, now), now);
    for attempt in 1..=2 {
        serve(&mut machine, now, |request| match request {
            Request::Attempt { .. } => Ok(Response::Attempt(Answer::Granted {
                grant: Granted::alone(attempt),
                valid_until: now + TTL,
            })),
            _ => Ok(Response::Released(Released::NotHeld)),
        });
        let Some(Event::Acquired { lease, .. }) = machine.events.pop_back() else {
            panic!("attempt {attempt} got no lease")
        };
        // The caller runs only after its lease has ended.
        now = now + 2 * TTL;
        assert!(!machine.accept(lease, now));
        machine.resume(lease, call, now);
    }
    assert!(matches!(machine.events.pop_back(), Some(Event::Busy { .. })));
}

/// Returns a machine with a lease whose acquire may still be in flight.
fn holding() -> (Machine, LeaseId) {
    let config = MachineConfig::plain(TTL, ExpirySupport::Stored);
    let mut machine = Machine::new(config, Tokens::draw(), START);
    let lock =
        Arc::new(Lock::single("a".into(), LockOptions { ttl: TTL, ..LockOptions::default() }));
    let claim = Arc::new(lock.claim(Token::from_bits(1), &"".into()));
    let lease = machine.create_lease(&lock, claim, Granted::alone(1), START + TTL, true);
    (machine, lease)
}

#[test]
fn the_release_of_a_lost_lease_cancels_its_delayed_acquire() {
    let (mut machine, lease) = holding();
    machine.mark_lost(lease, LossReason::Refused);
    let respond = |_: &Request| Ok(Response::Released(Released::NotHeld));
    assert!(serve(&mut machine, START, respond).is_empty());
    machine.release(lease, CallId(1), None, START);
    let sent = serve(&mut machine, START, respond);
    assert!(matches!(sent[..], [Request::Release { .. }, Request::Withdraw { .. }]), "{sent:?}");
}

#[test]
fn a_grace_period_retries_the_release_of_a_lease_that_may_outlast_its_ttl() {
    for expires_leases in [true, false] {
        let (mut machine, lease) = holding();
        machine.expires_leases = expires_leases;
        machine.drop_lease(lease, START);
        machine.close(CallId(1), 10 * TTL, START);
        for ttls in 0..5 {
            serve(&mut machine, START + ttls * TTL, |_| Err(Error::unavailable("down")));
        }
        assert_eq!(machine.is_releasing_all(), expires_leases);
    }
}

#[test]
fn a_new_grant_to_the_token_of_a_lease_is_cancelled_during_its_release() {
    for (fence, is_cancelled) in [(1, false), (2, true)] {
        let (mut machine, lease) = holding();
        machine.release(lease, CallId(1), None, START);
        assert!(machine.poll_action().is_some());
        let (token, grant) = (Token::from_bits(1), Granted::alone(fence));
        let servers = |_: &str| ServerStatus::default();
        machine.handle_signal(Signal::Granted { name: "a".into(), token, grant }, &servers, START);
        let sent = serve(&mut machine, START, |_| Ok(Response::Done));
        assert_eq!(matches!(sent[..], [Request::Withdraw { .. }]), is_cancelled, "{sent:?}");
    }
}

#[test]
fn a_late_message_of_its_grant_does_not_free_the_lock_of_a_detached_lease() {
    let (token, late) = (Token::from_bits(1), START + 2 * TTL);
    let granted = |fence| Signal::Granted { name: "a".into(), token, grant: Granted::alone(fence) };
    // A late acquire has queued the token again, which would block the lock's waiters.
    let first = Signal::FirstInQueue { name: "a".into(), token };
    for (message, is_cancelled) in [(granted(1), false), (first, true), (granted(2), true)] {
        let (mut machine, lease) = holding();
        machine.detach(lease, CallId(1), Some(10 * TTL), START).unwrap();
        let respond = |request: &Request| match request {
            Request::Extend { claims } => {
                Ok(Response::Extended(vec![(claims[0].clone(), Ok(Some(START + 10 * TTL)))]))
            }
            _ => Ok(Response::Done),
        };
        serve(&mut machine, START, respond);
        assert!(serve(&mut machine, late, respond).is_empty());
        machine.handle_signal(message, &|_: &str| ServerStatus::default(), late);
        let sent = serve(&mut machine, late, respond);
        assert_eq!(matches!(sent[..], [Request::Withdraw { .. }]), is_cancelled, "{sent:?}");
    }
}

#[test]
fn a_set_gets_a_lingering_lock_whose_last_waiter_has_just_timed_out() {
    let config =
        MachineConfig { lets_linger: true, ..MachineConfig::plain(TTL, ExpirySupport::Stored) };
    let mut machine = Machine::new(config, Tokens::draw(), START);
    let options = LockOptions { ttl: TTL, linger: Some(TTL / 3), ..LockOptions::default() };
    let lock = |name: &str| Lock::single(name.into(), options.clone());
    let set = Arc::new(lock("a").and(vec![Arc::new(lock("b"))], vec![0, 1]));
    let timeout = TTL / 30;
    machine.acquire(
        CallId(1),
        &set,
        AcquireParams::new(WaitLimit::For(timeout), false, START),
        START,
    );
    machine.acquire(CallId(2), &set, AcquireParams::new(WaitLimit::Forever, false, START), START);
    let fence = std::cell::Cell::new(0);
    // Another client holds "b" until the first call times out, which hands "a" to the second call.
    for now in [START, START + timeout] {
        serve(&mut machine, now, |request| {
            fence.set(fence.get() + 100);
            Ok(match request {
                Request::Attempt { claim, .. } if &*claim.name == "b" && now == START => {
                    Response::Attempt(Answer::Busy { retry_at: START + TTL })
                }
                Request::Attempt { .. } => Response::Attempt(Answer::Granted {
                    grant: Granted::alone(fence.get()),
                    valid_until: now + TTL,
                }),
                Request::FenceRefresh { .. } => {
                    let refresh = crate::protocol::FenceRefresh {
                        fence: fence.get(),
                        wanted: false,
                        connection: 1,
                    };
                    Response::FenceRefresh(Some(refresh))
                }
                _ => Response::Done,
            })
        });
    }
    let is_acquired = |event: &Event| matches!(event, Event::Acquired { call: CallId(2), .. });
    assert!(machine.events.iter().any(is_acquired), "{:?}", machine.events);
}
