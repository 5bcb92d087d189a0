//! Releases recent leases again after a fail-over. The new primary may have missed a release, and
//! the lock would then stay taken until that lease expires.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{Operation, RedisProtocol, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::log::log;
use crate::base::numbered::Names;
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::inspection::read_inspect;
use crate::protocol::redis::resp::Reply;
use crate::protocol::{Claim, Request};

/// How many releases are remembered at most.
const MAX_REMEMBERED: usize = 1 << 16;
/// How long a release is remembered. A replaced primary and its clients notice within this time.
const REMEMBER_FOR: Duration = Duration::from_secs(30);
/// How many locks are inspected at a time, so that renewals don't queue behind all of them.
const MAX_IN_FLIGHT: usize = 100;
/// The timeout of each inspection and release.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before failed inspections and releases are retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The recently released leases, oldest first.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct RecentReleases {
    claims: VecDeque<(Moment, Arc<Claim>)>,
    /// The locks that are still to be inspected, each with its released claims.
    to_inspect: VecDeque<Vec<Arc<Claim>>>,
    /// How many more inspections may start now.
    permits: usize,
    /// The locks whose inspection or release has failed, and when they are inspected again.
    failed: Option<(Moment, Vec<Vec<Arc<Claim>>>)>,
    /// When the last fail-over was noticed. Failures are retried for [`REMEMBER_FOR`] after it.
    fail_over_noticed_at: Option<Moment>,
}

impl RecentReleases {
    /// Records a release.
    pub(super) fn note(&mut self, claim: &Arc<Claim>, now: Moment) {
        while self.claims.len() >= MAX_REMEMBERED
            || self.claims.front().is_some_and(|(then, _)| now.since(*then) > REMEMBER_FOR)
        {
            self.claims.pop_front();
        }
        self.claims.push_back((now, claim.clone()));
    }

    /// Queues the locks of all recent releases for inspection.
    fn queue_inspections(&mut self, now: Moment) {
        let (mut numbers, mut locks) = (Names::<u32>::default(), Vec::<Vec<Arc<Claim>>>::new());
        for (_, claim) in self.claims.iter().filter(|(then, _)| now.since(*then) <= REMEMBER_FOR) {
            let at = numbers.get(&claim.name).and_then(|at| locks.get_mut(at as usize));
            if let Some(claims) = at {
                claims.push(claim.clone());
            } else {
                numbers.insert(claim.name.clone(), u32::try_from(locks.len()).unwrap_or(u32::MAX));
                locks.push(vec![claim.clone()]);
            }
        }
        (self.to_inspect, self.permits) = (locks.into(), MAX_IN_FLIGHT);
        self.fail_over_noticed_at = Some(now);
    }

    /// Has a lock inspected again after a pause, unless the fail-over is long past.
    pub(super) fn retry(&mut self, claims: Vec<Arc<Claim>>, error: &Error, now: Moment) {
        if self.fail_over_noticed_at.is_some_and(|then| now.since(then) < REMEMBER_FOR) {
            self.failed.get_or_insert((now + RETRY_PAUSE, Vec::new())).1.push(claims);
        } else {
            log!(
                debug,
                "after a fail-over, a released lock may stay taken until its lease ends: {error}"
            );
        }
    }

    /// When to call [`wake`](Self::wake).
    pub(super) fn wake_at(&self) -> Moment {
        self.failed.as_ref().map_or(Moment::NEVER, |(at, _)| *at)
    }

    /// Queues the failed locks again, if their pause is over.
    pub(super) fn wake(&mut self, now: Moment) {
        if let Some((_, locks)) = self.failed.take_if(|(at, _)| *at <= now) {
            self.to_inspect.extend(locks);
        }
    }
}

impl RedisProtocol {
    /// Starts to check a new primary for leases that were recently released.
    pub(super) fn check_stale_leases(&mut self, now: Moment) {
        self.recent_releases.queue_inspections(now);
    }

    /// Inspects the next queued lock. Returns false if there is none, or too many are in flight.
    pub(super) fn inspect_next(&mut self, now: Moment) -> bool {
        let RecentReleases { to_inspect, permits: permits @ 1.., .. } = &mut self.recent_releases
        else {
            return false;
        };
        let Some(claims) = to_inspect.pop_front() else { return false };
        *permits -= 1;
        let name = claims.first().map_or_else(Arc::default, |claim| claim.name.clone());
        let (operation, times) = (
            Operation::Request(Request::Inspect { name }),
            Times { sent: now, deadline: now + TIMEOUT },
        );
        self.begin(Some(ReplyTo::StaleLeases(claims)), operation, times);
        true
    }

    /// Handles an inspection: releases the lock again if one of these claims still holds it.
    pub(super) fn release_if_stale(
        &mut self,
        claims: Vec<Arc<Claim>>,
        reply: Result<Reply>,
        now: Moment,
    ) {
        self.recent_releases.permits += 1;
        let seen = match reply.and_then(|reply| read_inspect("", &reply)) {
            Ok(seen) => seen,
            Err(error) => return self.recent_releases.retry(claims, &error, now),
        };
        let is_holder = |claim: &&Arc<Claim>| {
            let hash = sha1_smol::Sha1::from(claim.token.as_bytes()).digest().to_string();
            seen.holders.iter().any(|holder| hash.starts_with(&holder.id))
        };
        for claim in claims.iter().filter(is_holder) {
            log!(
                debug,
                "the new primary still had a released lease of {:?}, which is released again",
                claim.name
            );
            let release = Operation::Request(Request::Release { claim: claim.clone() });
            let times = Times { sent: now, deadline: now + TIMEOUT };
            self.begin(Some(ReplyTo::StaleRelease(claim.clone())), release, times);
        }
    }
}
