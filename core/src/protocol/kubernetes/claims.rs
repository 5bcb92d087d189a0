//! Takes a lock for a claim, or keeps the claim in the lock's queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::api::{Call, Verb};
use super::errors::contended;
use super::holding::Lease;
use super::locks::{Lock, Outcome, View};
use super::names::{holder_id, id_of};
use super::patches::Names;
use super::record::{Place, Record, micros};
use super::{Leases, patches, takeover};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorKind, Result};
use crate::protocol::tasks::{now, sleep_until};
use crate::protocol::{Answer, Claim, Granted, Obstacle};

/// How often one request decides again, because another client changed the Lease first.
pub(super) const MAX_ROUNDS: usize = 10;
/// How old the last `Date` may be at a grant. The estimate of the server's time, which the fence
/// follows, loses 2 % of that.
const MAX_TIME_AGE: Duration = Duration::from_secs(30);
/// The most waiters of a lock. All annotations of an object may have 256 KB.
const MAX_WAITERS: usize = 200;
/// How often a full queue is cleared at most.
const CLEARING_PERIOD: Duration = Duration::from_secs(60);

/// What happens to a claim that can't take the lock and is not in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// The lock is reported as busy.
    Try,
    /// The claim joins the queue.
    Join,
    /// The claim is reported as gone: a later waiter has passed it. It returns with its old ticket.
    Poll,
}

/// What a claim does next.
enum Step {
    /// The claim holds the lock by a request whose response was lost, or by an offer.
    Confirm,
    Take,
    Wait {
        ticket: u64,
        time: Duration,
    },
    Enter(Arc<Record>),
    /// The lease that the claim wants to adopt is gone.
    GiveUp,
}

/// Waits before a round. The first three follow at once, and later ones after 10, 20, … 160 ms.
pub(super) async fn back_off(round: usize, deadline: Moment) {
    if let Some(doublings) = round.checked_sub(3) {
        sleep_until(deadline.min(now() + Duration::from_millis(10 << doublings.min(4)))).await;
    }
}

impl Leases {
    fn next_step(&self, view: &View, claim: &Claim) -> Step {
        let Some(record) = &view.record else {
            return if claim.adopts.is_some() { Step::GiveUp } else { Step::Take };
        };
        let id = id_of(&claim.token);
        if record.is_held_by(&id) {
            return Step::Confirm;
        }
        if let Some(old) = &claim.adopts {
            let is_there = record.is_held_by(&id_of(&old.token)) && record.fence == old.fence;
            let is_valid = is_there && takeover::is_held(record, self.times(view));
            return if is_valid { Step::Take } else { Step::GiveUp };
        }
        if let (Some(old), Some(holder)) = (&claim.supersedes, record.holder())
            && holder_id(holder) == **old
        {
            return Step::Take;
        }
        let rank = record.rank_of(&id);
        let ahead = &record.queue[..rank.unwrap_or(record.queue.len())];
        let time = takeover::wait(record, ahead.len(), self.times_behind(view, ahead));
        match rank {
            _ if time.is_zero() => Step::Take,
            Some(rank) => Step::Wait { ticket: record.queue[rank].ticket, time },
            None => Step::Enter(record.clone()),
        }
    }

    /// Returns the view that a claim's first decision is based on, from memory if possible.
    async fn first_view(
        &self,
        lock: &Lock,
        claim: &Claim,
        entry: Entry,
        deadline: Moment,
    ) -> Result<View> {
        let Some(known) = lock.view() else { return self.read(lock, deadline).await };
        let is_current = lock.state().is_current(claim.ttl());
        let is_enough = match self.next_step(&known, claim) {
            Step::Take if self.api.time_age() > MAX_TIME_AGE => false,
            // A grant tests the view itself. But a holder's stamp is judged by the `Date` that comes
            // with it, as the server's clock may have been set back since the last response.
            Step::Take => known.record.as_ref().is_none_or(|record| record.holder().is_none()),
            Step::GiveUp => false,
            // A new ticket must follow all others, also those that the watch has yet to report.
            Step::Enter(_) if entry == Entry::Join && claim.ticket == 0 => false,
            _ => is_current && entry != Entry::Try,
        };
        if known.is_trusted && is_enough { Ok(known) } else { self.read(lock, deadline).await }
    }

    /// Takes the lock if the claim may have it now, and otherwise does what `entry` says.
    pub(super) async fn advance(
        self: &Arc<Self>,
        lock: &Arc<Lock>,
        claim: &Claim,
        entry: Entry,
        deadline: Moment,
    ) -> Result<Answer> {
        let id = id_of(&claim.token);
        // Its withdrawal may have been sent with an earlier one, and would not undo a later write.
        if lock.state().leaving.contains_key(&id) {
            return Ok(Answer::Gone);
        }
        let is_queued =
            |view: &View| view.record.as_ref().is_some_and(|record| record.rank_of(&id).is_some());
        let mut view = self.first_view(lock, claim, entry, deadline).await?;
        // An error after a successful write must make the engine withdraw the claim.
        let mut has_written = false;
        for round in 1..=MAX_ROUNDS {
            let mark = move |error: Error| if has_written { error.maybe_done() } else { error };
            let lease = match (self.next_step(&view, claim), entry) {
                (Step::Confirm, _) => {
                    self.renew(lock, claim, deadline).await.map_err(Error::maybe_done)?
                }
                // A waiter's grant removes its place, so it fails if it arrives after a withdrawal.
                (Step::Take, Entry::Poll) if !is_queued(&view) => return Ok(Answer::Gone),
                (Step::Take, _) => self.take(lock, &view, claim, deadline).await.map_err(mark)?,
                (Step::Wait { ticket, time }, _) => {
                    let poll_at =
                        (now() + time).min(view.seen + lock.state().patience(claim.ttl()));
                    self.keep_watching(lock, poll_at);
                    let (ticket, granted_until) = (Some(ticket), valid_until(now(), claim.ttl()));
                    let obstacle = Obstacle::Lease;
                    return Ok(Answer::Queued { ticket, poll_at, granted_until, obstacle });
                }
                (Step::GiveUp, _) | (Step::Enter(_), Entry::Try) => {
                    return Ok(Answer::Busy { retry_at: now() });
                }
                (Step::Enter(_), Entry::Poll) => return Ok(Answer::Gone),
                (Step::Enter(record), Entry::Join) => {
                    self.join(lock, &record, claim, deadline).await.map_err(mark)?;
                    (has_written, view) = (true, lock.view().unwrap_or(view));
                    continue;
                }
            };
            if let Some(Lease { fence, until }) = lease {
                self.begin_holder_watch(lock, claim);
                return Ok(Answer::Granted { grant: Granted::alone(fence), valid_until: until });
            }
            back_off(round, deadline).await;
            view = self.read(lock, deadline).await.map_err(mark)?;
        }
        Err(contended().maybe_done())
    }

    /// Advances waiting claims in the order of the queue, so that none passes another.
    pub(super) async fn poll(
        self: &Arc<Self>,
        lock: &Arc<Lock>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Vec<Answer>> {
        let record = lock.view().and_then(|view| view.record).unwrap_or_default();
        let rank = |at: usize| record.rank_of(&id_of(&claims[at].token));
        let order: BTreeSet<_> = (0..claims.len()).map(|at| (rank(at), at)).collect();
        let mut answers = vec![Answer::Gone; claims.len()];
        for (_, at) in order {
            answers[at] = self.advance(lock, &claims[at], Entry::Poll, deadline).await?;
        }
        Ok(answers)
    }

    /// Grants the lock to the claim; `None` if the Lease is no longer as in `view`.
    async fn take(
        self: &Arc<Self>,
        lock: &Lock,
        view: &View,
        claim: &Claim,
        deadline: Moment,
    ) -> Result<Option<Lease>> {
        let client = self.watching.client_id(claim);
        let names = Names { lock: &lock.full_name, host: self.host.as_deref(), client };
        let time = self.api.time();
        let call = if let Some(record) = &view.record {
            self.patch(lock, patches::grant(record, names, claim, time))
        } else {
            let path = format!("{}?fieldManager=fencelock", self.api.leases);
            Call::new(Verb::Create, &path, Some(patches::create(&lock.object, names, claim, time)))
        };
        let Outcome::Done(record, sent) = self.send(lock, &call, deadline).await? else {
            return Ok(None);
        };
        if call.verb == Verb::Create {
            self.tidy_soon();
        }
        Lease::accept(lock, claim, &record, sent).map(Some)
    }

    async fn join(
        &self,
        lock: &Lock,
        record: &Record,
        claim: &Claim,
        deadline: Moment,
    ) -> Result<()> {
        let time = self.api.time();
        // Waiters write no heartbeats. The dead ones in a full queue are found by removing all: the
        // living return with their tickets.
        let is_full = record.queue.len() >= MAX_WAITERS && claim.ticket == 0;
        if is_full && time.abs_diff(record.cleared) < CLEARING_PERIOD {
            let advice = "reduce the callers that wait for one lock, or use another backend";
            let what = "the queue is full: it has 200 waiters";
            return Err(Error::new(ErrorKind::Backend, what, advice).retryable());
        }
        let next = record.queue.last().map_or(0, |last| last.ticket + 1).max(micros(time));
        let ticket = if claim.ticket == 0 { next } else { claim.ticket };
        let place = Place { ticket, id: id_of(&claim.token), label: claim.label.to_string() };
        let patch =
            patches::join(&lock.full_name, &place, is_full.then_some((&record.queue, time)));
        self.send(lock, &self.patch(lock, patch), deadline).await.map(drop)
    }

    /// Withdraws the claim with this id, together with all others that are leaving the lock.
    pub(super) async fn leave(&self, lock: &Lock, id: &str, deadline: Moment) -> Result<()> {
        if lock.state().leaving.get(id) == Some(&true) {
            lock.state().leaving.remove(id);
            return Ok(());
        }
        let ids: BTreeSet<_> =
            lock.state().leaving.keys().cloned().chain([id.to_owned()]).collect();
        let call = Call { may_arrive_late: true, ..self.patch(lock, patches::leave(ids.iter())) };
        match self.send(lock, &call, deadline).await? {
            Outcome::Done(record, _) => {
                if let Some(holder) = record.holder()
                    && ids.iter().any(|id| record.is_held_by(id))
                {
                    self.free(lock, holder, None, deadline).await?;
                }
            }
            Outcome::Refused => {}
            Outcome::Conflict => return Err(contended()),
        }
        let leaving = &mut lock.state().leaving;
        leaving.remove(id);
        for (id, is_removed) in leaving {
            *is_removed |= ids.contains(id);
        }
        Ok(())
    }
}
