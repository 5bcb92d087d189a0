//! The end of a lease in a session, which no server expires, in simulated time.

use super::tests::serve;
use super::*;
use crate::base::options::LockOptions;
use crate::decisions::machine::{MachineConfig, Tokens};

const START: Moment = Moment::from_nanos(1);
const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);
/// How long the session confirms a lease.
const LASTS: Duration = Duration::from_secs(14);

/// A machine with one lease without renewal.
struct Holder {
    machine: Machine,
    lease: LeaseId,
    now: Moment,
}

impl Holder {
    fn new(max_hold: Option<Duration>) -> Self {
        let config = MachineConfig::plain(TTL, ExpirySupport::Session);
        let mut machine = Machine::new(config, Tokens::draw(), START);
        let options = LockOptions { ttl: TTL, renew: false, max_hold, ..LockOptions::default() };
        let lock = Arc::new(Lock::single("a".into(), options));
        let claim = Arc::new(lock.claim(Token::from_bits(1), &"".into()));
        let grant = Granted { lasts: Some(LASTS), ..Granted::alone(1) };
        let lease = machine.create_lease(&lock, claim, grant, START + LASTS, false);
        Self { machine, lease, now: START }
    }

    /// Answers the requests that are due now, and returns them.
    fn serve(&mut self) -> Vec<Request> {
        let until = self.now + LASTS;
        serve(&mut self.machine, self.now, |request| match request {
            Request::Extend { claims } => {
                Ok(Response::Extended(vec![(claims[0].clone(), Ok(Some(until)))]))
            }
            Request::Release { .. } => Ok(Response::Released(Released::Freed)),
            _ => Ok(Response::Done),
        })
    }

    /// Runs until the release, for this many seconds at most. Returns the time from the grant to the
    /// release.
    fn run(&mut self, seconds: u32) -> Option<Duration> {
        (0..seconds).find_map(|_| {
            self.now = self.now + SECOND;
            let is_release = |request: &Request| matches!(request, Request::Release { .. });
            self.serve().iter().any(is_release).then(|| self.now.since(START))
        })
    }

    fn loss(&mut self) -> Option<LossReason> {
        self.machine.check(self.lease, self.now).unwrap_err().loss()
    }
}

#[test]
fn a_lease_without_renewal_is_released_at_its_ttl() {
    let mut holder = Holder::new(None);
    assert_eq!(holder.run(100), Some(TTL));
    assert_eq!(holder.loss(), Some(LossReason::Expired));
}

#[test]
fn a_lease_is_released_if_its_holder_drops_it_ahead_of_the_timer() {
    for (max_hold, seconds) in [(None, 30), (Some(20 * SECOND), 20)] {
        let mut holder = Holder::new(max_hold);
        assert_eq!(holder.run(seconds - 1), None);
        let end = START + SECOND * seconds;
        assert!(holder.machine.check(holder.lease, end).is_err());
        holder.machine.drop_lease(holder.lease, end);
        assert_eq!(holder.run(100), Some(SECOND * seconds));
    }
}

#[test]
fn a_manual_renewal_gives_a_new_ttl_within_max_hold() {
    for (max_hold, end, reason) in [(100, 50, LossReason::Expired), (40, 40, LossReason::MaxHold)] {
        let mut holder = Holder::new(Some(SECOND * max_hold));
        assert_eq!(holder.run(20), None);
        holder.machine.renew(holder.lease, CallId(1), holder.now);
        holder.serve();
        assert_eq!(holder.run(100), Some(SECOND * end));
        assert_eq!(holder.loss(), Some(reason));
    }
}

#[test]
fn a_discarded_lease_keeps_the_rest_of_its_ttl() {
    let mut holder = Holder::new(None);
    holder.run(2);
    holder.machine.discard(holder.lease, holder.now);
    let requests = holder.serve();
    let [Request::LetLapse { claim }] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(claim.ttl().as_secs(), 28);
}
