//! One caller that acquires a set, whose locks are named "0000", "0001" and so on.

use std::sync::Arc;
use std::time::Duration;

use super::{CALL, Sent, Stage, with_ttl};
use crate::base::expiry::ExpirySupport;
use crate::base::ids::SetId;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::Lock;
use crate::protocol::{Claim, Granted, Request, Response, SetAnswer};

/// How long each grant and each renewal lasts.
pub(crate) const TTL: Duration = Duration::from_secs(3);

/// Returns a set that has one lock with each of these options.
pub(crate) fn set_of(options: &[LockOptions]) -> Arc<Lock> {
    let count = options.len();
    let lock = |index: usize| Lock::single(format!("{index:04}").into(), options[index].clone());
    Arc::new(lock(0).and((1..count).map(lock).map(Arc::new).collect(), (0..count).collect()))
}

impl Stage {
    /// A stage that has begun to wait for `count` locks.
    pub(crate) fn acquiring_set(count: usize) -> Self {
        Self::acquiring_each(&vec![with_ttl(TTL); count], TTL)
    }

    /// A stage that has begun to wait for one lock with each of these options, 500 at a time.
    pub(crate) fn acquiring_each(options: &[LockOptions], response_timeout: Duration) -> Self {
        let mut stage = Self::new(response_timeout, ExpirySupport::Stored);
        stage.machine.max_set_size = 500;
        stage.acquire(CALL, &set_of(options), WaitLimit::Forever, false);
        stage
    }

    /// Takes the oldest request, which must be an attempt, and its claim.
    #[track_caller]
    pub(crate) fn next_attempt(&mut self) -> (Sent, Arc<Claim>) {
        self.advance(Duration::ZERO);
        let sent = self.next_request().expect("an attempt is due");
        let Request::Attempt { claim, .. } = &sent.request else {
            panic!("no attempt, but {sent:?}")
        };
        let claim = claim.clone();
        (sent, claim)
    }

    /// Grants the first `most` locks of the next attempt. Returns the attempt's claim.
    pub(crate) fn grant(&mut self, most: usize) -> Arc<Claim> {
        let (attempt, claim) = self.next_attempt();
        let grants = claim.all_claims().take(most).map(|_| (Granted::alone(1), self.now + TTL));
        self.respond(&attempt, Response::Set(SetAnswer::Granted(grants.collect())));
        claim
    }

    /// Returns the set of the two leases that were just acquired.
    pub(crate) fn acquired_pair(&mut self) -> SetId {
        let first = self.acquired();
        let members = vec![first, self.machine.take_other(first).unwrap()];
        self.machine.form_set(members, self.now)
    }

    /// Confirms all renewals for this long, and returns their number.
    pub(crate) fn renew_for(&mut self, time: Duration) -> usize {
        let end = self.now + time;
        let mut count = 0;
        while self.now < end {
            self.advance(TTL / 6);
            self.serve(|sent| {
                let claims = sent.request.renewed();
                count += claims.len();
                let each = claims.iter().map(|claim| (claim.clone(), Ok(Some(sent.at + TTL))));
                Ok(Response::Extended(each.collect()))
            });
        }
        count
    }
}
