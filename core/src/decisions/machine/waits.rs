//! Runs the wait loops. `wait_table.rs` makes the decisions, and this module applies them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::background_jobs::BackgroundJob;
use super::numbered::{Names, Numbered};
use super::unconfirmed::Undo;
use super::{Machine, ReplyTo, Request, Response, earliest, why};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::ids::{Id, JobId, ListenerId, WaitLoopId};
use crate::base::impossible::impossible;
use crate::base::log_record::LogRecord;
use crate::base::token::Token;
use crate::base::unhashed::Unhashed;
use crate::decisions::timeouts::ENDLESS;
use crate::decisions::urgency::Urgency;
use crate::decisions::wait_table::{WaitEffect, WaitTable, WaitTask};
#[cfg(feature = "model")]
use crate::decisions::waiter::WaitStage;
use crate::decisions::waiter::{LONG_WAIT, Waiter};
use crate::protocol::withdrawal::Withdrawal;
use crate::protocol::{Answer, Claim, Granted};

/// How long one scan of the leases serves the warnings of long waits.
const HELD_NAMES_LIFETIME: Duration = Duration::from_secs(1);

/// The waiters of one client, and a wait loop for each lock that is waited for.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Waits {
    pub(super) table: WaitTable<Caller>,
    loops: Numbered<WaitLoopId, WaitLoop>,
    names: Names<WaitLoopId>,
    last_id: WaitLoopId,
    /// The ids of the wait loops to run at once, to decide their next request.
    woken: VecDeque<WaitLoopId>,
    due: BTreeSet<(Moment, u64)>,
    /// The lock that this client has last released to a waiter, and when (`pacing.rs`).
    pub(super) last_hand_over: Unhashed<Option<(Arc<str>, Moment)>>,
    /// The locks that this client held at a recent moment.
    held_names: Unhashed<Option<(Moment, BTreeSet<Arc<str>>)>>,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct WaitLoop {
    name: Arc<str>,
    /// Whether the loop has a request in flight.
    is_busy: bool,
    /// Whether the loop is in `woken`.
    is_woken: bool,
    /// Whether a long wait was logged, which happens once for all waiters of the loop.
    has_warned: Unhashed<bool>,
    next: Moment,
}

impl Waits {
    pub(super) fn pop_woken(&mut self) -> Option<WaitLoopId> {
        self.woken.pop_front()
    }

    fn wake(&mut self, id: WaitLoopId) {
        if let Some(wait_loop) = self.loops.get_mut(&id)
            && !std::mem::replace(&mut wait_loop.is_woken, true)
        {
            self.woken.push_back(id);
        }
    }

    /// Whether each waiter's loop has a request in flight, or wakes in time for the waiter's next
    /// request.
    #[cfg(feature = "model")]
    pub(super) fn is_scheduled_in_time(&self, now: Moment) -> bool {
        self.table.waiters().filter(|(_, waiter)| waiter.in_loop).all(|(_, waiter)| {
            let wait_loop = self.names.get(&waiter.claim.name).and_then(|at| self.loops.get(&at));
            let look = match waiter.stage {
                WaitStage::Queued { poll_at, .. } => poll_at,
                WaitStage::Join { at } => at,
                WaitStage::Attempting => Moment::PAST,
            };
            wait_loop.is_some_and(|one| one.is_busy || one.next <= look.max(now))
        })
    }

    /// When the next wait loop is due.
    pub(super) fn next_deadline(&self) -> Moment {
        earliest(&self.due)
    }
}

impl Machine {
    /// Adds a waiter to the table, and returns its id.
    pub(super) fn add_waiter(&mut self, claim: &Arc<Claim>, caller: Caller, until: Moment) -> u64 {
        self.add_urgency(Urgency::of_waiter(self.now, claim.ttl(), self.now, until));
        self.waits.table.enter(claim, caller, until, self.now)
    }

    /// Wakes the wait loops that are due.
    pub(super) fn wake_waits(&mut self) {
        while self.waits.next_deadline() <= self.now {
            let Some((_, id)) = self.waits.due.pop_first() else {
                return impossible!("a wait loop is due without a timer");
            };
            self.waits.wake(WaitLoopId::from_key(id));
        }
    }

    /// Handles a message that reports a claim as granted.
    pub(super) fn handle_grant(&mut self, name: &str, token: Token, grant: Granted) {
        let is_kept = self.leases.has_grant(&token, grant);
        let effect = self.waits.table.handle_grant(name, token, grant, self.now, |_| is_kept);
        self.apply_wait_effects(effect);
    }

    /// Handles the report that a claim of this client is first in the queue of a lock.
    pub(super) fn handle_first_in_queue(&mut self, name: &str, token: Token) {
        let is_kept = self.leases.has_token(&token);
        let effect = self.waits.table.withdraw_if_orphaned(name, token, |_| is_kept);
        self.apply_wait_effects(effect);
    }

    /// Makes the waiters of the matching locks poll now, because messages may have been missed.
    pub(super) fn poll_now(&mut self, is_affected: impl Fn(&str) -> bool) {
        let effects = self.waits.table.poll_now(self.now, is_affected);
        self.apply_wait_effects(effects);
    }

    /// Moves the waiters that relied on a lost listener to the engine's connection.
    pub(super) fn handle_listener_lost(&mut self, listener: ListenerId) {
        let tokens = &mut self.tokens;
        let effects = self.waits.table.handle_listener_lost(listener, self.now, || tokens.next());
        self.apply_wait_effects(effects);
    }

    pub(super) fn apply_wait_effects(
        &mut self,
        effects: impl IntoIterator<Item = WaitEffect<Caller>>,
    ) {
        for effect in effects {
            match effect {
                WaitEffect::Lease { waiter, grant, valid_until, maybe_in_flight } => {
                    let Some(attempt) = self.attempts.remove(&waiter.caller) else {
                        impossible!("a waiter has outlived its attempt");
                        continue;
                    };
                    let (ticket, claim) = (waiter.ticket(), waiter.claim);
                    let lease = self.create_lease(
                        &attempt.lock,
                        claim,
                        grant,
                        valid_until,
                        maybe_in_flight,
                    );
                    self.leases.set_ticket(lease, ticket);
                    self.handle_lock_outcome(waiter.caller, Ok(Some(lease)));
                }
                WaitEffect::Fail { waiter, error } => {
                    if self.attempts.remove(&waiter.caller).is_some() {
                        self.handle_lock_outcome(waiter.caller, Err(error));
                    }
                }
                WaitEffect::Expire(waiter) => self.cancel_on_timeout(waiter),
                WaitEffect::Withdraw { claim, maybe_in_flight } => {
                    let withdrawal = Withdrawal::of_waiter(claim.ttl(), maybe_in_flight, self.now);
                    self.schedule_withdrawal(claim, withdrawal);
                }
                WaitEffect::StartLoop(name) => {
                    let waits = &mut self.waits;
                    waits.last_id.advance();
                    waits.names.insert(name.clone(), waits.last_id);
                    let wait_loop = WaitLoop {
                        name,
                        is_busy: false,
                        is_woken: false,
                        has_warned: Unhashed(false),
                        next: Moment::NEVER,
                    };
                    waits.loops.insert(waits.last_id, wait_loop);
                    waits.wake(waits.last_id);
                }
                WaitEffect::WakeLoop(name) => {
                    if let Some(id) = self.waits.names.get(&name) {
                        self.waits.wake(id);
                    }
                }
                WaitEffect::WarnOfLongWait { name, endless } => {
                    self.warn_of_long_wait(&name, endless);
                }
            }
        }
    }

    /// Logs a long wait for a lock that has no expiry, or that this client holds.
    fn warn_of_long_wait(&mut self, name: &Arc<str>, is_endless: bool) {
        let Waits { loops, names, held_names: held, .. } = &mut self.waits;
        let Some(wait_loop) = names.get(name).and_then(|id| loops.get_mut(&id)) else {
            return impossible!("a long wait has no wait loop");
        };
        if *wait_loop.has_warned {
            return;
        }
        held.take_if(|(at, _)| self.now.since(*at) >= HELD_NAMES_LIFETIME);
        let (_, held) = held.get_or_insert_with(|| (self.now, self.leases.held_names()));
        let (what, text) = if is_endless {
            let text = format!("this process has waited 10 s for a lock, and {ENDLESS}");
            ("long waits for locks without an expiry", text)
        } else if held.contains(name) {
            let text = "a caller has waited 10 s for a lock that this process holds";
            ("long waits for locks of this process", text.to_owned())
        } else {
            return;
        };
        *wait_loop.has_warned = true;
        self.log_limited(what, LogRecord::warning(text).of(name).waited(LONG_WAIT));
    }

    /// Runs one step of a lock's wait loop, which may send a join or a poll.
    pub(super) fn run_wait_loop(&mut self, id: WaitLoopId) {
        let Some(wait_loop) = self.waits.loops.get_mut(&id) else {
            return impossible!("a wait loop was woken after its end");
        };
        let name = wait_loop.name.clone();
        self.waits.due.remove(&(wait_loop.next, id.key()));
        (wait_loop.next, wait_loop.is_woken) = (Moment::NEVER, false);
        let Some(plan) = self.waits.table.plan(&name, self.now, !wait_loop.is_busy) else {
            self.waits.loops.remove(&id);
            self.waits.names.remove(&name);
            return;
        };
        wait_loop.is_busy |= plan.task.is_some();
        wait_loop.next = plan.next;
        if plan.next != Moment::NEVER {
            self.waits.due.insert((plan.next, id.key()));
        }
        self.apply_wait_effects(plan.effects);
        let Some(task) = plan.task else { return };
        let request = match &task {
            WaitTask::Join { claim, .. } => Request::Attempt { claim: claim.clone(), queue: true },
            WaitTask::Poll { claims, .. } => Request::Poll { claims: claims.clone() },
        };
        let deadline = self.deadline_for(task.ttl());
        self.send_request(ReplyTo::Wait { name, task }, request, deadline);
    }

    /// Handles the response to a wait loop's request.
    pub(super) fn handle_wait_response(
        &mut self,
        name: &str,
        task: WaitTask,
        response: Result<Response>,
    ) {
        let responses = match response {
            Ok(Response::Attempt(response)) => Ok(vec![response]),
            Ok(Response::Poll(responses)) => Ok(responses),
            response => Err(why(response)),
        };
        let is_join = matches!(task, WaitTask::Join { .. });
        let responses = task.split_response(responses);
        for (waiter, claim, response) in &responses {
            if let Some(&caller) = self.waits.table.caller(*waiter) {
                self.note_queued(caller, response, self.now);
                self.replace_if_queued(caller, response);
            } else if is_join
                && matches!(response, Ok(Answer::Granted { .. } | Answer::Queued { .. }))
                && self.background_jobs.withdraws(claim)
            {
                // The withdrawal may have overtaken the join, and its next repeat may be a TTL away.
                self.withdraw(claim.clone(), false, self.now);
            }
        }
        let tokens = &mut self.tokens;
        let effects = self.waits.table.handle_responses(responses, self.now, || tokens.next());
        if let Some(id) = self.waits.names.get(name)
            && let Some(wait_loop) = self.waits.loops.get_mut(&id)
        {
            wait_loop.is_busy = false;
            self.waits.wake(id);
        }
        self.apply_wait_effects(effects);
    }

    /// Cancels the claim of a waiter that timed out. The caller is notified after the response.
    fn cancel_on_timeout(&mut self, mut waiter: Waiter<Caller>) {
        if let Some(acquire) = self.pending_acquires.get_mut(&waiter.caller) {
            acquire.cancelled_token = Some(waiter.claim.token);
            // The timeout of several locks counts from the first one.
            waiter.since = waiter.since.min(acquire.since);
        }
        let has_releases = self.release_earlier_locks(waiter.caller);
        self.unconfirmed.add(&waiter.claim.name, Undo::Withdrawal(self.background_jobs.next_id()));
        let job = BackgroundJob::CancelOnTimeout(Box::new(waiter));
        if has_releases {
            // Jobs run in order, so the releases reach the server ahead of the cancel.
            self.background_jobs.add(job, self.now);
        } else {
            let job = self.background_jobs.add(job, Moment::NEVER);
            self.send_timeout_cancel(job);
        }
    }

    /// Sends the request of a [`BackgroundJob::CancelOnTimeout`].
    pub(super) fn send_timeout_cancel(&mut self, job: JobId) {
        let Some(BackgroundJob::CancelOnTimeout(waiter)) = self.background_jobs.get(job) else {
            return impossible!("a timeout's cancel has no job");
        };
        let (claim, caller) = (waiter.claim.clone(), waiter.caller);
        let is_failing = waiter.last_error.is_some();
        match waiter.withdrawal_deadline(self.now) {
            Some(deadline) => {
                self.send_request(
                    ReplyTo::BackgroundJob(job),
                    Request::Withdraw { claim },
                    deadline,
                );
                if !is_failing {
                    self.look_up_holder(caller);
                }
            }
            None => self.handle_cancel_response(job, true),
        }
    }

    /// Fails a timed-out acquire once its cancel has ended. `is_confirmed` is true if the server
    /// confirmed it.
    pub(super) fn handle_cancel_response(&mut self, job: JobId, is_confirmed: bool) {
        let Some(BackgroundJob::CancelOnTimeout(mut waiter)) = self.background_jobs.remove(job)
        else {
            return impossible!("a timeout's cancel has no job");
        };
        let (error, withdrawal) = waiter.expired(is_confirmed, self.now);
        if let Some(withdrawal) = withdrawal {
            self.continue_withdrawal(waiter.claim.clone(), withdrawal, Undo::Withdrawal(job));
        }
        if is_confirmed {
            self.handle_undone(Undo::Withdrawal(job), &waiter.claim.name);
        }
        if self.attempts.remove(&waiter.caller).is_some() {
            self.handle_lock_outcome(waiter.caller, Err(error));
        }
    }
}

#[cfg(test)]
mod tests;
