//! Releases one lease, or several in one transaction.

use std::sync::Arc;
use std::time::Duration;

use super::calls::{PostgresService, has_time_for_retry};
use super::errors::locked_row;
use super::queue::Pending;
use super::replies::{Reply, read_release, unparsable_reply};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::protocol::release::Tries;
use crate::protocol::tasks::{join_all, now, sleep};
use crate::protocol::{Claim, Granted, Released};

/// How long the link is left to other calls before skipped leases are tried again. Each try may
/// keep it busy for 100 ms.
const SKIPPED_RETRY_DELAY: Duration = Duration::from_millis(200);

/// A lease whose release has begun.
#[derive(Clone)]
struct Ending {
    claim: Arc<Claim>,
    /// `None` if this client does not know the grant.
    grant: Option<Granted>,
    /// Whether a reclaim of the lease may still reach the server.
    is_reclaiming: bool,
}

impl Ending {
    fn fence(&self) -> u64 {
        self.grant.map_or(0, |grant| grant.fence)
    }
}

/// Releases that share a transaction, which has been sent.
struct Batch {
    /// The leases without a result, in the order of their names, each with the index of its result.
    left: Vec<(usize, Ending)>,
    results: Vec<Result<Released>>,
    call: Pending,
    deadline: Moment,
}

impl Batch {
    /// Takes the results from a reply, and keeps the leases that the server has skipped.
    fn read(&mut self, reply: &Reply, tries: Tries) -> Result<()> {
        let mut digits = reply.text().bytes();
        if digits.len() != self.left.len() {
            return Err(unparsable_reply("release"));
        }
        self.left.retain(|(at, _)| match digits.next() {
            Some(b'3') | None => true,
            Some(digit) => {
                self.results[*at] = tries.read(read_release(&[digit]));
                false
            }
        });
        Ok(())
    }
}

impl PostgresService {
    /// Releases a lock. `sent` is true for a retry, where "not held" means that an earlier try
    /// succeeded.
    pub(super) async fn release(
        self: &Arc<Self>,
        claim: &Arc<Claim>,
        sent: bool,
        deadline: Moment,
    ) -> Result<Released> {
        let _counted = self.unanswered.count(std::slice::from_ref(claim));
        let ending = self.end_grant(claim);
        self.release_alone(&ending, Tries::new(sent), deadline).await
    }

    /// Releases locks in one transaction, and returns what [`release`](Self::release) would for
    /// each. A lease that is being reclaimed needs a transaction of its own.
    pub(super) async fn release_all(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Vec<Result<Released>> {
        if let [claim] = claims {
            return vec![self.release(claim, false, deadline).await];
        }
        let _counted = self.unanswered.count(claims);
        let endings: Vec<_> = claims.iter().map(|claim| self.end_grant(claim)).collect();
        let usual: Vec<_> =
            endings.iter().filter(|ending| !ending.is_reclaiming).cloned().collect();
        let batch = (!usual.is_empty()).then(|| self.send_batch(usual, deadline));
        let reclaiming = endings.iter().filter(|ending| ending.is_reclaiming);
        let alone = reclaiming.map(|ending| self.release_alone(ending, Tries::default(), deadline));
        let mut alone = join_all(alone).await.into_iter();
        let together = match batch {
            Some(batch) => self.finish_batch(batch).await,
            None => Vec::new(),
        };
        let mut together = together.into_iter();
        let result =
            |ending: &Ending| if ending.is_reclaiming { alone.next() } else { together.next() };
        endings.iter().filter_map(result).collect()
    }

    fn end_grant(&self, claim: &Arc<Claim>) -> Ending {
        let known = self.context.grants.end(&claim.token);
        Ending {
            claim: claim.clone(),
            grant: known.map(|(grant, _)| grant),
            is_reclaiming: known.is_some_and(|(_, is_reclaiming)| is_reclaiming),
        }
    }

    async fn release_alone(
        &self,
        ending: &Ending,
        mut tries: Tries,
        deadline: Moment,
    ) -> Result<Released> {
        let release = || match ending.grant.filter(|_| ending.is_reclaiming) {
            Some(grant) => self.commands.release_before_reclaim(&ending.claim, grant),
            None => self.commands.release(&ending.claim, ending.fence()),
        };
        loop {
            let result = self.call_with_retry(release, deadline).await;
            if now() >= deadline || !tries.again(&result) {
                return tries.read(result.and_then(|reply| read_release(reply.text().as_bytes())));
            }
        }
    }

    /// Queues the releases on the main link at once, so that no later call overtakes them.
    fn send_batch(&self, endings: Vec<Ending>, deadline: Moment) -> Batch {
        let results = vec![Ok(Released::NotHeld); endings.len()];
        let mut left: Vec<_> = endings.into_iter().enumerate().collect();
        // Readers' batches may share locks. With one order, only the later batch has to wait.
        left.sort_by(|(_, a), (_, b)| a.claim.name.cmp(&b.claim.name));
        Batch { call: self.send_releases(&left, deadline), left, results, deadline }
    }

    fn send_releases(&self, endings: &[(usize, Ending)], deadline: Moment) -> Pending {
        let leases = endings.iter().map(|(_, ending)| (&*ending.claim, ending.fence()));
        self.main.send(self.commands.release_set(leases), deadline)
    }

    /// Waits for the results of a batch, in the order in which its leases were given. Retries after
    /// a lost response, and for the leases whose rows are locked.
    async fn finish_batch(&self, mut batch: Batch) -> Vec<Result<Released>> {
        let deadline = batch.deadline;
        let mut tries = Tries::default();
        let error = loop {
            match batch.call.outcome().await {
                Ok(reply) => match batch.read(&reply, tries) {
                    Err(error) => break Some(error),
                    Ok(()) if batch.left.is_empty() => break None,
                    Ok(()) if has_time_for_retry(deadline) => sleep(SKIPPED_RETRY_DELAY).await,
                    Ok(()) => break Some(locked_row()),
                },
                Err(failure) if failure.timed_out && has_time_for_retry(deadline) => {}
                // The refusal may concern one name only, or the role may not call `pg_sleep`.
                Err(failure) if failure.is_refusal() => break None,
                Err(failure) => {
                    let result = Err::<(), _>(failure.error);
                    if now() >= deadline || !tries.again(&result) {
                        break result.err();
                    }
                }
            }
            batch.call = self.send_releases(&batch.left, deadline);
        };
        let rest = if let Some(error) = error {
            vec![tries.read(Err(error)); batch.left.len()]
        } else {
            join_all(
                batch.left.iter().map(|(_, ending)| self.release_alone(ending, tries, deadline)),
            )
            .await
        };
        for ((at, _), result) in batch.left.iter().zip(rest) {
            batch.results[*at] = result;
        }
        batch.results
    }
}
