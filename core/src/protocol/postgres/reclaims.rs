//! Reclaims the leases that the server has lost in a crash or a fail-over, in batches.

use std::sync::Arc;
use std::time::Duration;

use super::calls::{PostgresService, longest_ttl};
use super::hedging::Links;
use super::link::Link;
use super::queue::Failure;
use super::renewals::Renewed;
use super::replies::unparsable_reply;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::Result;
use crate::protocol::Claim;
use crate::protocol::tasks::{join_all, now};

/// How many leases one transaction reclaims. Each lost row takes an advisory lock until the commit,
/// and all clients reclaim at once. By default, a server has 64 such locks for each connection.
const MAX_BATCH: usize = 64;
/// How many leases are reclaimed in one round trip. Renewals wait behind them for about 100 ms.
const MAX_ROUND: usize = 8 * MAX_BATCH;
/// How long a busy server may take to reclaim a lease.
const WORK_PER_LEASE: Duration = Duration::from_micros(500);

impl PostgresService {
    /// Reclaims leases, except those that were released or have expired meanwhile.
    pub(super) async fn reclaim(
        self: &Arc<Self>,
        mut links: Links<'_>,
        claims: &[&Claim],
        deadline: Moment,
    ) -> Renewed {
        let mut reclaimed = Vec::with_capacity(claims.len());
        for round in claims.chunks(MAX_ROUND) {
            let reclaim = |link| self.reclaim_round(link, round, deadline);
            let work = WORK_PER_LEASE * u32::try_from(round.len()).unwrap_or(u32::MAX);
            let reply = links.hedge_slow_call(reclaim, work, deadline).await;
            reclaimed.extend(reply.unwrap_or_else(|error| vec![Err(error); round.len()]));
        }
        let mut log = self.restore_log.lock();
        for (claim, until) in claims.iter().zip(&reclaimed) {
            if matches!(until, Ok(Some(_))) {
                log.note(&claim.name, now());
            }
        }
        reclaimed
    }

    /// Pipelines a few batches. Fails only if no lease has an answer.
    async fn reclaim_round(
        self: &Arc<Self>,
        link: &Link,
        claims: &[&Claim],
        deadline: Moment,
    ) -> Result<Renewed> {
        let reclaim = |batch| async move {
            match self.reclaim_batch(link, batch, deadline).await {
                Ok(reclaimed) => reclaimed,
                // One row that stays locked must not cost the other leases.
                Err(failure) if failure.timed_out && batch.len() > 1 => {
                    self.reclaim_each(link, batch, deadline).await
                }
                Err(failure) => vec![Err(failure.error); batch.len()],
            }
        };
        let reclaimed = join_all(claims.chunks(MAX_BATCH).map(reclaim)).await.concat();
        match reclaimed.first() {
            Some(Err(error)) if reclaimed.iter().all(Result::is_err) => Err(error.clone()),
            _ => Ok(reclaimed),
        }
    }

    async fn reclaim_each(
        self: &Arc<Self>,
        link: &Link,
        claims: &[&Claim],
        deadline: Moment,
    ) -> Renewed {
        let reclaim = |one| async move {
            let reclaimed = self.reclaim_batch(link, one, deadline).await;
            reclaimed.unwrap_or_else(|failure| vec![Err(failure.error)])
        };
        join_all(claims.chunks(1).map(reclaim)).await.concat()
    }

    /// Reclaims leases in one transaction.
    async fn reclaim_batch(
        self: &Arc<Self>,
        link: &Link,
        claims: &[&Claim],
        deadline: Moment,
    ) -> Result<Renewed, Failure> {
        let grants = &self.context.grants;
        let mut reclaimed = vec![Ok(None); claims.len()];
        let wanted = claims.iter().enumerate();
        let wanted =
            wanted.filter_map(|(at, claim)| Some((at, (*claim, grants.get(&claim.token)?))));
        let mut wanted: Vec<_> = wanted.collect();
        if wanted.is_empty() {
            return Ok(reclaimed);
        }
        // Two clients' batches may share locks, and can't deadlock if both have one order.
        wanted.sort_by_key(|(_, (claim, _))| &claim.name);
        let leases: Vec<_> = wanted.iter().map(|(_, lease)| *lease).collect();
        for (claim, _) in &leases {
            grants.set_reclaiming(&claim.token, true);
        }
        let sent = now();
        let ttl_ms = longest_ttl(claims.iter().copied());
        let reply =
            self.lease_call(link, || self.commands.reclaim(&leases), ttl_ms, deadline).await?;
        if reply.text().len() != leases.len() {
            return Err(unparsable_reply("reclaim").into());
        }
        for ((at, (claim, _)), digit) in wanted.into_iter().zip(reply.text().bytes()) {
            grants.set_reclaiming(&claim.token, false);
            if digit == b'1' {
                grants.prolong(&claim.token, claim.ttl());
                reclaimed[at] = Ok(Some(valid_until(sent, claim.ttl())));
            }
        }
        Ok(reclaimed)
    }
}
