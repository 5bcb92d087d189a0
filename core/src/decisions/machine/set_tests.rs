//! Waiting for a set, and releasing it, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireParams, Action, Event, Lock, Machine, MachineConfig, ReplyTo, Request, Response, SetEnd,
    Tokens,
};
use crate::base::clock::Moment;
use crate::base::error::{LossReason, Result};
use crate::base::expiry::{Expiry, ExpirySupport};
use crate::base::ids::{CallId, LeaseId, SetId};
use crate::base::options::LockOptions;
use crate::base::test_cost::assert_linear;
use crate::decisions::attempt::WaitLimit;
use crate::protocol::{
    self, Answer, Capabilities, Claim, ConnectionId, Granted, Input, Obstacle, Protocol, Released,
    RequestId, ServerStatus, SetAnswer, Signal,
};

const START: Moment = Moment::from_nanos(1);
const TTL: Duration = Duration::from_secs(3);
const CALL: CallId = CallId(1);

/// A machine whose requests the test answers.
struct Host {
    machine: Machine,
    now: Moment,
}

impl Host {
    /// Begins to wait for `count` locks.
    fn acquiring(count: usize, options: &LockOptions) -> Self {
        Self::acquiring_each(&vec![options.clone(); count], TTL)
    }

    /// Begins to wait for one lock with each of these options.
    fn acquiring_each(options: &[LockOptions], response_timeout: Duration) -> Self {
        let count = options.len();
        let config = MachineConfig::plain(response_timeout, ExpirySupport::Stored);
        let mut machine = Machine::new(config, Tokens::draw(), START);
        machine.max_set_size = 500;
        let lock = |at: usize| Lock::single(format!("{at:04}").into(), options[at].clone());
        let all =
            lock(0).and((1..count).map(|at| Arc::new(lock(at))).collect(), (0..count).collect());
        machine.acquire(
            CALL,
            &Arc::new(all),
            AcquireParams::new(WaitLimit::Forever, false, START),
            START,
        );
        Self { machine, now: START }
    }

    fn next_request(&mut self) -> Option<(ReplyTo, Request)> {
        self.machine.handle_timeout(self.now);
        self.machine.run_due(false);
        match self.machine.poll_action()? {
            Action::Request { reply_to, request, .. } => Some((reply_to, request)),
            action => panic!("no request, but {action:?}"),
        }
    }

    fn next_attempt(&mut self) -> (ReplyTo, Arc<Claim>) {
        match self.next_request() {
            Some((reply_to, Request::Attempt { claim, .. })) => (reply_to, claim),
            other => panic!("no attempt, but {other:?}"),
        }
    }

    fn respond(&mut self, reply_to: ReplyTo, response: Response) {
        self.machine.handle_response(
            reply_to,
            Ok(response),
            &|_: &str| ServerStatus::default(),
            self.now,
        );
    }

    fn signal(&mut self, signal: Signal) {
        self.machine.handle_signal(signal, &|_: &str| ServerStatus::default(), self.now);
    }

    /// Grants the first `most` locks of the next attempt. Returns the attempt's claim.
    fn grant(&mut self, most: usize) -> Arc<Claim> {
        let (reply_to, claim) = self.next_attempt();
        let grants = claim.all_claims().take(most).map(|_| (Granted::alone(1), self.now + TTL));
        self.respond(reply_to, Response::Set(SetAnswer::Granted(grants.collect())));
        claim
    }

    /// Puts the next attempt into its first lock's queue, where it needs no poll. Returns its claim.
    fn queue(&mut self) -> Arc<Claim> {
        let (reply_to, claim) = self.next_attempt();
        let never = Moment::NEVER;
        let answer = Answer::Queued {
            ticket: Some(1),
            poll_at: never,
            granted_until: self.now + 100 * TTL,
            obstacle: Obstacle::Lease,
        };
        self.respond(reply_to, Response::Attempt(answer));
        claim
    }

    fn hand_over(&mut self, claim: &Claim) {
        self.signal(Signal::Granted {
            name: claim.name.to_string(),
            token: claim.token,
            grant: Granted::alone(1),
        });
    }

    fn acquired(&mut self) -> LeaseId {
        match self.machine.events.pop_back() {
            Some(Event::Acquired { lease, .. }) => lease,
            event => panic!("no lease, but {event:?}"),
        }
    }

    /// Returns the set of the two leases that were just acquired.
    fn acquired_pair(&mut self) -> SetId {
        let first = self.acquired();
        let members = vec![first, self.machine.take_other(first).unwrap()];
        self.machine.form_set(members, self.now)
    }

    /// Confirms all renewals for this long, and returns their number.
    fn renew_for(&mut self, time: Duration) -> usize {
        let end = self.now + time;
        let mut count = 0;
        while self.now < end {
            self.now = self.now + TTL / 6;
            while let Some((reply_to, request)) = self.next_request() {
                count += request.renewed().len();
                let each =
                    request.renewed().iter().map(|claim| (claim.clone(), Ok(Some(self.now + TTL))));
                self.respond(reply_to, Response::Extended(each.collect()));
            }
        }
        count
    }
}

fn leases() -> LockOptions {
    LockOptions { ttl: TTL, ..LockOptions::default() }
}

fn fixed() -> LockOptions {
    LockOptions { expiry: Some(Expiry::After(TTL)), renew: false, ..leases() }
}

#[test]
fn a_set_whose_locks_become_free_one_by_one_sends_a_few_times_its_size() {
    for count in [100, 1_000, 10_000] {
        let mut host = Host::acquiring(count, &leases());
        let mut sent = 0;
        for _ in 0..count {
            let claim = host.queue();
            sent += claim.all_claims().count();
            host.hand_over(&claim);
        }
        host.acquired();
        assert!(sent <= 5 * count, "{sent} claims for {count} locks");
    }
}

#[test]
fn the_remaining_time_of_a_set_costs_the_same_for_any_size_and_follows_renewals() {
    assert_linear(|count| {
        let mut host = Host::acquiring(count as usize, &leases());
        (0..count.div_ceil(500)).for_each(|_| drop(host.grant(500)));
        let first = host.acquired();
        let others = std::iter::from_fn(|| host.machine.take_other(first));
        let members = std::iter::once(first).chain(others).collect();
        let set = host.machine.form_set(members, host.now);
        for _ in 0..count {
            assert_eq!(host.machine.remaining_of_set(set, host.now), TTL);
        }
        host.renew_for(TTL / 2);
        assert!(host.machine.remaining_of_set(set, host.now) > TTL / 2);
    });
}

#[test]
fn the_attempts_of_a_waiting_set_grow_again_once_its_locks_are_free() {
    for (waits, most_attempts) in [(1, 4), (50, 14)] {
        let mut host = Host::acquiring(2_000, &leases());
        for _ in 0..waits {
            let claim = host.queue();
            host.hand_over(&claim);
        }
        let mut attempts = 0;
        while host.machine.events.is_empty() {
            host.grant(usize::MAX);
            attempts += 1;
        }
        assert!(attempts <= most_attempts, "{attempts} attempts after {waits} waits");
    }
}

/// Returns a host whose drop-in has the offer of its first lock, and waits by the returned claim.
fn waiting_for_second_offer() -> (Host, Arc<Claim>) {
    let mut host = Host::acquiring(2, &fixed());
    let (reply_to, _) = host.next_attempt();
    host.respond(reply_to, Response::Set(SetAnswer::Taken(1)));
    host.grant(1);
    let second = host.queue();
    (host, second)
}

#[test]
fn offers_are_renewed_only_while_their_set_waits() {
    for (delay, follows_offer) in [(Duration::ZERO, true), (2 * TTL, false)] {
        let (mut host, second) = waiting_for_second_offer();
        assert!(host.renew_for(5 * TTL) > 0);
        host.hand_over(&second);
        let first = host.acquired();
        assert_eq!(host.renew_for(delay), 0, "a caller that does not run keeps no offer");
        assert!(!host.machine.accept(first, host.now));
        host.machine.resume(first, CALL, host.now);
        assert_eq!(host.next_attempt().1.follows_offer, follows_offer);
    }
}

#[test]
fn a_late_renewal_of_an_offer_does_not_end_the_lock_that_has_claimed_it() {
    let (mut host, second) = waiting_for_second_offer();
    host.now = host.now + TTL / 2;
    let (renewal, request) = host.next_request().unwrap();
    host.hand_over(&second);
    let offer = host.acquired();
    assert!(!host.machine.accept(offer, host.now));
    host.machine.resume(offer, CALL, host.now);
    host.grant(2);
    let lease = host.acquired();
    host.respond(renewal, Response::Extended(vec![(request.renewed()[0].clone(), Ok(None))]));
    host.machine.check(lease, host.now).unwrap();
}

/// Releases a set whose first lease the server lacks, with a response after this `delay`.
fn release_after(delay: Duration, is_forced: bool) -> (Result<()>, Host) {
    let mut host = Host::acquiring(2, &leases());
    let claim = host.grant(2);
    let set = host.acquired_pair();
    host.machine.release_set(set, CALL, (SetEnd::Release, None), START);
    let releases = [(); 2].map(|()| host.next_request().unwrap());
    assert_eq!(
        releases.each_ref().map(|(_, request)| request.lock()),
        [Some("0001"), Some("0000")]
    );
    if is_forced {
        host.signal(Signal::Ended { token: claim.token, reason: LossReason::Refused });
    }
    host.now = START + delay;
    for ((reply_to, _), released) in releases.into_iter().zip([Released::Freed, Released::NotHeld])
    {
        assert!(host.machine.events.is_empty());
        host.respond(reply_to, Response::Released(released));
    }
    let result = match host.machine.poll_event() {
        Some(Event::Failed { error, .. }) => Err(error),
        Some(Event::Done { .. }) => Ok(()),
        event => panic!("no outcome, but {event:?}"),
    };
    (result, host)
}

#[test]
fn a_lease_that_expires_during_its_release_is_logged_and_not_lost() {
    let (result, mut host) = release_after(TTL, false);
    result.unwrap();
    assert!(
        format!("{:?}", host.machine.poll_log_record())
            .contains("expired while its release waited")
    );
}

#[test]
fn a_lease_that_the_server_lacked_before_its_deadline_is_lost() {
    for (delay, is_forced) in [(TTL / 2, false), (TTL, true)] {
        let error = release_after(delay, is_forced).0.unwrap_err();
        assert_eq!((error.loss(), error.lock()), (Some(LossReason::Refused), Some("0000")));
    }
}

#[test]
fn a_set_ends_with_its_earliest_lease() {
    for times_left in [[TTL / 2, TTL], [TTL, TTL / 2]] {
        let mut host = Host::acquiring(2, &leases());
        let (reply_to, _) = host.next_attempt();
        let grants = times_left.map(|left| (Granted::alone(1), START + left));
        host.respond(reply_to, Response::Set(SetAnswer::Granted(grants.into())));
        let set = host.acquired_pair();
        host.machine.check_set(set, START).unwrap();
        // No timer runs in between, as in a process that was frozen.
        let error = host.machine.check_set(set, START + TTL * 3 / 4).unwrap_err();
        assert_eq!(error.loss(), Some(LossReason::Expired));
    }
}

/// A protocol that is sent nothing, and lets any releases share a request.
#[derive(Debug)]
struct Batching;

impl Protocol for Batching {
    fn capabilities(&self) -> Capabilities {
        unreachable!("the machine has its configuration")
    }

    fn submit(&mut self, _: RequestId, _: Request, _: Moment, _: Moment) {}

    fn cancel(&mut self, _: RequestId, _: Moment) {}

    fn handle(&mut self, _: Input<'_>, _: Moment) {}

    fn poll_event(&mut self, _: Moment) -> Option<protocol::Event> {
        None
    }

    fn poll_transmit(&mut self, _: &mut Vec<u8>) -> Option<ConnectionId> {
        None
    }

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}

#[test]
fn a_short_lease_does_not_shorten_the_timeout_of_a_release_that_it_shares() {
    let response_timeout = 10 * TTL;
    for ttls in [[TTL, 100 * TTL], [100 * TTL, TTL]] {
        let options = ttls.map(|ttl| LockOptions { ttl, ..leases() });
        let mut host = Host::acquiring_each(&options, response_timeout);
        while host.machine.events.is_empty() {
            host.grant(2);
        }
        let set = host.acquired_pair();
        host.machine.release_set(set, CALL, (SetEnd::Release, None), START);
        let mut action = host.machine.poll_action().unwrap();
        host.machine.batch_requests(&mut action, &Batching);
        let Action::Request { request: Request::ReleaseAll { claims }, deadline, .. } = action
        else {
            panic!("no part, but {action:?}")
        };
        assert_eq!((claims.len(), deadline), (2, START + response_timeout));
    }
}
